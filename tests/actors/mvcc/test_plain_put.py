"""Plain puts are decoded as by protobuf."""

import pytest

from trioetcd.actors.mvcc.plain_put import find_put
from trioetcd.wire.pb import etcdserverpb

Put = etcdserverpb.PutRequest
BEFORE, AFTER = b"\x22\x05", b"\x18\x01\x00"  # what follows looks like a lease


def found_in(payload: bytes) -> Put | None:
    data = BEFORE + payload + AFTER
    found = find_put(data, len(BEFORE), len(BEFORE) + len(payload))
    if found is None:
        return None
    key_end, start, end, lease = found
    return Put(key=data[len(BEFORE) + 2 : key_end], value=data[start:end], lease=lease)


@pytest.mark.parametrize("size", [1, 127, 128, 16384, 100_000])
@pytest.mark.parametrize("lease", [0, 1, 1 << 40, -1, -(1 << 63)])
def test_usual_puts_are_found(size: int, lease: int):
    put = Put(key=b"key", value=b"v" * size, lease=lease)
    assert found_in(put.SerializeToString()) == put


@pytest.mark.parametrize("put", [Put(key=b"k", value=b"v"), Put(key=b"k", value=b"v", lease=300)])
def test_other_bytes_are_found_only_if_they_mean_the_same(put: Put):
    payload = put.SerializeToString()
    for at in range(len(payload)):
        changed = [payload[:at] + bytes((byte,)) + payload[at + 1 :] for byte in range(256)]
        for other in (payload[:at], *changed):
            if (found := found_in(other)) is not None:
                assert found == Put.FromString(other)
