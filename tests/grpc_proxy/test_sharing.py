"""Responses that a simulated cluster never sends: those of Go's etcd, and of a restored cluster."""

import pytest

from tests.grpc_proxy.simulation import revisions
from tests.grpc_proxy.world import WATCH, World, simulated
from trioetcd.actors.mvcc.revision_jump import BUMP, CLOCK_REVISIONS
from trioetcd.grpc_proxy.watches.batches import RESPONSE_BYTES, Reassembler, merged
from trioetcd.grpc_proxy.watches.sharing import Client, Feed, Sharing
from trioetcd.wire.grpc.framing import PREFIX_BYTES
from trioetcd.wire.pb import etcdserverpb as pb


def response(revision: int, *events: int, size: int = 0, **fields) -> pb.WatchResponse:
    rows = [{"kv": {"key": b"a", "mod_revision": one, "value": bytes(size)}} for one in events]
    return pb.WatchResponse(header={"revision": revision}, events=rows, **fields)


def revisions_in(message: pb.WatchResponse) -> list[int]:
    return [event.kv.mod_revision for event in message.events]


class Recorder(list):
    """A `Sink` that keeps the revisions of its events."""

    compacted = 0

    def accepts(self, size: int) -> bool:
        return True

    def send(self, data: bytes, rest=()) -> None:
        message = pb.WatchResponse.FromString(data[PREFIX_BYTES:])
        self += revisions_in(message)
        self.compacted = self.compacted or message.compact_revision

    def wake(self) -> None:
        pass


class Cluster(list):
    """The feeds, oldest first."""

    follow, drop = list.append, list.remove

    def __init__(self) -> None:
        self.sharing = Sharing(self)

    def open(self, feed: Feed, revision: int) -> None:
        while not feed.is_open:
            self.sharing.request(feed)
            self.sharing.receive(feed, response(revision, created=True))

    def watch(self, revision: int, start: int = 0) -> Recorder:
        sink, request = Recorder(), pb.WatchCreateRequest(key=b"a", start_revision=start)
        watcher = self.sharing.add(Client(sink, ()), request)
        self.open(watcher.shared, revision)
        self.sharing.start(watcher, pb.ResponseHeader(revision=revision), False)
        return sink


@pytest.mark.parametrize("is_ordered", [True, False])
def test_only_ordered_progress_completes_a_catch_up(is_ordered: bool):
    cluster = Cluster()
    cluster.watch(10, start=5)
    shared, catch_up = cluster
    cluster.open(catch_up, 10)
    cluster.sharing.progress([catch_up], pb.ResponseHeader(revision=10), is_ordered)
    assert cluster == ([shared] if is_ordered else [shared, catch_up])


def test_after_a_restore_new_watchers_begin_at_the_lower_revision():
    cluster = Cluster()
    old = cluster.watch(100)
    cluster[0].is_open = False
    new = cluster.watch(10)
    cluster.sharing.receive(cluster[0], response(101, 11, 101))
    assert (old, new) == ([101], [11, 101])


def test_watchers_from_an_abandoned_jump_are_told_to_list_again():
    cluster, forced = Cluster(), CLOCK_REVISIONS[0]
    waiting, behind = cluster.watch(forced + 10), cluster.watch(forced + 10, start=forced + 5)
    shared, catch_up = cluster
    shared.is_open = False
    new, resuming = cluster.watch(BUMP), cluster.watch(BUMP, start=forced + 11)
    cluster.open(catch_up, BUMP)
    cluster.sharing.receive(shared, response(BUMP + 1, BUMP + 1))
    assert [one.compacted for one in (waiting, behind, resuming, new)] == [BUMP, BUMP, BUMP, 0]
    assert (new, cluster) == ([BUMP + 1], [shared])


def test_a_compaction_spares_the_watchers_that_need_nothing_before_it():
    cluster = Cluster()
    early, late = cluster.watch(10), cluster.watch(10, start=20)
    cluster.sharing.receive(cluster[0], response(0, canceled=True, compact_revision=20))
    cluster.open(cluster[0], 25)
    assert cluster.sharing.request(cluster[1]).start_revision == 20
    cluster.sharing.receive(cluster[1], response(25, 20, 25))
    cluster.sharing.receive(cluster[0], response(26, 26))
    assert (early, late, len(cluster)) == ([], [20, 25, 26], 1)


def test_a_long_message_is_split_only_between_revisions():
    slices = [
        response(9, one, size=RESPONSE_BYTES // 2, watch_id=7, fragment=one != 4)
        for one in (2, 2, 3, 3, 4)
    ]
    parts = filter(None, map(Reassembler().add, (one.SerializeToString() for one in slices)))
    assert [(one.watch_id, revisions_in(one)) for one in parts] == [(7, [2, 2]), (7, [3, 3, 4])]


def test_merged_events_do_not_overtake_progress():
    given = [response(2, 2), response(3, 3), response(3, watch_id=-1), response(4, 4)]
    assert [revisions_in(one) for one in merged(given)] == [[2, 3], [], [4]]


@simulated(members=1)
async def test_a_late_progress_response_does_not_cut_a_new_watchs_history(world: World):
    async def like_go(stream):
        """Confirm a watch, then respond to earlier progress requests, then send its history."""
        was_asked = False
        while message := await stream.receive():
            request = pb.WatchRequest.FromString(message)
            was_asked |= request.HasField("progress_request")
            if number := request.create_request.watch_id:
                responses = [response(3, watch_id=number, created=True)]
                if request.create_request.start_revision:
                    responses += [response(3, watch_id=-1)] * was_asked
                    responses.append(response(3, 2, watch_id=number))
                for one in responses:
                    await stream.send(one.SerializeToString())

    world.nodes[0].registry.stream(WATCH, like_go, "bidi_stream")
    stream = await world.caller().open(WATCH)
    for key in (b"a", b"b"):
        request = pb.WatchRequest(create_request={"key": key, "start_revision": 2})
        await stream.send(request.SerializeToString())
        assert await revisions(stream, 2, 1) == [2]
