"""A batch of changes reaches the same interests as each of its changes alone."""

import random
from unittest.mock import Mock

import pytest

from trioetcd.actors.mvcc.change_feed import Event
from trioetcd.actors.watch.key_interest import MANY_CHANGES, Interests


def gathered(ranges: list[tuple[bytes, bytes | None]], batches: list[list[Event]]) -> dict:
    interests, events = Interests(), {}
    for key, end in ranges:
        interests.add(Mock(key=key, end=end, options=0))
    for batch in batches:
        for interest in interests.gather(batch, lambda key, revision: None):
            [watcher] = interest.watchers
            events[watcher.key, watcher.end] = interest.events
    return events


@pytest.mark.parametrize(
    "ranges",
    [
        [(b"a", b"z")],
        [(b"b", None), (b"a", b"g")],
        [(b"b", b"f")],
        [(b"c", b"z")],
        [(b"c", b"d")],
        [(b"a", b"z"), (b"c", b"d")],
        [(b"a", b"z"), (b"c", b"")],
        [(b"a", b"c"), (b"f", b"g")],
    ],
)
def test_one_search_serves_a_batch_only_if_every_range_has_all_its_keys(ranges):
    keys = random.Random(0).choices([b"b", b"c", b"d", b"f"], k=MANY_CHANGES)
    changes = [Event(main, 0, key, key, False) for main, key in enumerate(keys, 2)]
    assert gathered(ranges, [changes]) == gathered(ranges, [[one] for one in changes])
