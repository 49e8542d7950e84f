"""The file format of `export` and `import`: JSON lines.

The first line describes the file.  The last one has the number of lines in between, so a truncated
file is detected.  Keys and values are text if they are UTF-8, otherwise base64 under another field
name.  A deletion, in a file of changes, has no value.
"""

import base64
import json
import re
import reprlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from trioetcd.cli.formatting import printable_json

FORMAT = "trioetcd-export"
VERSION = 1
MAX_NUMBER = (1 << 63) - 1
MAX_BLANK_LINES = 10_000  # in a row; `export` writes none, but an editor may add a few
# Parsed JSON can take thirty times the memory of its text.  Only strings are long in a valid line.
MAX_TOKENS = 100_000  # in a line: strings, and bytes outside of strings
_TOKENS = re.compile(rb'(?:"(?:[^"\\]++|\\.)*+"|.){0,%d}+' % MAX_TOKENS, re.DOTALL)


class InvalidLine(Exception):
    """A line has another format; the message names it."""


@dataclass(frozen=True)
class FileHeader:
    """The first line of a file."""

    prefix: bytes
    revision: int  # at which the keys were read
    since: int = 0  # 0: all keys; else only changes after this revision

    def line(self) -> str:
        shown = {"format": FORMAT, "version": VERSION, **text_or_base64("prefix", self.prefix)}
        return _line({**shown, "revision": self.revision, "since": self.since})


@dataclass(frozen=True)
class Item:
    """A key to write; without a value, a key to delete."""

    key: bytes
    value: bytes | None
    mod_revision: int
    create_revision: int = 0
    key_version: int = 0
    lease_id: int = 0
    ttl: int = 0  # seconds that were left of the lease
    line_number: int = field(default=0, compare=False)  # in the file that it was read from

    def line(self) -> str:
        shown: dict[str, Any] = {
            **text_or_base64("key", self.key),
            "mod_revision": self.mod_revision,
        }
        if self.value is None:
            return _line({**shown, "deleted": True})
        shown |= text_or_base64("value", self.value)
        shown |= {"create_revision": self.create_revision, "version": self.key_version}
        if self.lease_id:
            shown |= {"lease": f"{self.lease_id:x}", "ttl": self.ttl}
        return _line(shown)


def tail(count: int) -> str:
    return _line({"end": True, "count": count})


def read(lines: Iterator[bytes]) -> Iterator[FileHeader | Item]:
    """Yield the head, then the items; blank lines are skipped.

    Raises:
        InvalidLine: a line has another format, or the last line is missing.
    """
    rows = _numbered(lines)
    number, line = next(rows, (0, b""))
    if number:
        is_foreign = len(line) > MAX_TOKENS and FORMAT.encode() not in line
        yield _head({} if is_foreign else _parse(line, number), number)
    count = 0
    for number, line in rows:
        row = _parse(line, number)
        if row.get("end"):
            if row.get("count") != count:
                raise InvalidLine(
                    f"line {number}: the file has {count} keys, but its end marker says "
                    f"{reprlib.repr(row.get('count'))}"
                )
            for later, _ in rows:
                raise InvalidLine(f"line {later}: unexpected data after the end marker")
            return
        else:
            yield _item(row, number)
            count += 1
    raise InvalidLine(f"line {number + 1}: the end marker is missing; the file is truncated")


def _numbered(lines: Iterator[bytes]) -> Iterator[tuple[int, bytes]]:
    """The lines that are not blank, with their numbers.  Raises InvalidLine."""
    previous = 0
    for number, line in enumerate(lines, 1):
        if not line.isspace():
            previous = number
            yield number, line
        elif number - previous > MAX_BLANK_LINES:
            raise InvalidLine(
                f"line {previous + 1}: more than {MAX_BLANK_LINES} blank lines in a row; not a "
                "file that `trioetcd ctl export` has written"
            )


def _parse(line: bytes, number: int) -> dict[str, Any]:
    if len(line) > MAX_TOKENS and _has_too_many_tokens(line):
        raise InvalidLine(f"line {number}: not a line that `trioetcd ctl export` has written")
    try:
        row = json.loads(line)
    except (ValueError, RecursionError) as error:
        raise InvalidLine(f"line {number}: invalid JSON ({error})") from error
    if not isinstance(row, dict):
        raise InvalidLine(f"line {number}: not a JSON object")
    return row


def _has_too_many_tokens(line: bytes) -> bool:
    """Counting the separators is much faster than the pattern, and suffices for most values."""
    return sum(map(line.count, b",[{")) > MAX_TOKENS and not _TOKENS.fullmatch(line)


def _head(row: dict[str, Any], number: int) -> FileHeader:
    if row.get("format") != FORMAT or row.get("version") != VERSION:
        raise InvalidLine(f"line {number}: not a file that `trioetcd ctl export` has written")
    revision, since = _number(row, "revision", number), _number(row, "since", number)
    return FileHeader(_bytes(row, "prefix", number), revision, since)


def _item(row: dict[str, Any], number: int) -> Item:
    key, mod = _bytes(row, "key", number), _number(row, "mod_revision", number)
    if not key:
        raise InvalidLine(f"line {number}: the key is empty")
    if row.get("deleted") is True:
        return Item(key, None, mod, line_number=number)
    lease = row.get("lease", "0")
    try:
        lease_id = int(lease, 16)
    except (ValueError, TypeError) as error:
        raise InvalidLine(f"line {number}: invalid lease ID: {reprlib.repr(lease)}") from error
    if not -MAX_NUMBER - 1 <= lease_id <= MAX_NUMBER:
        raise InvalidLine(f"line {number}: the lease is out of range: {reprlib.repr(lease)}")
    return Item(
        key,
        _bytes(row, "value", number),
        mod,
        _number(row, "create_revision", number),
        _number(row, "version", number),
        lease_id,
        _number(row, "ttl", number) if lease_id else 0,
        number,
    )


def _number(row: dict[str, Any], name: str, number: int) -> int:
    found = row.get(name)
    if isinstance(found, bool) or not isinstance(found, int) or not 0 <= found <= MAX_NUMBER:
        raise InvalidLine(f"line {number}: {name} is not a valid number: {reprlib.repr(found)}")
    return found


def text_or_base64(name: str, data: bytes) -> dict[str, str]:
    """A JSON field with this name, or with `NAME_base64` if the data are not UTF-8."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def _bytes(row: dict[str, Any], name: str, number: int) -> bytes:
    text, coded = row.get(name), row.get(f"{name}_base64")
    if isinstance(text, str) and coded is None:
        return text.encode("utf-8", "surrogatepass")
    if isinstance(coded, str) and text is None:
        try:
            return base64.b64decode(coded, validate=True)
        except ValueError as error:
            raise InvalidLine(f"line {number}: {name}_base64: {error}") from error
    raise InvalidLine(f"line {number}: the {name} is missing or invalid")


def _line(row: dict[str, Any]) -> str:
    return printable_json(json.dumps(row, separators=(",", ":"), ensure_ascii=False)) + "\n"
