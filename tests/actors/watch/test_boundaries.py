"""Watches that begin exactly at the compact revision."""

import pytest

from tests.actors.watch.world import World
from trioetcd.actors.mvcc import change_feed
from trioetcd.actors.watch.watcher import Stream


def events(world: World, stream: Stream) -> list[tuple[int, int]]:
    """Return the revision of each event, and the revision of its previous value or 0."""
    found = [event for response in world.responses(stream) for event in response.events]
    return [(event.kv.mod_revision, event.prev_kv.mod_revision) for event in found]


def test_a_previous_value_at_the_compact_revision_is_sent(world: World):
    world.put(b"a", b"a", b"a")
    world.compact(3)
    stream = world.client()
    world.watch(stream, b"a", start_revision=3, prev_kv=True)
    assert events(world, stream) == [(3, 0), (4, 3)]


def test_a_watch_at_the_compact_revision_outlives_an_older_one_in_its_round(world, monkeypatch):
    monkeypatch.setattr(type(world.store), "events_of", lambda *_: None)  # as for a large range
    world.put(b"a", b"a", b"a")
    older, newer = world.client(), world.client()
    world.watch(older, b"a", start_revision=2)
    world.watch(newer, b"a", start_revision=3)
    world.compact(3)
    assert world.responses(older)[-1].compact_revision == 3
    assert events(world, newer) == [(3, 0), (4, 0)]


def test_a_closed_stream_does_not_keep_the_next_one_from_being_served(world):
    closed, other = world.client(), world.client()
    closed.is_closed = True
    world.watches.serve([(closed, "no"), (other, "no")], 0)
    assert [len(world.lines(one)) for one in (closed, other)] == [0, 1]


def test_progress_follows_the_store_while_nothing_is_watched(world):
    stream = world.client()
    world.put(b"a")
    world.settle()
    world.watches.progress(stream)
    assert world.lines(stream) == ["2 #-1"]


@pytest.mark.parametrize("cause", ["overflow", "snapshot"])
def test_changes_that_are_read_from_the_store_do_not_come_from_the_feed_too(
    world, monkeypatch, cause
):
    monkeypatch.setattr(change_feed, "LIMIT_BYTES", 1000)
    stream = world.client()
    world.watch(stream, b"b", start_revision=4)
    world.put((b"a", bytes(2000 if cause == "overflow" else 1)), b"b")
    if cause == "snapshot":
        world.watches.restore(world.store)
    else:
        world.settle()
    world.put(b"b")
    assert world.lines(stream)[1:] == ["4 #0 +b=v@4"]


def test_nothing_compacted_is_sent_even_before_its_rows_are_removed(world):
    world.compact(world.put(b"a", b"a"), clean=False)
    stream = world.client()
    world.watch(stream, b"a", start_revision=3, prev_kv=True)
    assert world.lines(stream)[1:] == ["3 #0 +a=v@3"]
    world.watch(stream, b"a", start_revision=2, progress_notify=True)
    assert world.responses(stream)[-1].canceled
    world.watches.send_progress(1000)
    assert world.lines(stream) == []


def test_a_stream_gets_nothing_until_its_blocked_watchers_may_continue(world):
    stream = world.client(limit=2)
    world.watch(stream, b"a")
    world.watch(stream, b"b", progress_notify=True)
    world.put(b"a")
    assert len(world.lines(stream)) == 2  # which empties the sink
    world.watches.send_progress(1000)
    world.put(b"b")
    assert world.lines(stream) == []
