"""The rows of a snapshot are stored before its digest arrives, so they may be damaged."""

import pytest

from trioetcd.actors.backend.buckets import ALL, KEY, MAX_KEY_BYTES
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.snapshot.files import SnapshotBroken
from trioetcd.actors.snapshot.transfer import MAGIC, RowWriter
from trioetcd.wire.pb.varint import encode


def chunk(*keys: bytes) -> bytes:
    bucket = bytes([sorted(ALL).index(KEY)])
    return b"".join(bucket + encode(len(key)) + encode(1) + key + b"v" for key in keys)


@pytest.mark.parametrize(
    "keys", [[b""], [b"a"], [b"b"], [b"d", b"c"], [b"c", b"c"], [b"c" * (MAX_KEY_BYTES + 1)]]
)
def test_rows_that_lmdb_cannot_append_break_the_snapshot_and_not_the_member(keys: list[bytes]):
    engine, stored = MemoryEngine(), [b"a" * MAX_KEY_BYTES, b"b"]
    writer = RowWriter(engine)
    writer.write(MAGIC + chunk(*stored))
    with pytest.raises(SnapshotBroken, match="out of order, or too long"):
        writer.write(chunk(*keys))
    assert [key for key, _ in engine.snapshot().rows(KEY)] == stored
