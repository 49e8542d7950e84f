"""Our own Huffman code against hpack's."""

import random

import hpack
import pytest

from trioetcd.wire.http2 import hpack_tables
from trioetcd.wire.http2.hpack_tables import expand, expand_short


def compressed(text: bytes) -> bytes:
    return hpack.Encoder().encode([(b":authority", text)], huffman=True)[2:]


def outcome(decode, code: bytes) -> bytes | None:
    try:
        return decode(code)
    except hpack.HPACKError:
        return None


def test_every_character_is_decoded():
    for character in range(256):
        text = b"a%cz" % character
        assert expand_short(compressed(text)) == expand(compressed(text)) == text


def test_timeouts_and_paths_are_decoded_without_hpack(monkeypatch):
    monkeypatch.setattr(hpack_tables, "expand", pytest.fail)
    for text in b"4999871u", b"/etcdserverpb.KV/Put", b"":
        assert expand_short.__wrapped__(compressed(text)) == text


def test_any_bytes_mean_the_same_as_to_hpack():
    rng = random.Random(0)
    for _ in range(1000):
        code = rng.randbytes(rng.randrange(5)) + b"\xff" * rng.randrange(2)
        assert outcome(expand_short, code) == outcome(expand, code), code.hex()
