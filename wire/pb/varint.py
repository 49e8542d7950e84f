"""Protobuf's variable-length integers, for the few messages that are encoded by hand.

These messages are built for every request or log entry, where a message object of
google-protobuf would cost more than all the rest.  All others use google-protobuf.
Source: protobuf encoding guide, "Base 128 Varints".
"""

from collections.abc import Callable

MAX_BYTES = 10  # of a 64-bit number
RUN = 0x80  # numbers whose varints differ in the first byte only

# Tables of all varints of one and two bytes, and of the low 14 bits of longer ones: 2 MB.
# Joined from single bytes: `bytes((low, last))` takes ten times as long, at every startup.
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
    return _LOW[n & 0x3FFF] + _LOW[n >> 14 & 0x3FFF] + encode(n >> 28)


class _Lengths(dict[int, bytes]):
    """The varints of short lengths that have been encoded."""

    def __missing__(self, n: int) -> bytes:
        if n >= len(_TWO):
            return encode(n)
        found = self[n] = encode(n)
        return found


encode_length: Callable[[int], bytes] = _Lengths().__getitem__
"""`encode` for numbers that are usually below 16,384; for those it takes half the time."""


def encode_field(tag: bytes, value: bytes) -> bytes:
    """Encode a field that has a length: bytes, or a nested message."""
    return tag + encode_length(len(value)) + value


def encode_run(first: int) -> list[bytes]:
    """Encode RUN numbers from `first` on, which is a positive multiple of RUN."""
    rest = encode(first // RUN)
    return [low + rest for low in _MORE]


def encode_signed(n: int) -> bytes:
    """Encode `n` as an int64; a negative number takes ten bytes."""
    return encode(n if n >= 0 else n + (1 << 64))


def decode(data: bytes | bytearray, at: int) -> tuple[int, int]:
    """Decode the number at `at`; return it and its end.

    Raises:
        ValueError: the data end inside the number, or it is longer than 64 bits.
    """
    n = shift = 0
    for byte in data[at : at + MAX_BYTES]:
        if byte < 0x80:
            n |= byte << shift
            if n >> 64:
                raise ValueError(f"number at {at} is longer than 64 bits")
            return n, at + shift // 7 + 1
        n |= (byte & 0x7F) << shift
        shift += 7
    raise ValueError(f"no whole number at {at}")


def decode_length(data: bytes, at: int) -> tuple[int, int]:
    """Decode the length at `at`, of up to three bytes; return it and its end.

    Where a length usually has one byte, callers read that themselves: a call takes twice as long.

    Raises:
        ValueError: it has more bytes.  Some of protobuf's parsers reject more than five.
    """
    low = data[at]
    if low < 0x80:
        return low, at + 1
    middle = data[at + 1]
    if middle < 0x80:
        return low & 0x7F | middle << 7, at + 2
    high = data[at + 2]
    if high > 0x7F:
        raise ValueError(f"length at {at} has more than three bytes")
    return low & 0x7F | (middle & 0x7F) << 7 | high << 14, at + 3


def decode_signed(data: bytes, at: int) -> tuple[int, int]:
    """Decode the int64 at `at`; return it and its end."""
    number = data[at]
    if number < 0x80:
        return number, at + 1
    number, end = decode(data, at)
    return number - (1 << 64) if number >> 63 else number, end
