"""Watches that read history.  A response is written as `revision #id flags events`."""

import pytest

from trioetcd.actors.watch.watcher import State

NO_PUT, NO_DELETE = 0, 1


# Starting elsewhere than now


def test_history_is_sent_from_the_requested_revision(world):
    world.put((b"a", b"1"), b"b", (b"a", b"2"), (b"a", b"3"))
    stream = world.client()
    world.watch(stream, b"a", start_revision=4)
    world.settle()
    world.put((b"a", b"4"))
    assert world.lines(stream) == ["5 #0 created", "5 #0 +a=2@4 +a=3@5", "6 #0 +a=4@6"]


def test_history_without_events_sends_nothing_and_the_watch_continues(world):
    world.put(b"a", b"a")
    stream = world.client()
    world.watch(stream, b"b", start_revision=1)
    world.settle()
    world.put(b"b")
    assert world.lines(stream) == ["3 #0 created", "4 #0 +b=v@4"]


def test_a_watch_of_a_future_revision_receives_nothing_before_it(world):
    stream = world.client()
    world.watch(stream, b"a", start_revision=4)
    for _ in range(4):
        world.put(b"a")
        world.settle()
    assert world.lines(stream) == ["1 #0 created", "4 #0 +a=v@4", "5 #0 +a=v@5"]


def test_a_watch_of_the_future_whose_time_comes_in_the_middle_of_a_batch(world):
    stream = world.client()
    world.watch(stream, b"a", start_revision=4)
    world.put(b"a", b"a", b"a", b"a")
    assert world.lines(stream)[1:] == ["5 #0 +a=v@4 +a=v@5"]


def test_the_compacted_revision_itself_can_be_watched_from(world):
    world.put(b"a", b"a", b"a")
    world.compact(3)
    stream = world.client()
    world.watch(stream, b"a", start_revision=3)
    assert world.lines(stream)[1:] == ["4 #0 +a=v@3 +a=v@4"]


def test_compacted_history_ends_a_watch_and_leaves_its_id_taken(world):
    world.put(b"a", b"a", b"a")
    world.compact(3)
    stream = world.client()
    world.watch(stream, b"a", start_revision=2, watch_id=7)
    assert world.lines(stream) == ["4 #7 created", "0 #7 canceled compacted 3"]
    assert world.watches.watchers == 0
    world.watch(stream, b"a", watch_id=7)
    world.watches.cancel(stream, 7)
    world.watches.cancel(stream, 7)
    world.watch(stream, b"a", watch_id=7)
    assert world.lines(stream) == [
        "4 #-1 created canceled mvcc: duplicate watch ID provided on the WatchStream",
        "4 #7 canceled",
        "4 #7 created",
    ]


def test_after_a_compaction_to_0_a_start_below_it_gets_an_empty_response(world):
    world.put(b"a")
    world.compact(0)
    stream = world.client()
    world.watch(stream, b"a", start_revision=-1)
    world.put(b"a")
    assert world.lines(stream) == ["2 #0 created", "0 #0"]


def test_a_compaction_that_overtakes_a_reader_of_history_ends_it(world):
    for _ in range(100):
        world.put(b"a")
    stream = world.client()
    world.watch(stream, b"a", start_revision=2)
    world.watches.catch_up()
    world.compact(90)
    *_, last = world.responses(stream)
    assert last.canceled
    assert last.compact_revision == 90


def test_a_compaction_does_not_concern_watchers_that_are_up_to_date(world):
    stream = world.client()
    world.watch(stream, b"a")
    world.put((b"a", b"1"), (b"a", b"2"))
    world.compact(3)
    assert world.lines(stream)[1:] == ["3 #0 +a=1@2 +a=2@3"]


@pytest.mark.parametrize("start", [-1, -2, -(1 << 63)])
def test_a_negative_start_is_older_than_every_compaction(world, start):
    world.put(b"a", b"a")
    world.compact(2)
    stream = world.client()
    world.watch(stream, b"a", start_revision=start)
    assert world.lines(stream) == ["3 #0 created", "0 #0 canceled compacted 2"]


def test_minus_one_without_any_compaction_starts_now(world):
    world.put(b"a")
    stream = world.client()
    world.watch(stream, b"a", start_revision=-1)
    world.put(b"a")
    assert world.lines(stream) == ["2 #0 created", "3 #0 +a=v@3"]


def test_readers_of_one_history_share_the_reading(world, monkeypatch):
    for number in range(300):
        world.put(b"%d" % (number % 3))
    streams = [world.client() for _ in range(30)]
    for number, stream in enumerate(streams):
        world.watch(stream, b"%d" % (number % 3), start_revision=1 + number)
    reads = []
    events = world.store.events
    monkeypatch.setattr(world.store, "events", lambda *asked: reads.append(asked) or events(*asked))
    for number, stream in enumerate(streams):
        found = [e.kv.mod_revision for r in world.responses(stream) for e in r.events]
        assert found == [
            revision
            for revision in range(max(2, 1 + number), 302)
            if revision % 3 == (2 + number) % 3
        ]
    assert len(reads) < 10


@pytest.mark.slow
def test_a_reader_of_much_history_does_not_block_one_of_little(world, monkeypatch):
    monkeypatch.setattr("trioetcd.actors.watch.catchup.CHANGES_PER_STEP", 64)
    monkeypatch.setattr("trioetcd.actors.watch.catchup.STEPS_PER_ROUND", 2)
    for _ in range(5000):
        world.put(b"a")
    slow, quick = world.client(), world.client()
    world.watch(slow, b"a", start_revision=1)
    world.watch(quick, b"a", start_revision=4990)
    for _ in range(4):
        world.watches.catch_up()
    assert quick.watchers[0].state is State.SYNCED
    assert slow.watchers[0].state is State.BEHIND
    assert sum(len(response.events) for response in world.responses(slow)) == 5000


@pytest.mark.slow
def test_large_values_are_read_few_at_a_time(world, monkeypatch):
    for _ in range(100):
        world.put((b"a", b"x" * 100_000))
    largest = []
    events = world.store.events

    def count(first: int, last: int, limit: int, sub: int):
        found = events(first, last, limit, sub)
        largest.append(sum(len(event.keyvalue) for event in found))
        return found

    monkeypatch.setattr(world.store, "events", count)
    stream = world.client()
    world.watch(stream, b"a", start_revision=1)
    assert sum(len(response.events) for response in world.responses(stream)) == 100
    assert all(size < 2 << 20 for size in largest[4:])


def test_large_previous_values_are_read_few_at_a_time(world, monkeypatch):
    keys = [b"a%03d" % n for n in range(200)]
    world.put(*[(key, bytes(50_000)) for key in keys])
    for key in keys:
        world.delete(key)
    read = [0]
    row_at, events = world.store.row_at, world.store.events

    def count(key: bytes, revision: int):
        read[-1] += 1
        return row_at(key, revision)

    def begin(first: int, last: int, limit: int, sub: int):
        read.append(0)
        return events(first, last, limit, sub)

    monkeypatch.setattr(world.store, "row_at", count)
    monkeypatch.setattr(world.store, "events", begin)
    stream = world.client()
    world.watch(stream, b"a", range_end=b"b", start_revision=202, prev_kv=True)
    told = [event.kv.key for response in world.responses(stream) for event in response.events]
    assert told == keys
    assert max(read) <= 64  # the first step cannot know how large they are


@pytest.mark.parametrize("limit", [1, 1000])  # responses that the client takes at a time
@pytest.mark.parametrize("with_previous", [False, True])
def test_few_large_changes_are_looked_up_few_at_a_time(world, monkeypatch, limit, with_previous):
    world.put(*[(b"a", b"%d" % n + bytes(700_000)) for n in range(10)])
    sizes = []
    events_of = world.store.events_of

    def count(keys: list[bytes], first: int, last: int):
        found = events_of(keys, first, last)
        sizes.append(sum(len(event.keyvalue) for event in found or ()))
        return found

    monkeypatch.setattr(world.store, "events_of", count)
    stream = world.client(limit)
    world.watch(stream, b"a", start_revision=1, prev_kv=with_previous)
    revisions = []
    while responses := world.responses(stream):
        for response in responses:
            revisions += [event.kv.mod_revision for event in response.events]
            assert not response.events or response.header.revision >= revisions[-1]
        world.watches.unblock(stream)
    assert revisions == list(range(2, 12))
    assert max(sizes) < 2 << 20
    assert sum(sizes) < 3 * 10 * 700_000  # what a full sink refuses is read again


# Shared lookups


def test_watchers_that_missed_the_same_events_read_them_once(world, monkeypatch):
    world.put((b"a", b"1"), (b"a", b"2"))
    streams = [world.client() for _ in range(30)]
    for number, stream in enumerate(streams):
        world.watch(stream, b"a", range_end=b"b", start_revision=3, prev_kv=True, watch_id=number)
    reads, row = [], world.store.backend.row
    monkeypatch.setattr(world.store.backend, "row", lambda key: reads.append(key) or row(key))
    for number, stream in enumerate(streams):
        assert world.lines(stream)[1:] == [f"3 #{number} +a=2@3 (was 1@2)"]
    assert len(reads) == 2  # the change, and its previous value


@pytest.mark.parametrize(
    ("difference", "expected"),
    [
        ({"key": b"b"}, ["4 #0 +b=v@4"]),
        ({"range_end": b"c"}, ["4 #0 +a=2@3 +b=v@4"]),
        ({"range_end": b"\0"}, ["4 #0 +a=2@3 +b=v@4"]),
        ({"start_revision": 1}, ["0 #0 canceled compacted 2"]),
        ({"start_revision": 2}, ["4 #0 +a=1@2 +a=2@3"]),
        ({"start_revision": 4}, []),
        ({"prev_kv": True}, ["4 #0 +a=2@3 (was 1@2)"]),
        ({"filters": [NO_PUT]}, []),
    ],
)
def test_a_watcher_that_differs_from_the_others_gets_its_own_events(world, difference, expected):
    world.put((b"a", b"1"), (b"a", b"2"), b"b")
    world.compact(2)
    usual = {"key": b"a", "start_revision": 3}
    before, other, after = world.client(), world.client(), world.client()
    world.watch(before, **usual)
    world.watch(other, **usual | difference)
    world.watch(after, **usual)
    assert world.lines(other)[1:] == expected
    assert world.lines(before)[1:] == world.lines(after)[1:] == ["4 #0 +a=2@3"]


def test_watchers_of_a_shared_lookup_each_continue_where_their_sink_was_full(world, monkeypatch):
    monkeypatch.setattr("trioetcd.actors.watch.catchup.RESPONSE_BYTES", 1)
    world.put(b"a", b"a")
    streams = [world.client(limit) for limit in (1, 2, 3)]
    for stream in streams:
        world.watch(stream, b"a", start_revision=2)
    world.settle()
    assert [len(stream.blocked) for stream in streams] == [1, 1, 0]
    world.put(b"a")
    for stream in streams:
        stream.sink.limit = 9
        world.watches.unblock(stream)
    for stream in streams:
        assert world.lines(stream)[1:] == ["2 #0 +a=v@2", "3 #0 +a=v@3", "4 #0 +a=v@4"]


# Slow receivers


def test_watchers_of_a_full_sink_continue_where_they_were(world):
    slow, quick = world.client(limit=2), world.client()
    for stream in (slow, quick):
        world.watch(stream, b"a")
    for number in range(5):
        world.put((b"a", b"%d" % number))
        world.settle()
    assert slow.sink.was_refused
    assert len(world.lines(quick)) == 6
    assert world.lines(slow) == ["1 #0 created", "2 #0 +a=0@2"]
    assert world.watches.slow_watchers == 1
    assert world.lines(slow) == []
    world.watches.unblock(slow)
    assert world.lines(slow) == ["6 #0 +a=1@3 +a=2@4 +a=3@5 +a=4@6"]
    assert world.watches.slow_watchers == 0
    world.put((b"a", b"5"))
    assert world.lines(slow) == ["7 #0 +a=5@7"]


def test_a_sink_that_fills_up_during_history_continues_where_it_was(world):
    for _ in range(1000):
        world.put(b"a")
    stream = world.client(limit=2)
    world.watch(stream, b"a", start_revision=1)
    found: list[int] = []
    while len(found) < 1000:
        got = [e.kv.mod_revision for r in world.responses(stream) for e in r.events]
        assert got
        found += got
        world.watches.unblock(stream)
    assert found == list(range(2, 1002))


def test_a_blocked_watcher_is_ended_by_a_compaction_when_it_continues(world):
    stream = world.client(limit=1)
    world.watch(stream, b"a")
    world.put(b"a", b"a", b"a")
    world.settle()
    world.compact(4)
    assert world.lines(stream) == ["1 #0 created"]
    world.watches.unblock(stream)
    assert world.lines(stream) == ["0 #0 canceled compacted 4"]


def test_the_notice_of_a_compaction_waits_for_a_full_sink(world):
    world.put(b"a", b"a", b"a")
    world.compact(3)
    stream = world.client(limit=1)
    world.watch(stream, b"a", start_revision=1)
    assert world.lines(stream) == ["4 #0 created"]
    world.watches.unblock(stream)
    assert world.lines(stream) == ["0 #0 canceled compacted 3"]


def test_changes_that_the_feed_dropped_are_read_from_the_store(world, monkeypatch):
    monkeypatch.setattr("trioetcd.actors.mvcc.change_feed.LIMIT_BYTES", 2000)
    first, second = world.client(), world.client()
    world.watch(first, b"a")
    world.watch(second, b"a", start_revision=15)
    for _ in range(30):
        world.put(b"a")
    for stream, start in ((first, 2), (second, 15)):
        found = [e.kv.mod_revision for r in world.responses(stream) for e in r.events]
        assert found == list(range(start, 32))
    world.put(b"a")
    assert world.lines(first) == ["32 #0 +a=v@32"]


def test_a_revision_of_many_changes_is_matched_and_read_a_piece_at_a_time(world, monkeypatch):
    """It is sent in one response, and matched in several steps."""
    monkeypatch.setattr("trioetcd.actors.watch.hub.MATCHED_PER_TURN", 10)
    monkeypatch.setattr("trioetcd.actors.watch.catchup.CHANGES_PER_STEP", 10)
    synced, late = world.client(), world.client()
    world.watch(synced, b"a", range_end=b"b")
    world.put(b"x", b"x")
    world.put_together([b"a%03d" % number for number in range(100)])
    world.put(b"a")
    assert len(list(world.watches.publish())) >= 9
    world.watch(late, b"a", range_end=b"b", start_revision=1)
    steps = 0
    while world.watches.behind:
        world.watches.catch_up()
        steps += 1
    assert steps >= 5
    for stream in (synced, late):
        told = [[event.kv.mod_revision for event in r.events] for r in world.responses(stream)]
        assert [revision for each in told for revision in each] == [4] * 100 + [5]
        assert all(each.count(4) in (0, 100) for each in told)


# Clients take turns


@pytest.mark.slow
@pytest.mark.parametrize("end", [b"", b"l"], ids=["found in the index", "read in a round"])
def test_a_watch_catches_up_before_thousands_of_another_client(world, end):
    for number in range(12):
        world.put_together([b"k%02d%03d" % (number, key) for key in range(100)])
    greedy, modest = world.client(limit=10**9), world.client()
    for _ in range(5000):
        world.watch(greedy, b"k", range_end=b"l", start_revision=2, filters=[NO_PUT])
    world.watch(modest, b"k00000", range_end=end, start_revision=1)
    steps = 0
    while modest.watchers[0].state is not State.SYNCED:
        world.watches.catch_up()
        steps += 1
    assert steps <= (40 if end else 1)
    assert len(world.watches.behind) > 3000
    assert world.responses(modest)[1].events[0].kv.key == b"k00000"


def test_a_full_stream_is_offered_one_response_however_many_watchers_it_has(world):
    for number in range(12):
        world.put_together([b"k%02d%03d" % (number, key) for key in range(100)])
    stream, offers = world.client(limit=0), []
    stream.sink.offer = offers.append
    for _ in range(400):
        world.watch(stream, b"k", range_end=b"l", start_revision=1)
    world.settle()
    assert len(stream.blocked) == 400
    assert len(offers) == 1


def test_previous_values_count_towards_a_step_of_lookups(world):
    world.put(*[(b"a%d" % n, bytes(500_000)) for n in range(4)])
    world.delete(b"a", b"b")
    for _ in range(10):
        since = world.store.revision
        world.watch(world.client(), b"a", range_end=b"b", start_revision=since, prev_kv=True)
    world.watches.catch_up()
    assert world.watches.events_total == 4
    world.settle()
    assert world.watches.events_total == 40
