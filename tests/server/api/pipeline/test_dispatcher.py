"""The connections of a port's batch share their work, and none of them loses anything by that."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.seams import open_cluster, open_node
from tests.server.api.authentic import enable, with_certificate
from tests.server.node.caller import Caller, Nobody
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.actors.mvcc.ranges import Reading
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.actor import INBOX_CALLS, ReadIndex
from trioetcd.actors.raft.reads import ReadIndexes
from trioetcd.server.api.pipeline.dispatcher import SHARED_READ_SECONDS
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.service import Context, UnaryCall
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import v3electionpb, v3lockpb

LEASE = 7
GET = "/etcdserverpb.KV/Range", pb.RangeRequest(key=b"a/1")
LIST = "/etcdserverpb.KV/Range", pb.RangeRequest(key=b"a/", range_end=b"a0")
PUT = "/etcdserverpb.KV/Put", pb.PutRequest(key=b"b")
RENEW = "/etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=LEASE)
TIME_LEFT = "/etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=LEASE)
LEASES = "/etcdserverpb.Lease/LeaseLeases", pb.LeaseLeasesRequest()
LEADER = "/v3electionpb.Election/Leader", v3electionpb.LeaderRequest(name=b"a")
LOCK = "/v3lockpb.Lock/Lock", v3lockpb.LockRequest(name=b"lock", lease=LEASE)
UNLOCK = "/v3lockpb.Lock/Unlock", v3lockpb.UnlockRequest(key=b"a/1")


class Connection(Nobody):
    """Submits chunks, and leaves `flush` to the test."""

    def __init__(self, node: RunningNode, peer: Peer | None = None) -> None:
        self.node = node
        self.peer = peer or Peer()
        self.backlog = Backlog()
        self.results: list[bytes | EtcdError] = []

    def submit(self, *requests, next_step=None) -> list[UnaryCall]:
        calls = []
        for path, request in requests:
            method, context = (
                self.node.registry.methods[path.encode()],
                Context(path, {}, self.peer),
            )
            calls.append(UnaryCall(self, 0, method, context, request.SerializeToString()))
            calls[-1].next_step = next_step
        self.node.parts.dispatcher.submit(calls)
        return calls

    def answer(self, call: UnaryCall, message: bytes) -> None:
        self.results.append(message)

    def answer_in_pieces(self, call: UnaryCall, pieces) -> None:
        self.results.append(b"".join(pieces))

    def refuse(self, call: UnaryCall, error: EtcdError) -> None:
        self.results.append(error)

    @property
    def is_served(self) -> bool:
        return [type(result) for result in self.results] == [bytes]


async def fill(node: RunningNode) -> None:
    grant = pb.LeaseGrantRequest(ID=LEASE, TTL=60)
    await Caller(node).call("/etcdserverpb.Lease/LeaseGrant", grant, pb.LeaseGrantResponse)
    await Caller(node).put(b"a/1")
    await wait_all_tasks_blocked()


def one_batch(node: RunningNode, request, count: int) -> list[Connection]:
    connections = [Connection(node) for _ in range(count)]
    for connection in connections:
        connection.submit(request)
    node.parts.dispatcher.flush()
    return connections


class Leader:
    """A leader whose requests for a read index the test confirms, in place of a quorum."""

    def __init__(self, node: RunningNode) -> None:
        self.node = node
        self.requests = []

    def confirm_oldest(self) -> None:
        self.requests.pop(0).answer(self.node.parts.rows.applied_index)


@asynccontextmanager
async def open_leader(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Leader]:
    async with open_cluster(2) as cluster:
        leader = Leader(await cluster.wait_leader())
        await fill(leader.node)
        with monkeypatch.context() as patch:
            patch.setattr(
                ReadIndexes, "ask", lambda _, readers, now: leader.requests.extend(readers)
            )
            yield leader


@pytest.mark.slow
async def test_a_batch_shares_one_confirmation_which_serves_no_later_call(
    monkeypatch, autojump_clock
):
    async with open_leader(monkeypatch) as leader:
        for request in GET, LIST, RENEW, TIME_LEFT, LEADER:
            first = one_batch(leader.node, request, 20)
            assert len(leader.requests) == 1  # without a pass of the event loop
            second = one_batch(leader.node, request, 20)
            await wait_all_tasks_blocked()
            assert len(leader.requests) == 2
            for served, waiting in (first, second), (second, []):
                assert not any(connection.results for connection in served)
                leader.confirm_oldest()
                await wait_all_tasks_blocked()
                assert all(connection.is_served for connection in served)
                assert not any(connection.results for connection in waiting)


@pytest.mark.slow
async def test_a_batch_is_answered_before_its_first_connection_writes(autojump_clock):
    events = []

    class Writing(Connection):
        def answer(self, call: UnaryCall, message: bytes) -> None:
            events.append("answer")

        def uncork(self) -> None:
            events.append("write")

    async with open_cluster(2) as cluster:
        node = await cluster.wait_leader()
        await fill(node)
        for request in GET, PUT:
            first, second = Writing(node), Writing(node)
            for connection in first, second:
                connection.submit(request, request)
            node.parts.dispatcher.flush()
            await trio.sleep(0.1)
            assert events == 4 * ["answer"] + 2 * ["write"]
            events.clear()


@pytest.mark.slow
async def test_a_confirmation_serves_no_call_that_waits_for_its_flush(monkeypatch, autojump_clock):
    async with open_leader(monkeypatch) as leader:
        for request in GET, RENEW:
            [early], late = one_batch(leader.node, request, 1), Connection(leader.node)
            late.submit(request)
            leader.confirm_oldest()
            leader.node.parts.dispatcher.flush()
            await wait_all_tasks_blocked()
            assert (early.is_served, late.results) == (True, [])
            leader.confirm_oldest()
            await wait_all_tasks_blocked()
            assert late.is_served


@pytest.mark.slow
async def test_each_connection_is_charged_for_its_own_reads(monkeypatch, autojump_clock):
    async with open_leader(monkeypatch) as leader:
        connections = one_batch(leader.node, LIST, 3)
        leader.confirm_oldest()
        for one in connections:
            client = leader.node.parts.reads.clients.named("", one.peer, trio.current_time())
            assert (client.calls, client.bytes) == (1, LIST[1].ByteSize() + len(one.results[0]))


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["read index", "task"])
async def test_a_resumed_call_needs_no_further_input_to_go_on(wait, monkeypatch, autojump_clock):
    async with open_leader(monkeypatch) as leader:
        dispatcher, received = leader.node.parts.dispatcher, []

        def gather(call, batch):
            batch.gather(received.extend, call)

        def begin(call, batch):
            if wait == "read index":
                dispatcher.read(gather, False, call, batch)
            else:
                call.next_step = gather
                dispatcher.later([call], trio.lowlevel.checkpoint)

        calls = Connection(leader.node).submit(GET, next_step=begin)
        dispatcher.flush()
        if wait == "read index":
            leader.confirm_oldest()
        await wait_all_tasks_blocked()
        assert received == calls


@pytest.mark.parametrize("request_", [GET, RENEW, TIME_LEFT, LEADER], ids=lambda one: one[0])
async def test_a_lone_call_is_answered_without_a_pass_of_the_event_loop(request_, autojump_clock):
    async with open_node() as node:
        await fill(node)
        assert one_batch(node, request_, 1)[0].is_served


async def test_the_writes_of_a_connection_keep_their_order(autojump_clock):
    async with open_node() as node:
        await fill(node)
        other, own = Connection(node), Connection(node)
        other.submit((UNLOCK[0], v3lockpb.UnlockRequest(key=b"absent")))
        own.submit(PUT, LOCK, UNLOCK)
        own.submit((PUT[0], pb.PutRequest(key=b"c")))
        node.parts.dispatcher.flush()
        await wait_all_tasks_blocked()
        found = await Caller(node).get(b"\0", b"\0")
        # The deletion of a/1 has the revision 5.
        assert {kv.key: kv.mod_revision for kv in found.kvs} == {b"b": 3, b"lock/7": 4, b"c": 6}


async def test_writes_keep_their_order_while_the_inbox_of_raft_is_full(autojump_clock):
    async with open_node() as node:
        await fill(node)
        for _ in range(INBOX_CALLS):
            assert node.parts.raft.inbox.try_send(ReadIndex())
        connection = Connection(node)
        for number in range(20):
            connection.submit((PUT[0], pb.PutRequest(key=b"b", value=b"%d" % number)))
            node.parts.dispatcher.flush()
        await wait_all_tasks_blocked()
        revisions = [pb.PutResponse.FromString(one).header.revision for one in connection.results]
        assert revisions == list(range(3, 23))
        values = [(await Caller(node).get(b"b", revision=at)).kvs[0].value for at in revisions]
        assert values == [b"%d" % number for number in range(20)]


async def test_a_lock_is_not_taken_for_a_call_that_has_closed_before_the_flush(autojump_clock):
    async with open_node() as node:
        await fill(node)
        Connection(node).submit(LOCK)[0].close()
        node.parts.dispatcher.flush()
        await wait_all_tasks_blocked()
        assert not (await Caller(node).get(b"lock/7")).kvs


def slow_down_ranges(monkeypatch, clock, seconds: float) -> None:
    cursor = Store.cursor

    def slow_cursor(store, plan, reading, *more):
        if reading is not Reading.IN_STEPS:
            clock.jump(seconds)
        return cursor(store, plan, reading, *more)

    monkeypatch.setattr(Store, "cursor", slow_cursor)


@pytest.mark.slow
@pytest.mark.parametrize(("share", "in_one_step"), [(0, 20), (0.3, 4)])
async def test_reads_that_share_a_read_index_share_the_time_of_a_step(
    share, in_one_step, monkeypatch, autojump_clock
):
    async with open_leader(monkeypatch) as leader:
        slow_down_ranges(monkeypatch, autojump_clock, share * SHARED_READ_SECONDS)
        for _ in range(2):  # the next step has its own time
            connections = one_batch(leader.node, LIST, 20)
            leader.confirm_oldest()
            assert sum(connection.is_served for connection in connections) == in_one_step
            await wait_all_tasks_blocked()
            assert all(connection.is_served for connection in connections)


@pytest.mark.parametrize(("share", "in_one_step"), [(0, 20), (0.3, 4)])
async def test_relayed_reads_share_the_time_of_a_step(
    share, in_one_step, monkeypatch, autojump_clock
):
    async with open_node() as node:
        await fill(node)
        slow_down_ranges(monkeypatch, autojump_clock, share * SHARED_READ_SECONDS)
        for _ in range(2):
            connections = one_batch(node, LEADER, 20)
            assert sum(connection.is_served for connection in connections) == in_one_step
            await wait_all_tasks_blocked()
            assert all(connection.is_served for connection in connections)


async def test_a_list_of_leases_is_not_shared_with_another_connection(autojump_clock):
    settings = NodeSettings(bcrypt_cost=4, client_cert_auth=True)
    async with open_node(settings, password_worker=InlineExecutor()) as node:
        await enable(Caller(node))
        root, stranger = Connection(node, with_certificate(node, "root").peer), Connection(node)
        root.submit(LEASES)
        stranger.submit(LEASES)
        node.parts.dispatcher.flush()
        await wait_all_tasks_blocked()
        assert root.is_served
        assert [str(error) for error in stranger.results] == ["etcdserver: user name is empty"]
