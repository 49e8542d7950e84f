"""The cost of watches after one deletion of very many keys, counted in events."""

import pytest

from tests.actors.watch.world import World
from trioetcd.actors.mvcc.change_feed import Event

KEYS = 20_000


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setattr(
        "trioetcd.actors.mvcc.change_feed.LIMIT_BYTES", 1 << 20
    )  # less than the deletion takes
    world = World()
    world.put_together([b"k/%05d" % number for number in range(KEYS)])
    world.put_together([b"other/%03d" % number for number in range(900)])
    return world


class Reads:
    """Counts the events that the store reads for watches, and the most that one step reads."""

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        self.total = self.largest = 0
        self._events = world.store.events
        monkeypatch.setattr(world.store, "events", self.events)

    def events(self, *asked: int) -> list[Event]:
        found = self._events(*asked)
        self.total += len(found)
        self.largest = max(self.largest, len(found))
        return found


def test_a_watch_on_other_keys_does_not_read_them(world, monkeypatch):
    key, few, one_of_them = world.client(), world.client(), world.client()
    world.watch(key, b"other")
    world.watch(few, b"other/", range_end=b"other0")
    world.watch(one_of_them, b"k/00007")
    for stream in (key, few, one_of_them):
        assert len(world.lines(stream)) == 1
    reads = Reads(world, monkeypatch)
    world.delete(b"k/", b"k0")
    world.put(b"other", b"other/1")
    assert world.lines(key) == ["6 #0 +other=v@5"]
    assert world.lines(few) == ["6 #0 +other/1=v@6"]
    assert world.lines(one_of_them) == ["6 #0 -k/00007@4"]
    assert reads.total == 0


@pytest.mark.slow
def test_a_watch_on_the_deleted_keys_reads_each_once_in_small_steps(world, monkeypatch):
    streams = [world.client() for _ in range(3)]
    for stream in streams:
        world.watch(stream, b"k/", range_end=b"k0")
        assert len(world.lines(stream)) == 1
    reads = Reads(world, monkeypatch)
    world.delete(b"k/", b"k0")
    world.put(b"k/1")
    for stream in streams:
        told = [event.kv.mod_revision for r in world.responses(stream) for event in r.events]
        assert told == [4] * KEYS + [5]
    assert reads.total <= KEYS + 2000  # what a step reads of two revisions may be read again
    assert reads.largest <= 1000


@pytest.mark.slow
def test_thousands_of_watches_that_missed_a_deletion_take_many_steps(world, monkeypatch):
    monkeypatch.setattr("trioetcd.actors.watch.hub.PLACED_PER_TURN", 100)
    stream = world.client(limit=5000)
    for number in range(2000):
        world.watch(stream, b"k/%05d" % number)
    world.settle()
    reads = Reads(world, monkeypatch)
    world.delete(b"k/", b"k0")
    assert len(list(world.watches.publish())) >= 19
    steps = 0
    while world.watches.behind:
        world.watches.catch_up()
        steps += 1
    assert steps >= 20
    assert reads.total == 0
    told = [event.kv.key for r in world.responses(stream) for event in r.events]
    assert sorted(told) == [b"k/%05d" % number for number in range(2000)]
