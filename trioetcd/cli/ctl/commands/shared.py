"""Helpers of several commands: writes without a result to show, and ids in hex."""

from __future__ import annotations

from typing import TYPE_CHECKING

from trioetcd.cli.ctl.number_parser import BadNumber, parse_hex, parse_unsigned_hex
from trioetcd.cli.ctl.output.answer import Answer
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import Misused
from trioetcd.client.transport.endpoints import Kind

if TYPE_CHECKING:
    from google.protobuf.message import Message


async def change(
    session: Session, path: str, request: Message, kind: Kind[Message], text: str
) -> None:
    """Make a write whose answer is only a header, and print `text` for it."""
    answer = await session.call(path, request, kind, is_write=True)
    session.show(Answer(answer, text + "\n"))


def lease_id(text: str) -> int:
    """Raises CommandFailed."""
    try:
        return parse_hex(text)
    except BadNumber as error:
        raise Misused(f"bad lease ID arg ({error}), expecting ID in Hex") from error


def member_id(text: str) -> int:
    """Raises CommandFailed."""
    try:
        return parse_unsigned_hex(text)
    except BadNumber as error:
        raise Misused(f"bad member ID arg ({error}), expecting ID in Hex") from error
