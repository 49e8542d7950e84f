"""Pages and counts at past revisions: equal to the model's, at a cost that follows the page."""

import random

import pytest

from tests.actors.mvcc.model import Model
from tests.actors.mvcc.stores import compact, compactor, delete, new_store, put, reopened
from trioetcd.actors.mvcc import index, ranges
from trioetcd.actors.mvcc.chunk_cursor import ChunkCursor
from trioetcd.actors.mvcc.step_limits import run_to_end
from trioetcd.wire.pb import etcdserverpb as pb


class World:
    """A store and the model, changed alike at random."""

    def __init__(self, seed: int) -> None:
        self.rng, self.store, self.model = random.Random(seed), new_store(), Model()
        self.compactor = compactor(self.store)

    def key(self) -> bytes:
        return b"%02d" % self.rng.randrange(60)

    def change(self) -> None:
        rng, store, model, key = self.rng, self.store, self.model, self.key()
        kind = rng.random()
        if kind < 0.65:
            value = rng.randbytes(2)
            put(store, key, value)
            model.write([(key, value, 0)])
        elif kind < 0.85:
            end = b"" if kind < 0.82 else b"%02d" % (int(key) + rng.randrange(12))
            model.write([(kv.key, None, 0) for kv in model.within(key, end)])
            delete(store, key, end)
        elif kind < 0.9:  # a key lives and dies within one revision
            store.put(key, b"brief", 0)
            store.delete(key)
            store.end_revision()
            model.write([(key, b"brief", 0), (key, None, 0)])
        elif kind < 0.92 and store.compact_revision < store.revision:
            compact(store, rng.randint(max(store.compact_revision + 1, 1), store.revision))
        else:
            self.compactor.step(rng.choice((3, 100)))

    def restart(self) -> None:
        self.store = reopened(self.store)
        self.compactor = compactor(self.store)

    def request(self, **options: int) -> pb.RangeRequest:
        rng, store = self.rng, self.store
        return pb.RangeRequest(
            key=rng.choice((b"0", self.key())),
            range_end=rng.choice((b"\0", self.key())),
            revision=rng.randint(max(store.compact_revision, 1), store.revision),
            limit=rng.choice((0, 1, 2, 7)),
            count_only=rng.random() < 0.2,
            keys_only=rng.random() < 0.2,
            **options,
        )

    def check(self, request: pb.RangeRequest, body: bytes) -> None:
        response = pb.RangeResponse.FromString(body)
        every = self.model.within(request.key, request.range_end, request.revision)
        assert response.count == len(every)
        every = [kv for kv in every if kv.mod >= request.min_mod_revision]
        if request.sort_order == request.DESCEND:
            every.reverse()
        page = [] if request.count_only else every[: request.limit or None]
        assert response.more == (not request.count_only and len(page) < len(every))
        assert [(kv.key, kv.value, kv.mod_revision) for kv in response.kvs] == [
            (kv.key, b"" if request.keys_only else kv.value, kv.mod) for kv in page
        ]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_pages_equal_the_models_whatever_happens_between_their_steps(seed: int, monkeypatch):
    monkeypatch.setattr(ranges, "SLICE_KEYS", 3)
    monkeypatch.setattr(index, "DISTRIBUTED_ITEMS", 8)
    world = World(seed)
    for _ in range(250):
        world.change()
        if world.rng.random() < 0.03:
            world.restart()
        request = world.request(
            sort_order=world.rng.choice((0, 0, pb.RangeRequest.DESCEND)),
            min_mod_revision=world.rng.choice((0, 0, world.store.revision // 2)),
        )
        cursor = world.store.cursor(request, world.rng.choice(tuple(ranges.Reading)), short_keys=10)
        while cursor.step(world.rng.randint(1, 6)):
            world.change()
        world.check(request, cursor.body)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_streamed_pages_equal_the_models(seed: int):
    world = World(seed)
    for _ in range(200):
        request = world.request()
        cursor, body = ChunkCursor(request, world.store, 100), b""
        while not cursor.is_last:
            world.change()
            while cursor.step():
                world.change()
            body += cursor.take_chunk()
        world.check(request, body)


@pytest.mark.parametrize("seed", range(3))
def test_consecutive_pages_equal_the_models(seed: int, monkeypatch):
    monkeypatch.setattr(ranges, "SLICE_KEYS", 3)
    world = World(seed)
    for _ in range(40):
        for _ in range(4):
            world.change()
        request = world.request()
        while request.revision >= world.store.compact_revision:
            body = world.store.cursor(request, ranges.Reading.AT_ONCE).body
            world.check(request, body)
            if not (response := pb.RangeResponse.FromString(body)).more:
                break
            request.key = response.kvs[-1].key + b"\0"
            world.change()


@pytest.mark.parametrize("since", ["deleted", "replaced", "created elsewhere"])
def test_a_listing_counts_its_range_once(since: str, monkeypatch):
    monkeypatch.setattr(ranges, "SLICE_KEYS", 10)
    store = new_store()
    for number in range(400):
        put(store, b"a%03d" % number)
    request = pb.RangeRequest(key=b"a", range_end=b"b", limit=10, revision=store.revision)
    if since != "created elsewhere":
        delete(store, b"a", b"b")
    for number in range(0 if since == "deleted" else 200):
        put(store, (b"a%03d+" if since == "replaced" else b"z%03d") % number)
    steps = 0
    for left in range(400, 0, -10):
        cursor = store.cursor(request)
        steps += 1 + len(list(iter(lambda: cursor.step(10), False)))  # noqa: B023
        assert cursor.count == left
        request.key = pb.RangeResponse.FromString(cursor.body).kvs[-1].key + b"\0"
    assert steps < 4 * 40


def test_a_page_does_not_see_a_deletion_that_is_not_published():
    store = new_store()
    for number in range(2000):
        put(store, b"%04d" % number)
    store.begin_unpublished()
    work = store.delete_range_incrementally(pb.DeleteRangeRequest(key=b"0", range_end=b"1"))
    next(work)
    cursor = store.cursor(pb.RangeRequest(key=b"0", range_end=b"2", limit=2))
    run_to_end(work)
    while cursor.step():
        pass
    response = pb.RangeResponse.FromString(cursor.body)
    assert (response.count, [kv.key for kv in response.kvs]) == (2000, [b"0000", b"0001"])


@pytest.mark.slow
@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_page_examines_neither_later_keys_nor_earlier_deletions(is_restarted: bool, monkeypatch):
    store = new_store()
    for number in range(6000):
        put(store, b"%04d" % number)
    delete(store, b"0", b"3")
    revision = store.revision
    for number in range(3000, 3010):
        delete(store, b"%04d" % number)
        put(store, b"%04d+" % number)
    store = reopened(store) if is_restarted else store
    examined, at = [], store.index.at
    monkeypatch.setattr(store.index, "at", lambda *given: examined.append(given) or at(*given))
    request = pb.RangeRequest(key=b"0", range_end=b"9", limit=50, revision=revision)
    cursor = store.cursor(request, ranges.Reading.AT_ONCE_IF_SHORT)
    assert cursor.is_complete
    assert cursor.count == 3000
    assert len(examined) < 100
    assert ranges.keys_to_read(store.index, request) < 100


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "key"), [({"sort_order": "DESCEND"}, b"4999"), ({"min_mod_revision": 5}, b"0003")]
)
def test_a_limit_ends_a_reversed_or_filtered_range(options: dict, key: bytes):
    store = new_store()
    for number in range(5000):
        put(store, b"%04d" % number)
    cursor = store.cursor(pb.RangeRequest(key=b"0", range_end=b"9", limit=1, **options))
    assert not cursor.step()
    response = pb.RangeResponse.FromString(cursor.body)
    assert ([kv.key for kv in response.kvs], response.count, response.more) == ([key], 5000, True)


@pytest.mark.slow
def test_a_short_page_passes_many_newer_keys_in_few_steps():
    store = new_store()
    for number in range(4000):
        put(store, b"z%04d" % number)
    revision = store.revision
    for number in range(3000):
        put(store, b"a%04d" % number)
    cursor = store.cursor(pb.RangeRequest(key=b"a", range_end=b"\0", limit=1, revision=revision))
    assert 3 < len(list(iter(cursor.step, False))) < 20
    assert pb.RangeResponse.FromString(cursor.body).kvs[0].key == b"z0000"


@pytest.mark.parametrize("is_hashed", [False, True])
def test_a_compaction_reads_rows_only_for_a_hash(is_hashed: bool, monkeypatch):
    store = new_store()
    store.hashes_compactions = lambda: is_hashed
    for key in (b"a", b"b", b"a"):
        put(store, key)
    scans, scan = [], store.backend.scan
    monkeypatch.setattr(store.backend, "scan", lambda *given: scans.append(given) or scan(*given))
    compact(store, store.revision)
    run = compactor(store)
    while run.step(100):
        pass
    assert store.finished_compaction == store.revision
    assert bool(scans) == bool(store.compaction_hashes) == is_hashed
