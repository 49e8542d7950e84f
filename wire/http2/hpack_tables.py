"""HPACK's tables: the static and the dynamic table of fields, and the Huffman code.

Only hpack's public decoder is used.  It is too slow for a string that is new in every call, as the
timeouts of Go's clients are, so short strings of common characters are decoded here.
Source: RFC 7541 §2.3, §4, §5.2, appendix B.
"""

from __future__ import annotations

import sys
from functools import lru_cache

from hpack import Decoder

Field = tuple[bytes, bytes]

FIELD_BYTES = 32  # that a field counts in addition to name and value, RFC 7541 §4.1
SHORT_BYTES = 64  # of a Huffman string whose result is cached
_STATIC_FIELDS = 61
_NEVER_INDEXED = b"\x11"  # begins a literal with the first name of the static table
# The characters whose codes have up to eight bits, by that number and in the order of the codes.
_COMMON = {
    5: b"012aceiost",
    6: b" %-./3456789=A_bdfghlmnpru",
    7: b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: b"&*,;XZ",
}
_NO_BITS = 1  # a sequence of bits is a number with a leading 1, which shows its length

_decoder = Decoder(max_header_list_size=sys.maxsize)  # its dynamic table stays empty


def _decode(block: bytes) -> list[Field]:
    """Raises HPACKError."""
    return [(name, value) for name, value in _decoder.decode(block, raw=True)]


STATIC = tuple(_decode(bytes(0x80 | index for index in range(1, _STATIC_FIELDS + 1))))
_STATIC_SIZES = tuple(len(name) + len(value) + FIELD_BYTES for name, value in STATIC)


class FieldTable:
    """The static fields, followed by those that a peer has indexed, the newest first.

    The field with index n is `fields[n - 1]`, and counts as `sizes[n - 1]` bytes, RFC 7541 §2.3.3.
    """

    def __init__(self, max_bytes: int) -> None:
        """`max_bytes` limits the peer's fields, which are the dynamic table."""
        self.fields = list(STATIC)
        self.sizes = list(_STATIC_SIZES)
        self.max_bytes = max_bytes
        self.changes = 0  # each may change what earlier blocks mean
        self._bytes = 0

    def add(self, field: Field) -> None:
        """A field that is larger than the dynamic table leaves it empty."""
        size = len(field[0]) + len(field[1]) + FIELD_BYTES
        self.fields.insert(_STATIC_FIELDS, field)
        self.sizes.insert(_STATIC_FIELDS, size)
        self._bytes += size
        self.changes += 1
        if self._bytes > self.max_bytes:
            self.resize(self.max_bytes)

    def resize(self, max_bytes: int) -> None:
        """Evict the oldest fields until the dynamic table has at most `max_bytes`."""
        self.max_bytes = max_bytes
        self.changes += 1
        while self._bytes > max_bytes:
            self.fields.pop()
            self._bytes -= self.sizes.pop()


def encode_length(count: int, flag: int = 0) -> bytes:
    """Encode the length of a string, RFC 7541 §5.1; `flag` is 0x80 if it has Huffman code."""
    if count < 127:
        return bytes((flag | count,))
    out = bytearray((flag | 127,))
    count -= 127
    while count >= 128:
        out.append(count & 0x7F | 0x80)
        count >>= 7
    out.append(count)
    return bytes(out)


# -- The Huffman code


def expand(text: bytes) -> bytes:
    """Decode any Huffman string.  Raises HPACKError."""
    return _decode(_NEVER_INDEXED + encode_length(len(text), 0x80) + text)[0][1]


@lru_cache(maxsize=4096)
def expand_short(text: bytes) -> bytes:
    """Like `expand`, to which it leaves rare characters and all errors."""
    bits, decoded = _NO_BITS, b""
    for octet in text:
        bits, characters = _read_octet(bits, octet)
        if not bits:
            return expand(text)
        decoded += characters
    is_padding = not bits & (bits + 1)  # only ones
    return decoded if is_padding else expand(text)


@lru_cache(maxsize=4096)
def _read_octet(bits: int, octet: int) -> tuple[int, bytes]:
    """Add eight bits to an incomplete code.  Return the bits left, and the decoded characters.

    0 in place of the bits means that the code is not a common one.
    """
    characters = b""
    for shift in range(7, -1, -1):
        bits = bits << 1 | octet >> shift & 1
        if bits in _CHARACTERS:
            bits, characters = _NO_BITS, characters + _CHARACTERS[bits]
        elif bits >> 8:
            return 0, b""
    return bits, characters


def _common_codes() -> dict[int, bytes]:
    """The code is canonical: it counts up, and doubles with each further bit."""
    characters, code = {}, 0
    for length, group in _COMMON.items():
        for character in group:
            characters[1 << length | code] = bytes((character,))
            code += 1
        code <<= 1
    return characters


_CHARACTERS = _common_codes()
