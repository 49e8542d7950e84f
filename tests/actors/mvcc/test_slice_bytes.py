"""No step reads more than a few megabytes, however large the values are."""

import tracemalloc
from collections.abc import Callable, Iterator

import pytest

from tests.actors.mvcc.transactions import Put, Range, Txn, apply_txn, txn, txn_cursor, wide
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine, Row
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.actors.mvcc.hash import KVHash
from trioetcd.actors.mvcc.ranges import NO_LIMIT, RangeCursor, Reading
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES, NeedsIncrementalRun, run_to_end
from trioetcd.actors.mvcc.store import Store, read_state
from trioetcd.wire.errors import Refused
from trioetcd.wire.pb import etcdserverpb as pb

LARGE = b"v" * (SLICE_BYTES // 16)
SMALL = 100  # keys in front of the large ones: what came before says nothing of what comes
KEYS = 300
MOST = SLICE_BYTES + len(LARGE) + 100  # the last row may exceed the limit


class CountingEngine(MemoryEngine):
    """Counts the bytes that were read from it."""

    read = 0

    def get(self, bucket: str, key: bytes) -> bytes | None:
        row = super().get(bucket, key)
        self.read += len(row or b"")
        return row

    def rows(self, revisions: list[bytes]) -> Iterator[bytes | None]:
        for row in super().rows(revisions):
            self.read += len(row or b"")
            yield row

    def scan(
        self,
        bucket: str,
        start: bytes,
        stop: bytes | None,
        limit: int,
        max_bytes: int = 1 << 62,
    ) -> list[Row]:
        found = super().scan(bucket, start, stop, limit, max_bytes)
        self.read += sum(len(value) for _, value in found)
        return found


@pytest.fixture(scope="module")
def filled() -> tuple[Store, CountingEngine]:
    """Small values, then large ones, all of them committed, but for the last few."""
    return filled_with([b"small"] * SMALL + [LARGE] * (KEYS - SMALL))


def filled_with(values: list[bytes]) -> tuple[Store, CountingEngine]:
    engine = CountingEngine()
    backend = Backend(engine)
    store = Store(backend, LeaseTable(backend, min_ttl=1))
    for number, value in enumerate(values):
        store.apply_put(pb.PutRequest(key=b"k%04d" % number, value=value))
        if number == len(values) - 20:
            layer = backend.begin_commit()
            assert layer is not None
            engine.begin()
            for bucket, changes in layer.changes():
                engine.write(bucket, changes.items())
            engine.commit()
            engine.renew()
            backend.finish_commit()
    store.step_keys = 1000
    return store, engine


def steps(engine: CountingEngine, step: Callable[[], bool]) -> list[int]:
    """Bytes that were read by each, until there are no more."""
    found = []
    goes_on = True
    while goes_on:
        engine.read = 0
        goes_on = step()
        found.append(engine.read)
    return found


ALL = {"key": b"k", "range_end": b"l"}


@pytest.mark.slow
@pytest.mark.parametrize("reading", [Reading.IN_STEPS, Reading.AT_ONCE_IF_SHORT])
@pytest.mark.parametrize(
    "options",
    [{}, {"revision": KEYS}, {"limit": KEYS - 1}, {"sort_target": pb.RangeRequest.VALUE}],
)
def test_a_step_of_a_range_reads_a_limited_number_of_bytes(
    filled: tuple[Store, CountingEngine], options: dict[str, int], reading: Reading
):
    store, engine = filled
    request = pb.RangeRequest(**ALL, **options)
    engine.read = 0
    cursor = store.cursor(request, reading)
    assert engine.read <= MOST
    assert not cursor.is_complete
    assert max(steps(engine, cursor.step)) <= MOST
    answer = pb.RangeResponse.FromString(cursor.body)
    assert answer == pb.RangeResponse.FromString(store.apply_range(request)[1])
    assert len(answer.kvs) >= KEYS - 2


@pytest.mark.slow
@pytest.mark.parametrize("large_every", [1, 7, 30])
def test_a_range_with_scattered_large_values_is_read_in_limited_steps(large_every: int):
    huge = b"v" * (1 << 20)
    small = b"v" * 100
    values = [small if number % large_every else huge for number in range(60)]
    store, engine = filled_with(values)
    for _ in range(3):  # what the first one has left in memory does not make later steps longer
        engine.read = 0
        cursor = store.cursor(pb.RangeRequest(**ALL), Reading.AT_ONCE_IF_SHORT)
        answered = [sum(map(len, cursor.pieces(b"")))]
        read = [engine.read]

        def step(cursor: RangeCursor = cursor, answered: list[int] = answered) -> bool:
            goes_on = cursor.step()
            answered.append(sum(map(len, cursor.pieces(b""))) - sum(answered))
            return goes_on

        read += steps(engine, step)
        assert max(*read, *answered) <= SLICE_BYTES + len(huge) + 60 * 200
        answer = pb.RangeResponse.FromString(cursor.body)
        assert [kv.value for kv in answer.kvs] == values


@pytest.mark.slow
def test_history_is_read_a_limited_number_of_bytes_at_a_time(filled: tuple[Store, CountingEngine]):
    store, engine = filled
    revision, found = 2, []

    def read() -> bool:
        nonlocal revision
        events = store.events(revision, store.revision, 1000)
        found.extend(event.key for event in events)
        revision = events[-1].main + 1
        return revision <= store.revision

    assert max(steps(engine, read)) <= MOST
    assert found == [b"k%04d" % number for number in range(KEYS)]


@pytest.mark.slow
def test_hashing_and_startup_read_a_limited_number_of_bytes_per_step(
    filled: tuple[Store, CountingEngine],
):
    store, engine = filled
    hashing = KVHash(store)
    assert max(steps(engine, hashing.step)) <= MOST
    in_one = KVHash(store)
    while in_one.step(1):
        pass
    assert hashing.value == in_one.value

    restoring = read_state(store.backend)
    assert max(steps(engine, lambda: next(restoring, "end") is None)) <= MOST


@pytest.mark.slow
def test_a_deletion_with_prev_kv_reads_a_limited_number_of_bytes_per_step(
    filled: tuple[Store, CountingEngine],
):
    store, engine = filled
    engine.read = 0
    with pytest.raises(NeedsIncrementalRun) as long:
        store.apply_delete_range(pb.DeleteRangeRequest(**ALL, prev_kv=True))
    assert engine.read <= MOST
    answers = []

    def step() -> bool:
        try:
            next(long.value.work)
        except StopIteration as end:
            answers.append(pb.DeleteRangeResponse.FromString(end.value[1]))
            return False
        return True

    assert max(steps(engine, step)) <= MOST
    assert answers[0].deleted == len(answers[0].prev_kvs) == KEYS
    assert [kv.key for kv in answers[0].prev_kvs] == [b"k%04d" % number for number in range(KEYS)]


# -- Transactions with few keys

READS = {
    "range": [Range(**ALL)],
    "sorted range": [Range(**ALL, sort_order=Range.DESCEND)],
    "small ranges": [Range(key=b"k0001", range_end=b"k0003")] * 50,
    "single keys": [Range(key=b"k0001")] * 100,
}


def large_store() -> tuple[Store, CountingEngine]:
    return filled_with([LARGE] * 100)


@pytest.mark.slow
@pytest.mark.parametrize("reads", [*READS, "comparison"])
def test_a_transaction_that_reads_many_bytes_of_few_keys_does_so_in_slices(reads: str):
    request = txn([*READS.get(reads, []), Put(key=b"last")])
    if reads == "comparison":
        request = Txn(compare=[pb.Compare(**ALL, target=pb.Compare.VALUE, value=LARGE)])
    (store, engine), (twin, _) = large_store(), large_store()
    twin.step_keys, answers = NO_LIMIT, []
    with pytest.raises(NeedsIncrementalRun) as long:
        apply_txn(store, request)
    assert engine.read <= MOST + len(LARGE)

    def work() -> Iterator[bool]:
        answers.append((yield from long.value.work))

    slices = work()
    assert max(steps(engine, lambda: next(slices, "end") is None)) <= MOST + len(LARGE)
    assert answers == [apply_txn(twin, request)]
    response = pb.TxnResponse.FromString(answers[0][1])
    assert response.succeeded
    assert store.counts.ranges == len(READS.get(reads, ["comparison"]))


@pytest.mark.parametrize("reads", READS)
@pytest.mark.parametrize("form", ["read-only", "nested", "writes first", "writes last"])
def test_a_transaction_stops_reading_at_the_limit_of_its_response(form, reads, monkeypatch):
    limit = 2 * SLICE_BYTES
    monkeypatch.setattr("trioetcd.actors.mvcc.txn.MAX_RESPONSE_BYTES", limit)
    store, engine = large_store()
    before, write = store.revision, [Put(key=b"written")]
    operations = write * (form == "writes first") + READS[reads] + write * (form == "writes last")
    request = txn([wide(operations)]) if form == "nested" else txn(operations)

    def run() -> None:
        try:
            apply_txn(store, request)
        except NeedsIncrementalRun as long:
            if form != "read-only":
                run_to_end(long.work)
            steps(engine, txn_cursor(store, request).step)

    engine.read = 0
    tracemalloc.start()
    try:
        with pytest.raises(Refused, match="the ranges of one transaction are limited") as refusal:
            run()
        assert tracemalloc.get_traced_memory()[0] < SLICE_BYTES  # which the refusal keeps
    finally:
        tracemalloc.stop()
    assert engine.read <= limit + 2 * MOST
    assert ("applied without a response" in str(refusal.value)) == (form != "read-only")
    assert store.revision == before + form.startswith("writes")
    assert not store.pins
    assert not store.has_unpublished


def test_nested_transactions_do_not_copy_what_they_have_read(monkeypatch):
    limit = 4 * SLICE_BYTES
    monkeypatch.setattr("trioetcd.actors.mvcc.txn.MAX_RESPONSE_BYTES", limit)
    store, _ = large_store()
    nearly_all = txn([Range(key=b"k0001")] * (limit // len(LARGE) - 1))
    with pytest.raises(NeedsIncrementalRun) as long:
        apply_txn(store, txn([txn([nearly_all]), nearly_all]))
    tracemalloc.start()
    try:
        with pytest.raises(Refused, match="the ranges of one transaction are limited"):
            run_to_end(long.value.work)
        assert tracemalloc.get_traced_memory()[1] < limit + SLICE_BYTES
    finally:
        tracemalloc.stop()
