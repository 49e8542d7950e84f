"""A chunk cursor reads in slices and pins its revision."""

import pytest

from tests.actors.mvcc.stores import commit, delete, new_store, put
from trioetcd.actors.mvcc.chunk_cursor import BATCH_ROWS, ChunkCursor
from trioetcd.actors.mvcc.ranges import SLICE_KEYS
from trioetcd.actors.mvcc.step_limits import DISTRIBUTED_ITEMS
from trioetcd.actors.mvcc.store import Store
from trioetcd.wire.errors import Compacted, FutureRevision
from trioetcd.wire.pb import etcdserverpb as pb

TARGET = 100_000


def everything(**fields) -> pb.RangeRequest:
    return pb.RangeRequest(key=b"k", range_end=b"l", **fields)


def read(cursor: ChunkCursor) -> list[pb.RangeResponse]:
    chunks = []
    while not cursor.is_last:
        while cursor.step():
            pass
        chunks.append(pb.RangeResponse.FromString(cursor.take_chunk()))
    return chunks


def filled(keys: int, size: int = 1) -> Store:
    store = new_store()
    for number in range(keys):
        put(store, b"k%05d" % number, bytes(size))
    commit(store)
    return store


def test_a_step_reads_no_more_rows_than_a_slice():
    """It also reads few rows beyond the chunk, however large they are."""
    store = filled(3000)
    rows, asked = store.backend.rows_up_to, []
    store.backend.rows_up_to = lambda keys, size: asked.append(len(keys)) or rows(keys, size)
    cursor = ChunkCursor(everything(), store, TARGET)
    sent = 0
    while not cursor.is_last:
        before = sum(asked)
        while cursor.step():
            assert sum(asked) - before <= SLICE_KEYS + BATCH_ROWS
            before = sum(asked)
        sent += len(pb.RangeResponse.FromString(cursor.take_chunk()).kvs)
        assert sum(asked) - sent <= BATCH_ROWS
    assert sent == sum(asked) == 3000


@pytest.mark.slow
def test_a_step_passes_no_more_deleted_keys_than_a_slice():
    store = filled(3 * SLICE_KEYS)
    delete(store, b"k", b"l")
    revision = store.revision
    for _ in range(DISTRIBUTED_ITEMS + 1):  # too many to look for the range's keys among them
        put(store, b"other")
        delete(store, b"other")
    steps = 1
    cursor = ChunkCursor(everything(revision=revision), store, TARGET)
    while cursor.step():
        steps += 1
    assert steps > 3 + 2  # for the keys, and for their count
    assert pb.RangeResponse.FromString(cursor.take_chunk()) == pb.RangeResponse()


@pytest.mark.parametrize("limit", [0, 15])
def test_the_revision_is_pinned_until_the_last_chunk_or_close(limit: int):
    store = filled(30)
    cursor = ChunkCursor(everything(limit=limit), store, TARGET)
    assert len(store.pins) == 1
    assert sum(len(chunk.kvs) for chunk in read(cursor)) == (limit or 30)
    assert len(store.pins) == 0

    cursor = ChunkCursor(everything(limit=limit), store, TARGET)
    cursor.step()
    cursor.close()
    assert len(store.pins) == 0


def test_a_revision_that_cannot_be_read_is_refused_without_a_pin():
    store = filled(3)
    store.apply_compaction(pb.CompactionRequest(revision=3))
    for revision, error in ((2, Compacted), (9, FutureRevision)):
        with pytest.raises(error):
            ChunkCursor(everything(revision=revision), store, TARGET)
    assert len(store.pins) == 0
