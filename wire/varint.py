"""Protobuf's variable-length integers, for the few messages that are encoded by hand.

Those are messages that are made for every request or log entry, where a message object of
google-protobuf would cost more than all the rest.  All others use google-protobuf.
Source: protobuf encoding guide, "Base 128 Varints".
"""

from __future__ import annotations

MAX_BYTES = 10  # of a 64-bit number
_LAST_SHIFT = 7 * (MAX_BYTES - 1)

# Tables of all varints of one and two bytes, and of the low 14 bits of longer ones: 2 MB.
# Joined from single bytes: `bytes((low, last))` takes ten times as long, at every start.
_ONE = tuple([bytes((last,)) for last in range(0x80)])  # a number's last byte
_MORE = [bytes((byte,)) for byte in range(0x80, 0x100)]  # all other bytes
_TWO = tuple([low + last for last in _ONE for low in _MORE])
_LOW = tuple([low + high for high in _MORE for low in _MORE])


def encode(n: int) -> bytes:
    """Encode `n`, which must not be negative."""
    if n < 1 << 7:
        return _ONE[n]
    if n < 1 << 14:
        return _TWO[n]
    if n < 1 << 21:
        return _LOW[n & 0x3FFF] + _ONE[n >> 14]
    if n < 1 << 28:
        return _LOW[n & 0x3FFF] + _TWO[n >> 14]
    if n < 1 << 35:  # checksums have 32 bits
        return _LOW[n & 0x3FFF] + _LOW[n >> 14 & 0x3FFF] + _ONE[n >> 28]
    return _LOW[n & 0x3FFF] + encode(n >> 14)


def encode_low_28(n: int) -> bytes:
    """Encode the low 28 bits of a longer number in four bytes; `encode(n >> 28)` has to follow."""
    return _LOW[n & 0x3FFF] + _LOW[n >> 14 & 0x3FFF]


def encode_signed(n: int) -> bytes:
    """Encode `n` as an int64; a negative number takes ten bytes."""
    return encode(n if n >= 0 else n + (1 << 64))


def decode(data: bytes, at: int) -> tuple[int, int]:
    """Decode the number at `at`; return it and its end.

    Raises:
        ValueError: the data end inside the number, or it is longer than 64 bits.
    """
    n, shift, end = 0, 0, at
    try:
        while (byte := data[end]) > 0x7F and shift < _LAST_SHIFT:
            n |= (byte & 0x7F) << shift
            shift += 7
            end += 1
    except IndexError:
        byte = 0x80
    if byte > 0x7F:
        raise ValueError(f"no whole number at {at}")
    n |= byte << shift
    if n >> 64:
        raise ValueError(f"number at {at} is longer than 64 bits")
    return n, end + 1
