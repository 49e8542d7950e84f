"""Finds the fields of the usual put in its bytes: a key, a value, and perhaps a lease.

Parsing it would take longer, and copy the value twice.
Source: etcd api/etcdserverpb/rpc.proto (PutRequest); protobuf encoding guide.
"""

from __future__ import annotations

from collections.abc import Iterable

from trioetcd.actors.mvcc.txn_decoder import decode_length, decode_signed


def find_put(data: bytes, at: int, end: int) -> tuple[int, int, int, int] | None:
    """Look at the PutRequest data[at:end]; return None if it is not a usual one.

    Returns the end of the key, which begins at `at + 2`, start and end of the value, and the lease.
    """
    # key = 1, value = 2, lease = 3.
    try:
        key_bytes = data[at + 1]
        key_end = at + 2 + key_bytes
        if data[at] != 0x0A or not 0 < key_bytes < 0x80 or data[key_end] != 0x12:
            return None
        size, start = data[key_end + 1], key_end + 2
        if size > 0x7F:
            size, start = decode_length(data, key_end + 1)
        value_end = stop = start + size
        lease = 0
        if stop < end and data[stop] == 0x18:
            lease, stop = decode_signed(data, stop + 1)
    except (IndexError, ValueError):
        return None
    return (key_end, start, value_end, lease) if stop == end <= len(data) else None


def decode_run(requests: Iterable[bytes]) -> tuple[list[bytes], list[bytes]]:
    """Return keys and values of the first PutRequests, as long as they have nothing else.

    The run also ends before a key of 128 bytes, an empty value, or one of 16 KiB.
    """
    keys: list[bytes] = []
    values: list[bytes] = []
    try:
        for request in requests:
            key_end = request[1] + 2
            size, start = request[key_end + 1], key_end + 2
            if size > 0x7F:
                size, start = size & 0x7F | request[start] << 7, start + 1
            if (
                request[0] != 0x0A
                or request[key_end] != 0x12
                or start + size != len(request)
                or not 2 < key_end < 0x82
                or not 0 < size < 0x4000
            ):
                break
            keys.append(request[2:key_end])
            values.append(request[start:])
    except IndexError:
        pass
    return keys, values
