"""How much the hub does in one turn, and whose turn is next, with small limits."""

from __future__ import annotations

import pytest

from tests.actors.watch.world import World
from trioetcd.actors.mvcc import change_feed
from trioetcd.actors.watch import catchup, hub, shared_pieces


def watching(world: World, *starts: int, key: bytes = b"a", **fields):
    """A new client with a watch from each of these revisions."""
    stream = world.client()
    for start in starts:
        world.watch(stream, key, start_revision=start, **fields)
    stream.sink.read()
    return stream


@pytest.fixture
def limit(monkeypatch):
    def set_limits(module, **limits: int) -> None:
        for name, value in limits.items():
            monkeypatch.setattr(module, name, value)

    return set_limits


@pytest.fixture
def without_index(limit):
    """All watchers that have missed anything read it in rounds."""
    limit(change_feed, FEW_CHANGES=0)


def steps(world: World, *streams) -> list[str]:
    """For each step of the catch-up, the streams for which it has worked, as letters."""
    found, served = [], world.watches.served
    while world.watches.behind and len(found) < 100:
        served.clear()
        world.watches.catch_up()
        found.append("".join(sorted("ABCDE"[streams.index(one)] for one in set(served))))
    return found


def sizes(stream) -> list[int]:
    return [len(response.events) for response in stream.sink.read()]


@pytest.mark.parametrize("keys", [b"aaaaaaa", b"abcdefg"])
def test_publishing_pauses_after_so_many_offers(world, limit, keys):
    limit(hub, OFFERS_PER_TURN=3)
    streams = [watching(world, 0, key=bytes([key])) for key in keys]
    assert world.watches.served == streams
    for _ in range(2):
        world.watches.served.clear()
        world.put_together(bytes([key]) for key in sorted(set(keys)))
        assert [len(world.watches.served) for _ in world.watches.publish()] == [3, 6]
        assert world.watches.served == streams


def test_each_piece_of_a_large_response_counts_as_an_offer(world, limit):
    limit(hub, OFFERS_PER_TURN=7, SHARED_BYTES=100, PIECE_BYTES=100)
    keys = [b"%d" % number for number in range(7)]
    for key in keys:
        watching(world, 0, key=key)
    world.put_together(keys, bytes(250))
    assert [world.watches.events_total for _ in world.watches.publish()] == [3, 6]


def test_watchers_fall_behind_a_few_at_a_time_when_the_feed_overflows(world, limit):
    limit(hub, PLACED_PER_TURN=3)
    limit(change_feed, LIMIT_BYTES=1)
    watching(world, *[0] * 7)
    world.put(b"a", b"a")
    assert [world.watches.slow_watchers for _ in world.watches.publish()] == [3, 6]


@pytest.mark.parametrize(
    ("module", "name", "each"), [(hub, "BATCH_BYTES", 12), (catchup, "RESPONSE_BYTES", 16)]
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
    limit(catchup, RESPONSE_BYTES=3 * 16)
    world.put(*[b"a"] * 4)
    streams = [watching(world, start) for start in (2, 3)]
    world.settle()
    assert list(map(sizes, streams)) == [[3, 1], [3]]


def test_only_the_last_part_of_a_history_has_the_stores_revision(world, limit):
    limit(catchup, RESPONSE_BYTES=1)
    world.put(b"a", b"a", b"b")
    assert [one.header.revision for one in world.responses(watching(world, 1))] == [2, 4]


def test_clients_take_turns_at_the_index(world, limit):
    limit(catchup, LOOKED_UP_WATCHERS=1)
    world.put(b"b")
    assert steps(world, watching(world, 1, 1, 1), watching(world, 1, 1)) == [*"ABABA"]


def test_a_step_of_lookups_ends_beyond_its_bytes(world, limit):
    limit(catchup, STEP_BYTES=32)
    world.put(b"a")
    assert steps(world, watching(world, 1, key=b"b"), *(watching(world, 1) for _ in range(4))) == [
        "ABCD",
        "E",
    ]


def test_a_round_waits_for_some_lookups_and_then_alternates_with_them(limit, without_index):
    limit(catchup, LOOKED_UP_WATCHERS=1, LOOKUP_STEPS=3, FIRST_CHANGES=2, CHANGES_PER_STEP=2)
    (world := World()).put(*[b"a"] * 3)
    for _ in range(2):
        reader, others = watching(world, 2), watching(world, *[1] * 4, key=b"b")
        assert steps(world, reader, others) == [*"ABBABABA"]


@pytest.mark.parametrize(
    ("starts", "first_round"), [((3, 2, 3, 10, 9), "ACE"), ((2, 2, 2, 2, 2), "ABCD")]
)
def test_a_round_has_watchers_that_are_close_together_and_then_makes_way(
    limit, without_index, starts, first_round
):
    limit(catchup, STEPS_PER_ROUND=3, FIRST_CHANGES=2, CHANGES_PER_STEP=2, WATCHERS_PER_ROUND=4)
    (world := World()).put(*[b"a"] * 10)
    found = steps(world, *(watching(world, start) for start in starts))
    assert found[:3] == ["ABCDE", first_round, first_round]
    assert set(found[3]) - set(first_round)


@pytest.mark.parametrize(
    ("step_bytes", "watches", "expected"),
    [
        (10_000, 1, [3, 7, 15, 15]),
        (3 * 128, 1, [3, 7, 3, 7]),
        (3 * 128, 2, [3, 1, 3, 1]),
        (1, 1, [3, 1, 1, 1]),
    ],
)
def test_a_round_reads_more_at_once_until_a_step_has_too_many_matches(
    limit, without_index, step_bytes, watches, expected
):
    """A read leaves out its last revision, which might have more changes."""
    limit(catchup, FIRST_CHANGES=4, CHANGES_PER_STEP=16, STEP_BYTES=step_bytes)
    (world := World()).put(*[b"a"] * 50)
    streams = [watching(world, 2, range_end=b"b" * number) for number in range(watches)]
    world.settle()
    assert sizes(streams[0])[:4] == expected


@pytest.mark.parametrize("excess", [0, 1])
def test_a_revision_that_exceeds_the_bytes_of_a_read_is_sent_whole(world, without_index, excess):
    world.put_together([b"a1", b"a2", b"a3"], bytes(catchup.SLICE_BYTES // 2 - 14 + excess))
    assert len(world.store.row_at(b"a1", 2)) == catchup.SLICE_BYTES // 2 + excess
    assert [len(one.events) for one in world.responses(watching(world, 2, range_end=b"b"))] == [3]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_half_a_revision_is_dropped_with_the_watcher_that_needed_it(
    limit, without_index, is_compacted
):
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
        sent.append(sum(sizes(stream)))
    assert sum(sent) == 30
    assert max(sent) <= 3


@pytest.mark.parametrize("is_full", [False, True])
def test_lookups_that_have_finished_a_watcher_are_a_step_of_their_own(world, limit, is_full):
    limit(change_feed, FEW_CHANGES=1)
    world.put(b"a", b"a")
    reader, other = watching(world, 2), watching(world, 3)
    other.sink.limit = 0 if is_full else 1
    assert steps(world, reader, other) == ["AB", "A"]


def test_a_lookup_that_fills_its_bytes_exactly_is_continued(world, limit):
    for module in (catchup, change_feed):
        limit(module, FEW_BYTES=12)
    world.put(b"a", b"a")
    assert world.lines(watching(world, 2)) == ["2 #0 +a=v@2", "3 #0 +a=v@3"]


@pytest.mark.parametrize("starts", [(2, 2), (2, 3)])
def test_sinks_that_fill_up_at_different_events_lose_none(world, limit, without_index, starts):
    limit(catchup, RESPONSE_BYTES=40)
    world.put(b"a", *[(b"a", bytes(20))] * 4)
    streams = [watching(world, start) for start in starts]
    streams[0].sink.limit, streams[1].sink.limit = 1, 2
    world.settle()
    for stream, start in zip(streams, starts, strict=True):
        stream.sink.limit = 9
        world.watches.unblock(stream)
        world.settle()
        assert sizes(stream) == [1] * (7 - start)


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize(("spare", "expected"), [(0, [1, 1]), (1, [2])])
def test_fragments_begin_at_their_limit_and_only_on_request(limit, is_shared, spare, expected):
    limit(hub, SHARED_BYTES=1 if is_shared else 99)
    world = World(fragment_bytes=4 + 2 + 2 * 16 + spare)  # the header, the id and the events
    streams = [watching(world, 0, watch_id=5, fragment=wish) for wish in (True, False)]
    world.put(b"a", b"a")
    world.settle()
    assert (list(map(sizes, streams)), world.watches.events_total) == ([expected, [2]], 4)


@pytest.mark.parametrize("start", [1, 0])
def test_no_piece_is_kept_once_it_is_sent(world, start):
    stream = watching(world, start)
    world.put((b"a", bytes(shared_pieces.PIECE_BYTES)))
    assert (len(world.responses(stream)), world.watches._pieces._known) == (1, {})


def test_only_a_few_frames_are_kept_for_sharing(world, limit):
    limit(hub, SHARED_FRAMES=2)
    streams = [watching(world, 0, watch_id=number) for number in (1, 2, 1, 3, 1)]
    world.put(b"a")
    world.settle()
    first, *later = (stream.sink.frames[0] for stream in streams[::2])
    assert [frame is first for frame in later] == [True, False]
