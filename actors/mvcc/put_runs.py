"""Plain puts: decodes them from their bytes, and applies a run of them at once.

A run is a sequence of puts without options or leases, each of which is a revision of its own.  The
result equals `Store.apply_plain_put` for one after the other, but each part of the store is changed
for all of them at once, which saves up to a third of the time.  Parsing a put with protobuf would
take longer than the decoders here, and copy the value twice.
Source: etcd api/etcdserverpb/rpc.proto (PutRequest); protobuf encoding guide.
"""

from __future__ import annotations

from collections.abc import Iterable

from trioetcd.actors.mvcc.change_feed import Event
from trioetcd.actors.mvcc.rows import row_key
from trioetcd.actors.mvcc.store import Answer, Store
from trioetcd.wire.pb.varint import decode_length, decode_signed, encode, encode_length

SHORTEST_RUN = 6  # fewer puts take less time one by one


def apply_put_run(store: Store, keys: list[bytes], values: list[bytes]) -> list[Answer]:
    """Apply puts, none of which has an empty value."""
    revisions = range(store.revision + 1, store.revision + 1 + len(keys))
    put = store.index.put
    generations = [put(key, main, 0) for key, main in zip(keys, revisions, strict=True)]
    rows = _encode_puts(keys, values, generations, revisions)
    store.backend.put_rows([row_key(main, 0) for main in revisions], rows)
    if store.feed.is_active:
        for main, key, row in zip(revisions, keys, rows, strict=True):
            store.feed.add(Event(main, 0, key, row, False))
    store.leases.detach_all(keys)
    store.counts.put_bytes += sum(map(len, keys)) + sum(map(len, values))
    store.revision += len(keys)
    return [(main, b"") for main in revisions]


def _encode_puts(
    keys: list[bytes], values: list[bytes], generations: list[tuple[int, int]], revisions: range
) -> list[bytes]:
    """Like `encode_put`, for each of the revisions, with values and without leases.

    `generations` has the create revision and the version of each key.
    """
    mods = [encode(main) for main in revisions]
    return [
        b"".join(
            (b"\x0a", encode_length(len(key)), key, b"\x10",
             mod if version == 1 else encode(create), b"\x18", mod, b"\x20", encode(version),
             b"\x2a", encode_length(len(value)), value)
        )
        for key, value, (create, version), mod in zip(keys, values, generations, mods, strict=True)
    ]  # fmt: skip


# -- Decoding


def find_put(data: bytes, at: int, end: int) -> tuple[int, int, int, int] | None:
    """Locate the fields of the PutRequest data[at:end]; None if it has options or no value.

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
