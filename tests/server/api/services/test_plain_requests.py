"""Requests that are recognized from their bytes mean what the general checks say."""

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trioetcd.actors.mvcc.checks import check_put, check_range, cost_of_put
from trioetcd.server.api.services.kv import (
    cost_of_plain_put,
    decode_plain_get,
)
from trioetcd.wire.pb import etcdserverpb

Put, Range = etcdserverpb.PutRequest, etcdserverpb.RangeRequest
type Recognize = Callable[[bytes], object]
KEY = b"/registry/pods/default/web-0"


def general_get(payload: bytes) -> tuple[bytes, bool]:
    request = Range.FromString(payload)
    check_range(request)
    assert request.limit in (0, 1)
    assert request == Range(key=request.key, limit=request.limit, serializable=request.serializable)
    return request.key, request.serializable


def general_cost_of_put(payload: bytes) -> int:
    request = Put.FromString(payload)
    check_put(request)
    return cost_of_put(request)


@pytest.mark.parametrize("size", [1, 100, 127, 128, 4096, 16383, 16384, 100_000])
def test_usual_puts_are_recognized_with_values_of_any_length(size: int):
    put = Put(key=KEY, value=b"v" * size).SerializeToString()
    assert cost_of_plain_put(put) == general_cost_of_put(put)


@pytest.mark.parametrize("lease", [1, 200, 1 << 40, (1 << 63) - 1])
def test_puts_with_a_lease_are_recognized(lease: int):
    put = Put(key=KEY, value=b"v", lease=lease).SerializeToString()
    assert cost_of_plain_put(put) == general_cost_of_put(put)


@pytest.mark.parametrize("key", [b"k", KEY, b"\x18\x01", b"k\x18\x01", b"k\x38\x01", b"k" * 127])
@pytest.mark.parametrize("limit", [0, 1])
@pytest.mark.parametrize("serializable", [False, True])
def test_a_get_is_recognized_with_its_usual_options(key: bytes, limit: int, serializable: bool):
    request = Range(key=key, limit=limit, serializable=serializable)
    assert decode_plain_get(request.SerializeToString()) == (key, serializable)


PAYLOADS: list[tuple[Recognize, Recognize, bytes]] = [
    (decode_plain_get, general_get, Range(key=b"k", serializable=True).SerializeToString()),
    (decode_plain_get, general_get, Range(key=KEY).SerializeToString()),
    (decode_plain_get, general_get, Range(key=b"k", limit=1).SerializeToString()),
    (cost_of_plain_put, general_cost_of_put, Put(key=KEY, value=b"", lease=9).SerializeToString()),
    (cost_of_plain_put, general_cost_of_put, Put(key=KEY, value=b"v").SerializeToString()),
    (cost_of_plain_put, general_cost_of_put, Put(key=KEY, value=b"v" * 130).SerializeToString()),
]


@pytest.mark.parametrize(("usual", "general", "payload"), PAYLOADS)
def test_other_bytes_are_recognized_only_if_they_mean_the_same(
    usual: Recognize, general: Recognize, payload: bytes
):
    """Each byte is changed to every other one, and the payload is cut after each."""
    for at in range(len(payload)):
        if (found := usual(payload[:at])) is not None:
            assert found == general(payload[:at])
        for byte in range(256):
            changed = payload[:at] + bytes((byte,)) + payload[at + 1 :]
            if (found := usual(changed)) is not None:
                assert found == general(changed)


@pytest.mark.parametrize(("usual", "general", "payload"), PAYLOADS)
def test_numbers_of_any_length_are_recognized_only_if_every_parser_reads_them(
    usual: Recognize, general: Recognize, payload: bytes
):
    """Lengths may have ten bytes for etcd's decoder, and five for protobuf's parsers."""
    for at, byte in enumerate(payload):
        for more in range(10):
            padded = bytes((byte | 0x80, *[0x80] * more, 0))
            changed = payload[:at] + padded + payload[at + 1 :]
            if (found := usual(changed)) is not None:
                assert found == general(changed)


@pytest.mark.slow
@given(st.binary(max_size=40), st.binary(max_size=40))
def test_any_bytes_are_refused_or_mean_the_same(head: bytes, tail: bytes):
    for usual, general, payload in PAYLOADS:
        changed = head + payload + tail
        if (found := usual(changed)) is not None:
            assert found == general(changed)
