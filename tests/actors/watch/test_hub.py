"""The rules of Watch, one by one.  A response is written as `revision #id flags events`."""

from itertools import permutations

import pytest

from tests.actors.watch.world import Client, World, new_store
from trioetcd.actors.mvcc.revision_jump import CLOCK_REVISIONS
from trioetcd.actors.watch import hub
from trioetcd.actors.watch.watcher import State

NO_PUT, NO_DELETE = 0, 1


# Ids and creation


def test_ids_start_at_zero_and_skip_those_in_use(world):
    stream = world.client()
    for watch_id in (0, 0, 5, 2, 0, -7, 0):
        world.watch(stream, b"k", watch_id=watch_id)
    assert world.lines(stream) == [f"1 #{n} created" for n in (0, 1, 5, 2, 3, -7, 4)]


def test_an_id_in_use_is_refused_and_the_watch_that_has_it_continues(world):
    stream = world.client()
    world.watch(stream, b"a", watch_id=5)
    world.watch(stream, b"b", watch_id=5)
    world.put(b"a", b"b")
    assert world.lines(stream) == [
        "1 #5 created",
        "1 #-1 created canceled mvcc: duplicate watch ID provided on the WatchStream",
        "2 #5 +a=v@2",
    ]


def test_the_id_minus_one_is_valid(world):
    stream = world.client()
    world.watch(stream, b"a", watch_id=-1)
    world.put(b"a")
    world.watches.cancel(stream, -1)
    assert world.lines(stream) == ["1 #-1 created", "2 #-1 canceled"]


def test_streams_do_not_share_ids(world):
    first, second = world.client(), world.client()
    world.watch(first, b"a", watch_id=5)
    world.watch(second, b"a", watch_id=5)
    assert world.lines(second) == ["1 #5 created"]


@pytest.mark.parametrize("end", [b"a", b"b", b"\0\0"])
def test_an_empty_range_is_refused(world, end):
    stream = world.client()
    world.watch(stream, b"b", range_end=end)
    assert world.lines(stream) == ["1 #-1 created canceled mvcc: watcher range is empty"]


def test_an_empty_key_means_nul_and_with_an_open_end_every_key(world):
    stream = world.client()
    world.watch(stream)
    world.watch(stream, range_end=b"\0")
    world.put(b"\0", b"z")
    assert sorted(world.lines(stream)) == [
        "1 #0 created",
        "1 #1 created",
        "2 #0 +\0=v@2",
        "3 #1 +\0=v@2 +z=v@3",
    ]


def test_an_open_end_includes_every_key_from_its_start(world):
    stream = world.client()
    world.watch(stream, b"b", range_end=b"\0")
    world.put(b"a", b"b", b"c")
    assert world.lines(stream)[1:] == ["4 #0 +b=v@3 +c=v@4"]


@pytest.mark.parametrize("limit", [1, 10])
def test_a_watch_from_an_abandoned_jump_is_told_to_list_again(world, limit):
    world.put(b"a")
    stream = world.client(limit)
    world.watch(stream, b"a", start_revision=CLOCK_REVISIONS[0])
    lines = world.lines(stream)
    world.watches.unblock(stream)
    world.put(b"a")
    assert lines == ["2 #0 created", "0 #0 canceled compacted 2"][:limit]
    assert world.lines(stream) == ([] if limit > 1 else ["0 #0 canceled compacted 3"])
    assert world.watches.watchers == 0
    assert not world.store.change_feed.is_active
    world.watches.cancel(stream, 0)
    assert world.lines(stream) == ["3 #0 canceled"]


def test_too_many_watches_are_refused(world, monkeypatch):
    monkeypatch.setattr(hub, "WATCHERS_PER_STREAM", 2)
    stream = world.client()
    for _ in range(3):
        world.watch(stream, b"a")
    assert world.lines(stream)[-1] == "1 #-1 created canceled etcdserver: too many requests"


# Cancelling


def test_a_cancelled_watch_ends_and_an_unknown_one_gets_no_answer(world):
    stream = world.client()
    world.watch(stream, b"a")
    world.watch(stream, b"a")
    world.watches.cancel(stream, 0)
    world.watches.cancel(stream, 99)
    world.put(b"a")
    assert world.lines(stream)[2:] == ["1 #0 canceled", "2 #1 +a=v@2"]


def test_the_id_of_a_cancelled_watch_may_be_used_again(world):
    stream = world.client()
    world.watch(stream, b"a", watch_id=5)
    world.watches.cancel(stream, 5)
    world.watch(stream, b"b", watch_id=5)
    world.put(b"a", b"b")
    assert world.lines(stream)[2:] == ["1 #5 created", "3 #5 +b=v@3"]


def test_watches_can_be_cancelled_in_every_state(world):
    world.put(b"a", b"a", b"a")
    stream = world.client(limit=1)
    world.watch(stream, b"a")  # synced
    world.watch(stream, b"a", start_revision=9)  # future
    world.watch(stream, b"a", start_revision=2)  # behind, then blocked
    behind = stream.watchers[2]
    assert behind.state is State.BEHIND
    for _ in world.watches.publish():
        pass
    world.watches.catch_up()
    assert behind.state is State.BLOCKED
    for watch_id in (0, 1, 2):
        world.watches.cancel(stream, watch_id)
    assert world.watches.watchers == 0
    assert not stream.blocked
    assert not world.store.change_feed.is_active
    world.put(b"a")
    assert len(world.responses(stream)) == 6


def test_a_watch_is_cancelled_in_the_middle_of_its_history(world):
    for _ in range(200):
        world.put(b"a")
    stream = world.client()
    world.watch(stream, b"a", start_revision=1)
    world.watches.catch_up()
    world.watches.cancel(stream, 0)
    assert not world.watches.behind
    events = [event for response in world.responses(stream) for event in response.events]
    assert 0 < len(events) < 200


def test_a_closed_stream_leaves_nothing_behind(world):
    stream = world.client()
    world.watch(stream, b"a", progress_notify=True)
    world.watch(stream, b"a", start_revision=9)
    world.watches.close(stream)
    world.watches.close(stream)
    assert world.watches.streams == {}
    assert world.watches.watchers == 0
    assert world.ticks.next_time == float("inf")
    assert not world.store.change_feed.is_active


# Events


def test_a_watch_begins_after_the_revision_it_was_created_at(world):
    stream = world.client()
    world.put(b"a")
    world.watch(stream, b"a")
    world.put(b"a")
    assert world.lines(stream) == ["2 #0 created", "3 #0 +a=v@3"]


def test_a_watch_created_while_others_lag_sees_nothing_from_before(world):
    first, second = world.client(), world.client()
    world.watch(first, b"a")
    world.put(b"a", b"a")
    world.watch(second, b"a")
    world.put(b"a")
    assert world.lines(first)[1:] == ["4 #0 +a=v@2 +a=v@3 +a=v@4"]
    assert world.lines(second) == ["3 #0 created", "4 #0 +a=v@4"]


def test_a_deletion_carries_key_and_revision_alone(world):
    stream = world.client()
    world.put(b"a")
    world.watch(stream, b"a")
    world.delete(b"a")
    [_, response] = world.responses(stream)
    kv = response.events[0].kv
    assert (kv.key, kv.mod_revision) == (b"a", 3)
    assert (kv.create_revision, kv.version, kv.value) == (0, 0, b"")


def test_all_events_of_a_revision_come_in_one_response_in_order(world):
    stream = world.client()
    world.watch(stream, b"m", range_end=b"n")
    world.put_together([b"m3", b"m1", b"x", b"m2"])
    assert world.lines(stream)[1:] == ["2 #0 +m3=v@2 +m1=v@2 +m2=v@2"]


def test_the_header_says_the_revision_of_the_last_event(world):
    stream = world.client()
    world.watch(stream, b"a")
    world.put(b"a", b"b")
    assert world.lines(stream)[1:] == ["2 #0 +a=v@2"]


def test_filters_leave_events_out_and_send_nothing_when_nothing_is_left(world):
    stream = world.client()
    for filters in ([NO_PUT], [NO_DELETE], [NO_PUT, NO_DELETE], [7]):
        world.watch(stream, b"a", filters=filters)
    world.put(b"a")
    world.settle()
    world.delete(b"a")
    assert sorted(world.lines(stream)[4:]) == [
        "2 #1 +a=v@2",
        "2 #3 +a=v@2",
        "3 #0 -a@3",
        "3 #3 -a@3",
    ]


def test_the_previous_value_comes_with_all_but_creations(world):
    stream = world.client()
    world.watch(stream, b"a", prev_kv=True)
    world.watch(stream, b"a")
    world.put((b"a", b"1"), (b"a", b"2"))
    world.delete(b"a")
    world.put((b"a", b"3"))
    assert world.lines(stream)[2:] == [
        "5 #0 +a=1@2 +a=2@3 (was 1@2) -a@4 (was 2@3) +a=3@5",
        "5 #1 +a=1@2 +a=2@3 -a@4 +a=3@5",
    ]


def test_a_key_deleted_and_put_again_in_one_transaction_is_a_creation(world):
    """etcd lets one transaction delete a range and put one of its keys."""
    stream = world.client()
    world.put((b"a", b"1"))
    world.watch(stream, b"a", prev_kv=True)
    world.store.delete(b"a")
    world.store.put(b"a", b"2", 0)
    world.store.end_revision()

    assert world.lines(stream) == ["2 #0 created", "3 #0 -a@3 (was 1@2) +a=2@3"]


def test_a_previous_value_that_was_compacted_is_left_out(world):
    world.put((b"a", b"1"), (b"a", b"2"), (b"a", b"3"))
    world.compact(4)
    stream = world.client()
    world.watch(stream, b"a", prev_kv=True, start_revision=4)
    assert world.lines(stream)[1:] == ["4 #0 +a=3@4"]


def test_equal_watchers_on_many_streams_share_the_same_bytes(world):
    streams = [world.client() for _ in range(10)]
    for stream in streams:
        world.watch(stream, b"a", range_end=b"b")
    world.put(b"a")
    world.settle()
    assert len({id(stream.sink.frames[-1]) for stream in streams}) == 1


def test_large_changes_are_cut_into_several_responses_between_revisions(world, monkeypatch):
    monkeypatch.setattr(hub, "BATCH_BYTES", 1000)
    stream = world.client()
    world.watch(stream, b"a", range_end=b"b")
    for _ in range(5):
        world.put_together([b"a1", b"a2", b"a3"], b"x" * 300)
    revisions = [[e.kv.mod_revision for e in r.events] for r in world.responses(stream)[1:]]
    assert revisions == [[2, 2, 2, 3, 3, 3], [4, 4, 4, 5, 5, 5], [6, 6, 6]] or revisions == [
        [n] * 3 for n in range(2, 7)
    ]


def test_a_pause_in_publishing_loses_and_repeats_nothing(world, monkeypatch):
    monkeypatch.setattr(hub, "OFFERS_PER_TURN", 3)
    streams = [world.client() for _ in range(10)]
    for number, stream in enumerate(streams):
        world.watch(stream, b"%d" % (number % 5))
    world.put(*[b"%d" % (number % 5) for number in range(10)])
    pauses = 0
    for _ in world.watches.publish():
        pauses += 1
        world.put(b"%d" % (pauses % 5))
    assert pauses >= 2
    count = 0
    for number, stream in enumerate(streams):
        keys = [(e.kv.key, e.kv.mod_revision) for r in world.responses(stream) for e in r.events]
        assert {key for key, _ in keys} == {b"%d" % (number % 5)}
        assert sorted(set(keys)) == keys
        count += len(keys)
    assert count == 2 * (world.store.revision - 1)


# Fragments


def test_a_large_response_is_split_for_those_that_ask_and_whole_for_others():
    world = World(fragment_bytes=1000)
    stream = world.client()
    world.watch(stream, b"a", range_end=b"b", fragment=True)
    world.watch(stream, b"a", range_end=b"b")
    world.put_together([b"a%d" % n for n in range(10)], b"x" * 250)
    responses = world.responses(stream)[2:]
    parts = [r for r in responses if r.watch_id == 0]
    [whole] = [r for r in responses if r.watch_id == 1]
    assert [p.fragment for p in parts] == [True] * (len(parts) - 1) + [False]
    assert [len(p.events) for p in parts] == [3, 3, 3, 1]
    assert [e for p in parts for e in p.events] == list(whole.events)
    assert all(p.ByteSize() < 1000 for p in parts)
    assert {p.header.revision for p in parts} == {2}


def test_an_event_larger_than_a_fragment_has_its_own_response():
    world = World(fragment_bytes=1000)
    stream = world.client()
    world.watch(stream, b"a", range_end=b"b", fragment=True)
    world.put_together([b"a1", b"a2"], b"x" * 2000)
    world.put_together([b"a3"], b"x" * 2000)
    flags = [(r.fragment, len(r.events)) for r in world.responses(stream)[1:]]
    assert flags == [(True, 1), (True, 1), (False, 1)]


def test_fragments_of_one_response_stay_together():
    world = World(fragment_bytes=1000)
    stream = world.client(limit=2)
    world.watch(stream, b"a", range_end=b"b", fragment=True)
    world.put_together([b"a%d" % n for n in range(10)], b"x" * 250)
    assert [r.fragment for r in world.responses(stream)] == [False, True, True, True, False]


# The store is replaced


def test_watchers_continue_when_a_snapshot_replaces_the_store(world):
    stream = world.client()
    world.watch(stream, b"a")
    world.watch(stream, b"a", start_revision=6)
    world.watch(stream, b"a", start_revision=9)
    world.put(b"a", b"a")
    world.settle()
    newer = World()
    newer.put(b"a", b"a", b"a", b"a", b"a", b"a")
    world.store = newer.store
    world.watches.restore(newer.store)
    assert world.lines(stream)[3:] == [
        "3 #0 +a=v@2 +a=v@3",
        "7 #0 +a=v@4 +a=v@5 +a=v@6 +a=v@7",
        "7 #1 +a=v@6 +a=v@7",
    ]
    world.put(b"a", b"a")
    assert sorted(world.lines(stream)) == [
        "9 #0 +a=v@8 +a=v@9",
        "9 #1 +a=v@8 +a=v@9",
        "9 #2 +a=v@9",
    ]


@pytest.mark.parametrize("order", sorted(set(permutations(["put", "look", "put", "notice"]))))
def test_a_snapshot_in_the_same_store_is_sent_once_in_any_order(world, order):
    """The store is refilled in place, and the hub receives the notice some time later."""
    stream = world.client()
    world.watch(stream, b"a")
    world.put(b"a")
    assert world.lines(stream)[1:] == ["2 #0 +a=v@2"]
    newer = World()
    newer.put(b"a", b"a", b"a", b"a")
    world.put(b"a")  # not published when the snapshot comes
    world.store.backend = newer.store.backend
    world.store.restore()
    for step in order:
        match step:
            case "put":
                world.put(b"a")
            case "look":
                for _ in world.watches.publish():
                    pass
            case "notice":
                world.watches.restore(world.store)
    told = [event for line in world.lines(stream) for event in line.split()[2:]]
    assert told == [f"+a=v@{revision}" for revision in range(3, 8)]


def test_the_feed_keeps_nothing_without_watchers():
    world = World()
    world.put(b"a")
    assert world.store.change_feed.events == []
    stream = world.client()
    world.watch(stream, b"a")
    world.put(b"a")
    assert len(world.store.change_feed.events) == 1
    assert isinstance(stream.sink, Client)
    assert new_store().revision == 1


@pytest.mark.slow
@pytest.mark.parametrize("changes", [10, 100])  # looked up by key, or read with all others
@pytest.mark.parametrize("limit", [1, 1000])  # responses that the client takes at a time
def test_large_events_of_several_revisions_come_in_several_responses(world, changes, limit):
    """gRPC clients refuse messages above 4 MiB, and would then request the same one again."""
    world.put(*[(b"a", b"%d" % n + bytes(700_000)) for n in range(changes)])
    stream = world.client(limit)
    world.watch(stream, b"a", start_revision=1)
    revisions = []
    while responses := world.responses(stream):
        for response in responses:
            assert response.ByteSize() < 2 << 20
            assert (
                not response.events
                or response.header.revision >= response.events[-1].kv.mod_revision
            )
            revisions += [event.kv.mod_revision for event in response.events]
        world.watches.unblock(stream)
    assert revisions == list(range(2, changes + 2))


def test_large_previous_values_count(world):
    stream = world.client()
    world.put(*[(b"a%d" % n, bytes(700_000)) for n in range(10)])
    world.watch(stream, b"a", range_end=b"b", prev_kv=True)
    for n in range(10):
        world.delete(b"a%d" % n)
    responses = world.responses(stream)[1:]
    assert max(response.ByteSize() for response in responses) < 2 << 20
    assert [event.kv.key for response in responses for event in response.events] == [
        b"a%d" % n for n in range(10)
    ]
