"""Recognizes the usual requests from their bytes, without making message objects.

These are a range of one key, and a put of a key with a value.  The result for every other request
is None: it has to be parsed and checked.
Source: etcd api/etcdserverpb/rpc.proto.
"""

from __future__ import annotations

from collections.abc import Iterable

from trioetcd.actors.mvcc.checks import KEY_BYTES
from trioetcd.actors.mvcc.put_runs import decode_run, find_put

_ONE_ROW = b"\x18\x01"  # of a RangeRequest: limit = 3, which is 1


def key_of_usual_range(payload: bytes) -> bytes | None:
    """Return the key of a RangeRequest that has only that, or a limit of 1, too."""
    size = len(payload)
    if not 2 < size < 130 or payload[0] != 0x0A:
        return None
    key_bytes = payload[1]
    if key_bytes == size - 2:
        return payload[2:]
    if key_bytes == size - 4 and payload[-2:] == _ONE_ROW:
        return payload[2:-2] or None
    return None


def cost_of_usual_put(payload: bytes) -> int | None:
    """Return `cost_of_put` of a PutRequest that has a key and a value, and perhaps a lease."""
    found = find_put(payload, 0, len(payload))
    if found is None:
        return None
    key_end, value_start, value_end, _ = found
    return KEY_BYTES + key_end - 2 + value_end - value_start


def cost_of_leading_puts(payloads: Iterable[bytes]) -> tuple[int, int]:
    """Return how many PutRequests `decode_run` takes, and the sum of their `cost_of_put`."""
    keys, values = decode_run(payloads)
    return len(keys), KEY_BYTES * len(keys) + sum(map(len, keys)) + sum(map(len, values))
