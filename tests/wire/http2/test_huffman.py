"""Our own Huffman code against hpack's."""

import random

import hpack
import pytest

from trioetcd.wire.http2.hpack_tables import encode_integer
from trioetcd.wire.http2.huffman import BadCode, expand


def compressed(text: bytes) -> bytes:
    return hpack.Encoder().encode([(b":authority", text)], huffman=True)[2:]


def ours(code: bytes) -> bytes | None:
    try:
        return expand(code)
    except BadCode:
        return None


def theirs(code: bytes) -> bytes | None:
    block = b"\x11" + encode_integer(len(code), 0x7F, 0x80) + code
    try:
        return hpack.Decoder().decode(block, raw=True)[0][1]
    except hpack.HPACKError:
        return None


def test_every_character_is_decoded():
    for character in range(256):
        text = b"a%cz" % character
        assert expand(compressed(text)) == text


@pytest.mark.parametrize("code", ["ff", "1fff", "18", "fffffffc1f", "1fffffffff"])
def test_wrong_padding_and_the_end_of_string_are_rejected(code):
    assert ours(bytes.fromhex(code)) is theirs(bytes.fromhex(code)) is None


def test_any_bytes_mean_the_same_as_to_hpack():
    rng = random.Random(0)
    for _ in range(1000):
        code = rng.randbytes(rng.randrange(4)) + b"\xff" * rng.randrange(5)
        code += rng.randbytes(rng.randrange(3))
        assert ours(code) == theirs(code), code.hex()
