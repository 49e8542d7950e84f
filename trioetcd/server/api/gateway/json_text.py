"""Parses JSON as Go does, with Go's error messages.

Python's parser does the work.  Text that it rejects is scanned again, for up to SCAN_STEPS, to find
the message that Go would give.
Source: Go encoding/json (scanner.go).
"""

import json
import re
from collections.abc import Iterator
from typing import Any, NoReturn

from trioetcd.wire.go import CONTROLS

_SPACES = re.compile("[ \t\r\n]*")
_PLAIN = re.compile(r'[^"\\\x00-\x1f]*')  # characters that stand for themselves in a string
_NUMERALS = re.compile("[0-9]*")
_ESCAPES = '"\\/bfnrt'
_DIGITS = "0123456789"
_HEX = frozenset("0123456789abcdefABCDEF")
_WORDS = {"t": "true", "f": "false", "n": "null"}
_KEEP = "surrogateescape"  # keeps invalid UTF-8 for error messages
_STRAY = re.compile("[\udc80-\udcff]")  # a byte that is not UTF-8
_SURROGATE = re.compile(r"\\u[dD][89a-fA-F]")  # the escape of a UTF-16 surrogate
_BROKEN = re.compile("[0-9][.eE]")  # a number cut off after its point or exponent
MAX_DEPTH = 200  # of objects in objects; etcd's own messages need a dozen
SCAN_STEPS = 10_000  # about 300 operations of a transaction: some 10 ms


class BadJSON(ValueError):
    """Malformed JSON, with Go's error message."""


class Unfinished(BadJSON):
    """The text is valid so far, but incomplete."""

    def __init__(self, rest: bytes) -> None:
        super().__init__("unexpected EOF")
        self.rest = rest  # from the start of the incomplete value


class _TooLong(Exception):
    """The scanner has found no error in SCAN_STEPS."""


class Real(float):
    """A number that was not written as an integer, with its original text."""

    text: str

    def __new__(cls, text: str) -> Real:
        made = super().__new__(cls, text)
        made.text = text
        return made


def _no_constant(text: str) -> NoReturn:
    raise ValueError(text)


_decoder = json.JSONDecoder(parse_float=Real, parse_constant=_no_constant)


def count_values(body: bytes) -> int:
    """Estimate the number of values, and so the work of converting them, without parsing."""
    return sum(map(body.count, (b",", b"{", b"[", b"null")))


def read_values(body: bytes) -> Iterator[Any]:
    """Yield the JSON values of a body in order.

    Raises:
        BadJSON: the next value is malformed.
    """
    text = body.decode("utf-8", _KEEP)
    at = _skip(text, 0)
    while at < len(text):
        value, at = _read(text, at)
        yield value
        at = _skip(text, at)


def read_first(body: bytes) -> Any:
    """The first value; None if there is none.  The rest of the text is ignored."""
    text = body.decode("utf-8", _KEEP)
    at = _skip(text, 0)
    return _read(text, at)[0] if at < len(text) else None


def read_only(text: str) -> Any:
    """The one value of a text.  Raises BadJSON if there is more, or none."""
    text += " "  # terminates a trailing number or literal, as in Go
    try:
        value, at = _read(text, _skip(text, 0))
    except Unfinished:
        raise BadJSON("unexpected end of JSON input") from None
    at = _skip(text, at)
    if at < len(text):
        raise BadJSON(f"invalid character {_quote(text[at])} after top-level value")
    return value


def _read(text: str, at: int) -> tuple[Any, int]:
    try:
        found, end = _decoder.raw_decode(text, at)
        if not text.isascii() and _STRAY.search(text, at, end):
            found = _decoder.decode(_STRAY.sub("\ufffd", text[at:end]))
        if _SURROGATE.search(text, at, end):
            found = _without_surrogates(found)
    except RecursionError:
        raise BadJSON("exceeded max depth") from None
    except ValueError as error:
        raise _explain(text[at:].encode("utf-8", _KEEP), error) from None
    if _BROKEN.match(text, end - 1):  # for Python, the number ends before that
        _Scanner(text[at:].encode("utf-8", _KEEP)).value(0)
    return found, end


def _explain(rest: bytes, error: ValueError) -> BadJSON:
    """Go's error for a value that Python has rejected; far into it, without the context."""
    try:
        _Scanner(rest).value(0)
    except BadJSON as found:
        return found
    except _TooLong:
        if isinstance(error, json.JSONDecodeError):
            if error.pos >= len(error.doc) or error.msg.startswith("Unterminated"):
                return Unfinished(rest)
            return BadJSON(f"invalid character {error.doc[error.pos]!a}")
    return BadJSON("invalid character in number")


def _without_surrogates(value: Any) -> Any:
    """Replace lone surrogates, which only escapes can produce, by U+FFFD."""
    match value:
        case str():
            return value.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
        case dict():
            return {
                _without_surrogates(name): _without_surrogates(one) for name, one in value.items()
            }
        case list():
            return [_without_surrogates(one) for one in value]
        case _:
            return value


def _skip(text: str, at: int, run: re.Pattern[str] = _SPACES) -> int:
    found = run.match(text, at)
    assert found is not None, "a run may be empty"
    return found.end()


class _Scanner:
    """Scans a text up to its first error."""

    def __init__(self, data: bytes) -> None:
        self._text = data.decode("latin-1")  # Go goes byte by byte
        self._at = 0
        self._steps_left = SCAN_STEPS

    def _peek(self) -> str:
        if self._at >= len(self._text):
            raise Unfinished(self._text.encode("latin-1"))
        self._steps_left -= 1
        if not self._steps_left:
            raise _TooLong
        return self._text[self._at]

    def _next(self, run: re.Pattern[str] = _SPACES) -> str:
        """Skip a run of characters, and return the next character without consuming it."""
        self._at = _skip(self._text, self._at, run)
        return self._peek()

    def _error(self, context: str) -> NoReturn:
        raise BadJSON(f"invalid character {_quote(self._peek())} {context}")

    def value(self, depth: int) -> None:
        """Consume one value.  Raises BadJSON."""
        if depth > MAX_DEPTH:
            raise BadJSON("exceeded max depth")
        character = self._next()
        if character == "{":
            self._object(depth)
        elif character == "[":
            self._array(depth)
        elif character == '"':
            self._string()
        elif character == "-" or character in _DIGITS:
            self._number()
        elif character in _WORDS:
            self._literal(_WORDS[character])
        else:
            self._error("looking for beginning of value")

    def _object(self, depth: int) -> None:
        self._at += 1
        if self._next() == "}":
            self._at += 1
            return
        while True:
            if self._next() != '"':
                self._error("looking for beginning of object key string")
            self._string()
            if self._next() != ":":
                self._error("after object key")
            self._at += 1
            self.value(depth + 1)
            if self._next() not in ",}":
                self._error("after object key:value pair")
            self._at += 1
            if self._text[self._at - 1] == "}":
                return

    def _array(self, depth: int) -> None:
        self._at += 1
        if self._next() == "]":
            self._at += 1
            return
        while True:
            self.value(depth + 1)
            if self._next() not in ",]":
                self._error("after array element")
            self._at += 1
            if self._text[self._at - 1] == "]":
                return

    def _string(self) -> None:
        self._at += 1
        while (character := self._next(_PLAIN)) != '"':
            if character < " ":
                self._error("in string literal")
            self._at += 1
            self._escape()
        self._at += 1

    def _escape(self) -> None:
        kind = self._peek()
        if kind == "u":
            for _ in range(4):
                self._at += 1
                if self._peek() not in _HEX:
                    self._error("in \\u hexadecimal character escape")
        elif kind not in _ESCAPES:
            self._error("in string escape code")
        self._at += 1

    def _number(self) -> None:
        if self._peek() == "-":
            self._at += 1
        if self._peek() not in _DIGITS:
            self._error("in numeric literal")
        self._at += 1
        if self._text[self._at - 1] != "0":
            self._digits()
        if self._has("."):
            self._at += 1
            if self._peek() not in _DIGITS:
                self._error("after decimal point in numeric literal")
            self._digits()
        if self._has("eE"):
            self._at += 1
            if self._peek() in "+-":
                self._at += 1
            if self._peek() not in _DIGITS:
                self._error("in exponent of numeric literal")
            self._digits()

    def _has(self, letters: str) -> bool:
        return self._at < len(self._text) and self._text[self._at] in letters

    def _digits(self) -> None:
        self._at = _skip(self._text, self._at, _NUMERALS)

    def _literal(self, word: str) -> None:
        for character in word:
            if self._peek() != character:
                self._error(f"in literal {word} (expecting {_quote(character)})")
            self._at += 1


def _quote(character: str) -> str:
    """A character as Go quotes it."""
    if character == "'":
        return r"'\''"
    if character == '"':
        return "'\"'"
    if character < " " or character == "\x7f":
        return f"'{CONTROLS.get(character) or f'{chr(92)}x{ord(character):02x}'}'"
    return "'" + character.replace("\\", "\\\\") + "'"
