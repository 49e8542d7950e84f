"""Protocol between the page and its server: JSON, and streams of JSON lines.

Keys are text in which each byte that is no UTF-8 is a lone surrogate (U+DC80 to U+DCFF), as with
Python's `surrogateescape`, so every key survives the way to the page and back.  In addresses keys
are percent-encoded bytes.  Ids of leases and members are hexadecimal text, since they exceed the
exact integers of JavaScript.
"""

import json
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qsl

from trioetcd.cli.ctl.reasons import Cause, cause_of
from trioetcd.cli.ctl.session import error_text
from trioetcd.cli.errors import CommandFailed
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.http import BodySender, HTTPRequest, HTTPResponse

JSON = (b"content-type", b"application/json")
LINES = (b"content-type", b"application/x-ndjson")
type JSONObject = dict[str, Any]  # is sent as JSON
type Send = Callable[[JSONObject], Awaitable[None]]
_GROUPED = re.compile(r"[0-9]{1,3}(?:,[0-9]{3})+")
_GRPC_CODE = re.compile(r"rpc error: code = \w+ desc = ")


class Refusal(Exception):
    """The request is refused; the page shows the text, and uses `details` to recover."""

    def __init__(self, status: int, text: str, details: JSONObject | None = None) -> None:
        super().__init__(text)
        self.status = status
        self.payload = {"error": text, **(details or {})}


@dataclass(frozen=True)
class Query:
    """The query of an address: the part after the question mark."""

    pairs: tuple[tuple[str, str], ...]

    def text(self, name: str, default: str = "") -> str:
        return next((value for key, value in self.pairs if key == name), default)

    def all(self, name: str) -> list[str]:
        return [value for key, value in self.pairs if key == name]

    def key(self, name: str) -> bytes:
        return key_of(self.text(name))

    def number(self, name: str) -> int:
        """A number of the query; 0 if it is missing.  Raises Refusal."""
        return number_of(self.text(name) or "0")


def query_of(request: HTTPRequest) -> Query:
    """A query that is too long for an address is the body of a request with the method QUERY."""
    text = text_of(bytes(request.body)) if request.method == "QUERY" else request.query
    pairs = parse_qsl(text, keep_blank_values=True, errors="surrogateescape")
    return Query(tuple(pairs))


def number_of(text: str) -> int:
    """Raises Refusal."""
    if not (text.isascii() and text.isdigit() and len(text) < 20):
        raise Refusal(HTTPStatus.BAD_REQUEST, f"{text!r} is not a valid revision or number")
    return int(text)


def ungrouped(text: str) -> str:
    """The text without its commas, if it is a number as the page prints them, such as 2,030."""
    return text.replace(",", "") if _GROUPED.fullmatch(text) else text


def key_of(text: str) -> bytes:
    """Raises Refusal."""
    try:
        return text.encode(errors="surrogateescape")
    except UnicodeEncodeError as error:
        raise Refusal(HTTPStatus.BAD_REQUEST, "the text cannot be encoded as UTF-8") from error


def text_of(key: bytes) -> str:
    return key.decode(errors="surrogateescape")


def body_of(request: HTTPRequest) -> JSONObject:
    """Raises Refusal."""
    try:
        found = json.loads(request.body)
    except ValueError as error:
        raise Refusal(HTTPStatus.BAD_REQUEST, "the request is not JSON") from error
    if not isinstance(found, dict):
        raise Refusal(HTTPStatus.BAD_REQUEST, "the request is not a JSON object")
    return found


def text_field(body: JSONObject, name: str) -> str:
    """Raises Refusal."""
    text = body.get(name)
    if not isinstance(text, str):
        raise Refusal(HTTPStatus.BAD_REQUEST, f"`{name}` is missing, or is not a string")
    return text


def answer(payload: Mapping[str, Any], status: int = HTTPStatus.OK) -> HTTPResponse:
    return HTTPResponse(status, _encoded(payload), [JSON])


def stream(work: Callable[[Send], Awaitable[None]]) -> HTTPResponse:
    """Send each result of `work` as a line, at once; an error is the last line."""

    async def produce(sender: BodySender) -> None:
        async def send_line(payload: JSONObject) -> None:
            await sender.send(_encoded(payload) + b"\n")

        await sender.begin(HTTPStatus.OK, [LINES])
        await sender.send(b"\n")  # so that the page sees at once that the stream is open
        try:
            await work(send_line)
        except (EtcdError, CommandFailed, Refusal) as error:
            await send_line(refusal_of(error).payload)

    return HTTPResponse(stream_body=produce, long_lived=True)


def refusal_of(error: EtcdError | CommandFailed | Refusal) -> Refusal:
    if isinstance(error, Refusal):
        return error
    reason = error.text if isinstance(error, CommandFailed) else error_text(error)
    match cause_of(reason):
        case Cause.DEADLINE:
            return Refusal(
                HTTPStatus.GATEWAY_TIMEOUT,
                "The cluster does not answer. It may have no leader, or cannot be reached.",
            )
        case Cause.WRONG_PASSWORD:
            return Refusal(
                HTTPStatus.BAD_GATEWAY,
                "The cluster rejects the page's user name or password. "
                "Start `trioetcd ctl ui` again with a valid login.",
            )
        case _:
            return Refusal(HTTPStatus.BAD_GATEWAY, without_code(reason))


def without_code(reason: str) -> str:
    """An error's text without the gRPC status, which commands print because etcdctl does."""
    return _GRPC_CODE.sub("", reason)


def _encoded(payload: Mapping[str, Any]) -> bytes:
    return json.dumps(payload, separators=(",", ":")).encode()
