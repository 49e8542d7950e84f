"""Varints are protobuf's, by whichever function they are made."""

import pytest

from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import decode, encode, encode_length

NUMBERS = [(1 << bits) + step for bits in range(1, 64) for step in (-1, 0)] + [(1 << 64) - 1]


def test_numbers_are_encoded_and_decoded_as_by_protobuf():
    for number in NUMBERS:
        field = etcdserverpb.RequestHeader(ID=number).SerializeToString()
        assert encode(number) == encode_length(number) == field[1:]
        assert decode(field + b"\xff", 1) == (number, len(field))


@pytest.mark.parametrize("data", [b"", b"\x80", b"\x80" * 10 + b"\x00", b"\xff" * 9 + b"\x02"])
def test_numbers_that_are_cut_or_too_long_are_refused(data: bytes):
    with pytest.raises(ValueError, match="number at 0"):
        decode(data, 0)
