"""Reads the input of commands, within size limits: values, configuration files and lines of text.

Text may have a byte order mark or be UTF-16, as from Windows.  `decode_text` is of no use for
lines, because they may be binary, and its library's incremental decoder holds a short line back.
"""

import codecs
from collections.abc import Iterator
from contextlib import suppress
from io import BufferedReader, RawIOBase
from typing import BinaryIO

from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.wire.support.portability import os_terminals

INPUT_BYTES = 128 << 20  # of a value, a line or a transaction; servers accept 1.5 MiB by default
CONFIGURATION_BYTES = 1 << 20
READ_BYTES = 1 << 20
_WIDE = {codecs.BOM_UTF16_LE: "utf-16-le", codecs.BOM_UTF16_BE: "utf-16-be"}
_UNSEEN = {"\0", "\xa0", "\xad", "\u2060", "\ufeff", *map(chr, range(0x200B, 0x2010))}


class TextLines:
    """Lines as UTF-8, with their line breaks; bytes that are no text are left as they are."""

    def __init__(self, source: BinaryIO) -> None:
        """Reads nothing yet, and later one line at a time, because the source may be a terminal."""
        self._source = source
        self._count = 0  # lines read
        self._wide = ""  # the encoding, if it is UTF-16

    def read_ahead(self) -> None:
        """Buffer the source, which is much faster; no one else can read from it afterwards."""
        if isinstance(self._source, RawIOBase):
            self._source = BufferedReader(self._source)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.readline, b"")

    def readline(self, limit: int = INPUT_BYTES) -> bytes:
        """The next line; empty at the end of the input.  Raises CommandFailed past the limit."""
        line = self._source.readline(limit + 1)
        self._count += 1
        if self._count == 1:
            self._wide = _WIDE.get(line[:2], "")
        if self._wide:
            line = self._whole(line, limit)
        if len(line) > limit:
            text = f"line {self._count} of the input is longer than the limit of {limit} bytes"
            raise CommandFailed(text, Exit.INVALID_INPUT)
        if self._wide:
            line = line.decode(self._wide, "replace").encode()
        return line.removeprefix(codecs.BOM_UTF8) if self._count == 1 else line

    def has_waiting_text(self) -> bool:
        """Whether more than blank lines has arrived.  It never waits, and consumes the input."""
        with suppress(OSError):  # the source cannot be read without waiting
            waiting = self._source.read(READ_BYTES) if self._source.seekable() else self._peek()
            return bool(waiting.strip(b" \t\r\n\0"))
        return False

    def _peek(self) -> bytes:
        """What has arrived on a pipe, whose writer may keep it open.  Raises OSError."""
        source = self._source
        return (
            os_terminals.peek_without_waiting(source) if isinstance(source, BufferedReader) else b""
        )

    def _whole(self, start: bytes, limit: int) -> bytes:
        """Complete a UTF-16 line: the byte of a line break may be one half of another character."""
        line, end = bytearray(start), "\n".encode(self._wide)
        while 0 < len(line) <= limit:
            if len(line) % 2:
                line += self._source.read(1)
            if line.endswith(end) or not (more := self._source.readline(limit)):
                break
            line += more
        return bytes(line)


def read_limited(source: BinaryIO, limit: int) -> bytes:
    """Read to the end.  Raises OSError as soon as there are more than `limit` bytes."""
    pieces, size = [], 0
    while piece := source.read(READ_BYTES):
        pieces.append(piece)
        size += len(piece)
        if size > limit:
            raise OSError(None, f"larger than the limit of {limit} bytes")
    return b"".join(pieces)


def read_configuration(path: str) -> bytes:
    """The contents of a configuration file.  Raises OSError, also past CONFIGURATION_BYTES."""
    with open(path, "rb") as file:
        return read_limited(file, CONFIGURATION_BYTES)


def invisible_characters(text: str) -> str:
    """The invisible characters of a text, as code points."""
    found = dict.fromkeys(character for character in text if character in _UNSEEN)
    return ", ".join(f"U+{ord(character):04X}" for character in found)
