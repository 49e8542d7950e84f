"""Turns a file's or a value's bytes into text, however an editor or a shell has saved them."""

from typing import NamedTuple

import webencodings


class Decoded(NamedTuple):
    """A text without its byte order mark."""

    text: str
    is_utf16: bool


def decode_text(data: bytes) -> Decoded:
    """Decode UTF-8, or UTF-16 with a byte order mark.  Raises UnicodeDecodeError."""
    # By default the library replaces invalid bytes, which would change keys and passwords.
    text, encoding = webencodings.decode(data, webencodings.UTF8, errors="strict")
    return Decoded(text, encoding.name != "utf-8")
