"""Watches that begin exactly at the compact revision."""

from __future__ import annotations

from tests.actors.watch.world import World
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
