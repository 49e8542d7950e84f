"""Work for watches is cut into short steps, and the clients take turns at them.

A member has one thread.  If it sent a change to 100,000 watchers in one go, or read a million old
revisions for one of them, its heartbeats would stop meanwhile.  So each kind of work has a limit.
A limit that is ignored or off by one still delivers the right events, and other tests do not
notice.  These tests lower a limit to a handful, drive the steps by hand, and count their work.

Events reach a watcher in one of three ways, which the sections below follow:

- A watcher that is up to date gets new changes from `publish`, a generator that yields wherever
  the member would let other tasks run.
- A watcher that has missed only a few changes gets them by a *lookup* in the key index.
- Watchers that have missed more share a *round*, one pass over the history that takes many steps.
  Each call of `catch_up` is one step of lookups or of a round.

`World` is a store with its watchers.  Its first put has revision 2, and a watch from revision 0
starts at the present.  A stream's `sink` collects its responses, and is full at `sink.limit`.
"""

import pytest

from tests.actors.watch.world import World
from trioetcd.actors.mvcc import change_feed
from trioetcd.actors.watch import catchup, hub, shared_pieces
from trioetcd.wire.port.io_loop import BATCH_CONNECTIONS

ROW_BYTES = 12  # of the put a=v, as it is stored
EVENT_BYTES = 16  # of the same put, as an event in a response


def watching(world: World, *starts: int, key: bytes = b"a", **fields):
    """A new client with a watch from each of these revisions."""
    stream = world.client()
    for start in starts:
        world.watch(stream, key, start_revision=start, **fields)
    stream.sink.read()
    return stream


@pytest.fixture
def limit(monkeypatch):
    """A function that sets constants of a module for this test."""

    def set_limits(module, **limits: int) -> None:
        for name, value in limits.items():
            monkeypatch.setattr(module, name, value)

    return set_limits


@pytest.fixture
def without_index(limit):
    """All watchers that have missed anything read it in rounds."""
    limit(change_feed, FEW_CHANGES=0)


def clients_per_step(world: World, *streams) -> list[str]:
    """Catch up, and return which clients each step has worked for.

    The streams are named A, B, C and so on.  So ["AB", "A"] means that the first step has worked
    for the first two streams, and the second step only for the first stream.
    """
    found, served = [], world.watches.served
    while world.watches.behind and len(found) < 100:
        served.clear()
        world.watches.catch_up()
        found.append("".join(sorted("ABCDE"[streams.index(one)] for one in set(served))))
    return found


def event_counts(stream) -> list[int]:
    """Read the stream, and return the number of events in each response."""
    return [len(response.events) for response in stream.sink.read()]


# -- Publishing to watchers that are up to date


@pytest.mark.parametrize("keys", [b"aaaaaaa", b"abcdefg"])
def test_publishing_pauses_after_so_many_offers(world, limit, keys):
    """Seven watchers, of one key or of seven, get a response each, with a pause after three."""
    limit(hub, OFFERS_PER_TURN=3)
    streams = [watching(world, 0, key=bytes([key])) for key in keys]
    assert world.watches.served == streams
    for _ in range(2):
        world.watches.served.clear()
        world.put_together(bytes([key]) for key in sorted(set(keys)))
        assert [len(world.watches.served) for _ in world.watches.publish()] == [3, 6]
        assert world.watches.served == streams


def test_each_piece_of_a_large_response_counts_as_an_offer(world, limit):
    """Each response has three pieces, so every third response exceeds the limit of seven."""
    limit(hub, OFFERS_PER_TURN=7, SHARED_BYTES=100, PIECE_BYTES=100)
    keys = [b"%d" % number for number in range(7)]
    for key in keys:
        watching(world, 0, key=key)
    world.put_together(keys, bytes(250))
    assert [world.watches.events_total for _ in world.watches.publish()] == [3, 6]


def test_watchers_fall_behind_a_few_at_a_time_when_the_feed_overflows(world, limit):
    """If changes leave the store's buffer unpublished, all watchers have to read the history."""
    limit(hub, PLACED_PER_TURN=3)
    limit(change_feed, LIMIT_BYTES=1)
    watching(world, *[0] * 7)
    world.put(b"a", b"a")
    assert [world.watches.slow_watchers for _ in world.watches.publish()] == [3, 6]


@pytest.mark.parametrize("start", [1, 0])
def test_no_piece_is_kept_once_it_is_sent(world, start):
    """Watchers share the bytes of a large event through a cache, which must not leak."""
    stream = watching(world, start)
    world.put((b"a", bytes(shared_pieces.PIECE_BYTES)))
    assert (len(world.responses(stream)), world.watches._pieces._known) == (1, {})


def test_only_a_few_frames_are_kept_for_sharing(world, limit):
    """Watches with the same ID share a response's bytes, until a third ID empties the cache."""
    limit(hub, SHARED_FRAMES=2)
    streams = [watching(world, 0, watch_id=number) for number in (1, 2, 1, 3, 1)]
    world.put(b"a")
    world.settle()
    first, *later = (stream.sink.frames[0] for stream in streams[::2])
    assert [frame is first for frame in later] == [True, False]


# -- Lookups in the index


def test_clients_take_turns_at_the_index(world, limit):
    """Client A has three watches, but client B does not have to wait for all of them."""
    limit(catchup, LOOKED_UP_WATCHERS=1)
    world.put(b"b")
    assert clients_per_step(world, watching(world, 1, 1, 1), watching(world, 1, 1)) == [*"ABABA"]


def test_a_step_of_lookups_ends_beyond_its_bytes(world, limit):
    """A has no event.  The events of B and C reach the limit, and that of D exceeds it."""
    limit(catchup, STEP_BYTES=2 * EVENT_BYTES)
    world.put(b"a")
    assert clients_per_step(
        world, watching(world, 1, key=b"b"), *(watching(world, 1) for _ in range(4))
    ) == [
        "ABCD",
        "E",
    ]


@pytest.mark.parametrize(
    ("start", "few_changes", "cost"),
    [(3, 3, 3), (2, 3, 3 + 3 * catchup.KEYS_PER_CHANGE), (2, 2, 3)],
)
def test_a_step_of_lookups_ends_beyond_its_keys(world, limit, start, few_changes, cost):
    """Each range has three keys, with no changes, a few, or too many for a lookup."""
    limit(catchup, LOOKED_UP_KEYS=2 * cost)
    limit(change_feed, FEW_CHANGES=few_changes)
    world.put_together([b"a1", b"a2", b"a3"])
    world.put(b"z")
    streams = [watching(world, start, range_end=b"b%d" % number) for number in range(5)]
    assert clients_per_step(world, *streams)[0] == "ABC"


def test_a_shared_lookup_counts_its_keys_once(world, limit):
    limit(catchup, LOOKED_UP_KEYS=1)
    world.put(b"a", b"z")
    assert clients_per_step(world, *(watching(world, 3) for _ in range(5))) == ["ABCDE"]


def test_one_step_looks_up_a_watch_for_each_connection_of_a_batch(world):
    keys = [b"%03d" % number for number in range(BATCH_CONNECTIONS)]
    world.put(*keys)
    streams = [watching(world, 1, key=key, range_end=key + b"z") for key in keys]
    world.watches.catch_up()
    assert list(map(event_counts, streams)) == [[1]] * BATCH_CONNECTIONS
    assert not world.watches.behind


@pytest.mark.parametrize("few_keys", [1, 2, 3, 4])
def test_a_range_with_too_many_keys_for_a_lookup_loses_no_event(world, limit, few_keys):
    limit(change_feed, FEW_KEYS=few_keys)
    world.put_together([b"a1", b"a2", b"a3"])
    world.delete(b"a1")
    world.put(b"a3")
    assert world.lines(watching(world, 3, range_end=b"b")) == ["4 #0 -a1@3 +a3=v@4"]


@pytest.mark.parametrize("is_full", [False, True])
def test_lookups_that_have_finished_a_watcher_are_a_step_of_their_own(world, limit, is_full):
    """A has missed too much for a lookup.  Its round begins only after the step that serves B."""
    limit(change_feed, FEW_CHANGES=1)
    world.put(b"a", b"a")
    reader, other = watching(world, 2), watching(world, 3)
    other.sink.limit = 0 if is_full else 1
    assert clients_per_step(world, reader, other) == ["AB", "A"]


def test_a_lookup_that_fills_its_bytes_exactly_is_continued(world, limit):
    for module in (catchup, change_feed):
        limit(module, FEW_BYTES=ROW_BYTES)
    world.put(b"a", b"a")
    assert world.lines(watching(world, 2)) == ["2 #0 +a=v@2", "3 #0 +a=v@3"]


# -- Rounds through the history


def test_a_round_waits_for_some_lookups_and_then_alternates_with_them(limit, without_index):
    """A needs a round, and B four lookups.  The round waits three steps for watchers to join."""
    limit(catchup, LOOKED_UP_WATCHERS=1, LOOKUP_STEPS=3, FIRST_CHANGES=2, CHANGES_PER_STEP=2)
    (world := World()).put(*[b"a"] * 3)
    for _ in range(2):
        reader, others = watching(world, 2), watching(world, *[1] * 4, key=b"b")
        assert clients_per_step(world, reader, others) == [*"ABBABABA"]


@pytest.mark.parametrize(
    ("starts", "first_round"), [((3, 2, 3, 10, 9), "ACE"), ((2, 2, 2, 2, 2), "ABCD")]
)
def test_a_round_has_watchers_that_are_close_together_and_then_makes_way(
    limit, without_index, starts, first_round
):
    """The first step looks up all five.  A's round then leaves some out, which get a later turn.

    In the first case B starts before A, and D too far after it.  In the second the round is full.
    """
    limit(catchup, STEPS_PER_ROUND=3, FIRST_CHANGES=2, CHANGES_PER_STEP=2, WATCHERS_PER_ROUND=4)
    (world := World()).put(*[b"a"] * 10)
    found = clients_per_step(world, *(watching(world, start) for start in starts))
    assert found[:3] == ["ABCDE", first_round, first_round]
    assert set(found[3]) - set(first_round)


@pytest.mark.parametrize(
    ("step_bytes", "watches", "expected"),
    [
        (10_000, 1, [3, 7, 15, 15]),
        (3 * catchup.MATCH_BYTES, 1, [3, 7, 3, 7]),
        (3 * catchup.MATCH_BYTES, 2, [3, 1, 3, 1]),
        (1, 1, [3, 1, 1, 1]),
    ],
)
def test_a_round_reads_more_at_once_until_a_step_has_too_many_matches(
    limit, without_index, step_bytes, watches, expected
):
    """Reads double from 4 changes to 16, and halve after a step that exceeds `step_bytes`.

    Each response has one event less, since a read leaves out its last revision, which might have
    more changes.
    """
    limit(catchup, FIRST_CHANGES=4, CHANGES_PER_STEP=16, STEP_BYTES=step_bytes)
    (world := World()).put(*[b"a"] * 50)
    streams = [watching(world, 2, range_end=b"b" * number) for number in range(watches)]
    world.settle()
    assert event_counts(streams[0])[:4] == expected


@pytest.mark.parametrize("excess", [0, 1])
def test_a_revision_that_exceeds_the_bytes_of_a_read_is_sent_whole(world, without_index, excess):
    """The second of a transaction's three rows ends at the read's limit, or just beyond it."""
    world.put_together([b"a1", b"a2", b"a3"], bytes(catchup.SLICE_BYTES // 2 - 14 + excess))
    assert len(world.store.row_at(b"a1", 2)) == catchup.SLICE_BYTES // 2 + excess
    assert [len(one.events) for one in world.responses(watching(world, 2, range_end=b"b"))] == [3]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_half_a_revision_is_dropped_with_the_watcher_that_needed_it(
    limit, without_index, is_compacted
):
    """A step has read half of revision 2 when its watcher ends.  The next must not get it."""
    limit(catchup, FIRST_CHANGES=1, CHANGES_PER_STEP=1)
    world = World()
    for _ in range(2):
        world.put_together([b"a1", b"a2"])
    early = watching(world, 2, range_end=b"b")
    if is_compacted:
        late = watching(world, 3, range_end=b"b")
        world.watches.catch_up()
        world.compact(3)
    else:
        world.watches.catch_up()
        world.watches.close(early)
        late = watching(world, 3, range_end=b"b")
    assert world.lines(late) == ["3 #0 +a1=v@3 +a2=v@3"]


def test_revisions_that_each_fill_a_read_are_sent_one_by_one_and_do_not_pile_up(world):
    world.put(*[(b"a", bytes(1_200_000))] * 30)
    stream, sent = watching(world, 2), []
    while world.watches.behind:
        world.watches.catch_up()
        sent.append(sum(event_counts(stream)))
    assert sum(sent) == 30
    assert max(sent) <= 3


@pytest.mark.parametrize("starts", [(2, 2), (2, 3)])
def test_sinks_that_fill_up_at_different_events_lose_none(world, limit, without_index, starts):
    """Two watchers share a round, but each has to resume where its own client stopped reading."""
    limit(catchup, RESPONSE_BYTES=40)
    world.put(b"a", *[(b"a", bytes(20))] * 4)
    streams = [watching(world, start) for start in starts]
    streams[0].sink.limit, streams[1].sink.limit = 1, 2
    world.settle()
    for stream, start in zip(streams, starts, strict=True):
        stream.sink.limit = 9
        world.watches.unblock(stream)
        world.settle()
        assert event_counts(stream) == [1] * (7 - start)


# -- The size of responses


@pytest.mark.parametrize(
    ("module", "name", "each"),
    [(hub, "BATCH_BYTES", ROW_BYTES), (catchup, "RESPONSE_BYTES", EVENT_BYTES)],
)
@pytest.mark.parametrize("spare", [-1, 0, 1])
def test_responses_are_as_large_as_their_limit_allows(world, limit, module, name, each, spare):
    """A batch ends when it has reached its limit, and a response before it exceeds its own."""
    limit(module, **{name: 3 * each + spare})
    stream = watching(world, 0)
    world.put(*[b"a"] * 12)
    count = 3 + (max(spare, 0) if module is hub else min(spare, 0))
    assert [one.header.revision for one in world.responses(stream)] == [
        *range(1 + count, 14, count)
    ]


def test_the_events_before_a_watchers_start_do_not_count_towards_its_limit(
    world, limit, without_index
):
    limit(catchup, RESPONSE_BYTES=3 * EVENT_BYTES)
    world.put(*[b"a"] * 4)
    streams = [watching(world, start) for start in (2, 3)]
    world.settle()
    assert list(map(event_counts, streams)) == [[3, 1], [3]]


def test_only_the_last_part_of_a_history_has_the_stores_revision(world, limit):
    """A client may resume from a header's revision, and would then skip the remaining parts."""
    limit(catchup, RESPONSE_BYTES=1)
    world.put(b"a", b"a", b"b")
    assert [one.header.revision for one in world.responses(watching(world, 1))] == [2, 4]


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize(("spare", "expected"), [(0, [1, 1]), (1, [2])])
def test_fragments_begin_at_their_limit_and_only_on_request(limit, is_shared, spare, expected):
    limit(hub, SHARED_BYTES=1 if is_shared else 99)
    response_bytes = 4 + 2 + 2 * EVENT_BYTES  # the header, the ID and two events
    world = World(fragment_bytes=response_bytes + spare)
    streams = [watching(world, 0, watch_id=5, fragment=wish) for wish in (True, False)]
    world.put(b"a", b"a")
    world.settle()
    assert (list(map(event_counts, streams)), world.watches.events_total) == ([expected, [2]], 4)
