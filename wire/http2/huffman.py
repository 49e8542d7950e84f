"""Decodes strings in HPACK's Huffman code.

A sequence of bits is written as a number with a leading 1, which shows its length.
Source: RFC 7541 §5.2, appendix B.
"""

from __future__ import annotations

from functools import cache, lru_cache

SHORT_BYTES = 64  # of a string whose result is cached
_NO_BITS = 1
_PADDINGS = {(2 << count) - 1 for count in range(8)}  # up to seven ones
# The characters by the length of their codes, and in the order of the codes.
_BY_LENGTH = {
    5: b"012aceiost",
    6: b" %-./3456789=A_bdfghlmnpru",
    7: b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: b"&*,;XZ",
    10: b'!"()?',
    11: b"'+|",
    12: b"#>",
    13: b"\x00$@[]~",
    14: b"^}",
    15: b"<`{",
    19: bytes.fromhex("5cc3d0"),
    20: bytes.fromhex("808283a2b8c2e0e2"),
    21: bytes.fromhex("99a1a7acb0b1b3d1d8d9e3e5e6"),
    22: bytes.fromhex("8184858688929a9ca0a3a4a9aaadb2b5b9babbbdbec4c6e4e8e9"),
    23: bytes.fromhex("0187898a8b8c8d8f93959697989b9d9ea5a6a8aeafb4b6b7bcbfc5e7ef"),
    24: bytes.fromhex("098e9091949fabced7e1eced"),
    25: bytes.fromhex("c7cfeaeb"),
    26: bytes.fromhex("c0c1c8c9cacdd2d5dadbeef0f2f3ff"),
    27: bytes.fromhex("cbccd3d4d6dddedff1f4f5f6f7f8fafbfcfdfe"),
    28: bytes.fromhex("020304050607080b0c0e0f1011121314151718191a1b1c1d1e1f7fdcf9"),
    30: bytes.fromhex("0a0d16"),
}
_END_OF_STRING = (1 << 31) - 1  # the last code, 30 ones, which no string may contain


class BadCode(Exception):
    """The bytes are not a string in the Huffman code."""


def expand(text: bytes) -> bytes:
    """Decode a string.  Raises BadCode."""
    bits, decoded = _NO_BITS, bytearray()
    for octet in text:
        bits, first = _steps(bits)[octet >> 4]
        bits, second = _steps(bits)[octet & 0x0F]
        decoded += first
        decoded += second
    if bits not in _PADDINGS:
        raise BadCode("invalid Huffman code")
    return bytes(decoded)


expand_short = lru_cache(maxsize=4096)(expand)


@cache  # there are only 257 incomplete codes
def _steps(bits: int) -> list[tuple[int, bytes]]:
    """The results of adding each possible four bits to an incomplete code."""
    return [_read_four_bits(bits, nibble) for nibble in range(16)]


def _read_four_bits(bits: int, nibble: int) -> tuple[int, bytes]:
    """Return the bits that are left, and the character that was completed, if any.

    No code is shorter than five bits, so at most one can end here.
    """
    character = b""
    for shift in 3, 2, 1, 0:
        if bits != _END_OF_STRING:  # which stays, so that the string is rejected
            bits = bits << 1 | nibble >> shift & 1
        if bits in _CHARACTERS:
            bits, character = _NO_BITS, _CHARACTERS[bits]
    return bits, character


def _canonical_codes() -> dict[int, bytes]:
    """The code counts up, and doubles with each further bit."""
    characters, code = {}, 0
    for length in range(min(_BY_LENGTH), max(_BY_LENGTH) + 1):
        for character in _BY_LENGTH.get(length, b""):
            characters[1 << length | code] = bytes((character,))
            code += 1
        code <<= 1
    return characters


_CHARACTERS = _canonical_codes()
