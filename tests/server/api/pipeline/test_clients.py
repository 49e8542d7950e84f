"""A greedy client next to a modest one: how much of the greedy one's work the other waits for."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial

import pytest
import trio
import trio.lowlevel
import trio.testing

from tests.server.api.pipeline.test_reads import EVERYTHING, KEYS, RANGE, READING, TXN, fill
from tests.server.node.caller import Caller
from trioetcd.actors.mvcc.ranges import RangeCursor
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.gateway import responses
from trioetcd.server.api.gateway.handler import Gateway
from trioetcd.server.api.pipeline import clients as module
from trioetcd.server.api.pipeline import dispatcher, primary_lessor, reads, write_queues
from trioetcd.server.api.pipeline.clients import Clients, FairLimiter
from trioetcd.server.api.pipeline.local_calls import call_unary
from trioetcd.server.api.pipeline.permissions import NotYetApplied
from trioetcd.server.api.pipeline.write_queues import LONE_WINDOW, WRITE_WINDOW
from trioetcd.server.api.services import lease
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.node import Node, open_node
from trioetcd.testing.nodes import open_cluster
from trioetcd.wire.errors import TooManyRequests
from trioetcd.wire.grpc.server.service import Context, UnaryCall, finish
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb as pb

PUT = "/etcdserverpb.KV/Put"
GRANT, REVOKE = "/etcdserverpb.Lease/LeaseGrant", "/etcdserverpb.Lease/LeaseRevoke"
TIME_TO_LIVE = "/etcdserverpb.Lease/LeaseTimeToLive"
KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"
SORTED = pb.RangeRequest(key=b"k", range_end=b"l", limit=1, sort_order=2, sort_target=3)
WIDE = pb.TxnRequest(
    success=[pb.RequestOp(request_put=pb.PutRequest(key=b"w%d" % n)) for n in range(128)]
)
SMALL = pb.PutRequest(key=b"g", value=b"v")
LARGE = pb.PutRequest(key=b"g", value=bytes(1 << 20))
PUT_AND_LIST = pb.TxnRequest(success=[WIDE.success[0], pb.RequestOp(request_range=SORTED)])
NESTED = pb.TxnRequest(success=[pb.RequestOp(request_txn=PUT_AND_LIST)])
COMPARING = pb.TxnRequest(
    compare=[pb.Compare(key=b"k", range_end=b"l", result=1, version=0)], success=WIDE.success[:1]
)


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    async with open_node(NodeSettings()) as node:
        await fill(node)
        yield node


@pytest.fixture
def slices(monkeypatch) -> list[None]:
    """Has an item for each slice of a list."""
    done, step = [], RangeCursor.step
    monkeypatch.setattr(RangeCursor, "step", lambda cursor: done.append(None) or step(cursor))
    return done


def new_clients() -> Clients:
    return Clients(lambda _: "", RaftStatus(1))


class Greedy(Caller):
    """Sends many calls in one chunk, and keeps only their errors."""

    def __init__(self, node: Node, peer: Peer | None = None) -> None:
        super().__init__(node, peer=peer)
        self.errors: list[str] = []

    @property
    def client(self) -> module.Client:
        return self.node.parts.clients._known[id(self.peer)]

    def answer(self, call, message):
        self.errors.append("")

    def refuse(self, call, status, text):
        self.errors.append(text)

    async def flood(self, path: str, request, count: int) -> None:
        method, context = self.node.registry.methods[path.encode()], Context(path, {}, self.peer)
        payload = request.SerializeToString()
        calls = [UnaryCall(self, n, method, context, payload, None) for n in range(count)]
        await finish(method.batch.submit(calls))


# -- Lists


@pytest.mark.parametrize(("path", "asked"), [(RANGE, SORTED), (RANGE, EVERYTHING), (TXN, READING)])
async def test_a_pass_of_the_loop_reads_one_slice_however_many_lists_wait(
    node, slices, path, asked, autojump_clock
):
    greedy = [Greedy(node) for _ in range(8)]
    for one in greedy:
        await one.flood(path, asked, 4)
    slices.clear()
    passes = 0
    while sum(len(one.errors) for one in greedy) < 32:
        await trio.lowlevel.checkpoint()
        passes += 1
        assert len(slices) <= passes + 1
    assert {error for one in greedy for error in one.errors} == {""}


async def test_a_modest_client_waits_for_few_slices_of_256_lists(node, slices, autojump_clock):
    modest = Caller(node)
    await modest.get(b"k", b"l")
    own = len(slices)
    await Greedy(node).flood(RANGE, SORTED, 256)
    slices.clear()
    await modest.put(b"a")
    assert len(slices) <= 2
    slices.clear()
    assert (await modest.get(b"k", b"l")).count == KEYS
    assert len(slices) <= 2 * own + 4


async def test_short_lists_of_one_chunk_take_turns_once_their_time_is_spent(
    node, monkeypatch, autojump_clock
):
    cursor = Store.cursor
    monkeypatch.setattr(
        Store, "cursor", lambda *given: autojump_clock.jump(0.001) or cursor(*given)
    )
    greedy = Greedy(node)
    await greedy.flood(RANGE, pb.RangeRequest(key=b"k", range_end=b"k00100"), 50)
    assert 1 <= len(greedy.errors) <= 25
    await trio.sleep(1)
    assert greedy.errors == [""] * 50


async def test_only_the_client_with_a_full_queue_is_refused(node, monkeypatch, autojump_clock):
    monkeypatch.setattr(reads, "OPEN_LISTS", 20)
    greedy = Greedy(node)
    await greedy.flood(RANGE, SORTED, 25)
    assert greedy.errors == [TooManyRequests.text] * 5
    assert (await Caller(node).get(b"k", b"l")).count == KEYS
    assert node.parts.clients.refused == 5


async def test_a_client_with_many_lists_is_paused_before_it_is_refused(node, monkeypatch):
    monkeypatch.setattr(reads, "MANY_LISTS", 4)
    monkeypatch.setattr(dispatcher, "MANY_LISTS", 4)
    monkeypatch.setattr(module, "MAX_PAUSE", 99)
    greedy = Greedy(node)
    await greedy.flood(RANGE, SORTED, 4)
    assert not greedy.errors
    await greedy.flood(RANGE, SORTED, 6)
    assert greedy.client.lists <= 4
    assert set(greedy.errors) == {""}


async def test_a_long_batch_of_short_calls_takes_turns(node, autojump_clock):
    await Caller(node).put(b"a")
    greedy, served = Greedy(node), 0
    async with trio.open_nursery() as nursery:
        nursery.start_soon(greedy.flood, RANGE, pb.RangeRequest(key=b"a"), 2000)
        while served < 2000:
            await trio.lowlevel.checkpoint()
            assert len(greedy.errors) - served <= dispatcher.SLICE_CALLS
            served = len(greedy.errors)
    assert greedy.client.calls == 2000


async def test_lists_of_many_leases_take_turns(node, monkeypatch, autojump_clock):
    monkeypatch.setattr(lease, "SLICE_LEASES", 10)
    await Greedy(node).flood(GRANT, pb.LeaseGrantRequest(TTL=600), 95)
    await trio.sleep(0.1)
    encoded, encode, lists = [], lease.encode_signed, []
    monkeypatch.setattr(lease, "encode_signed", lambda one: encoded.append(one) or encode(one))
    path = "/etcdserverpb.Lease/LeaseLeases"
    method, context = node.registry.methods[path.encode()], Context(path, {}, Peer())

    async def list_leases() -> None:
        lists.append(pb.LeaseLeasesResponse.FromString(await call_unary(method, context, b"")))

    async with trio.open_nursery() as nursery:
        for _ in range(8):
            nursery.start_soon(list_leases)
        while len(lists) < 8:
            await trio.lowlevel.checkpoint()
            assert len(encoded) <= 20
            encoded.clear()
    assert [len({one.ID for one in listed.leases}) for listed in lists] == [95] * 8


async def test_a_pass_of_the_loop_encodes_one_slice_of_json(node, monkeypatch, autojump_clock):
    monkeypatch.setattr(responses, "PIECE_BYTES", 1000)
    encoded, bodies = [], []
    monkeypatch.setattr(
        responses,
        "fields_in_pieces",
        lambda _: (encoded.append(n) or bytes(500) for n in range(20)),
    )
    gateway = Gateway(node.registry, clients=node.parts.clients)
    asked = b'{"key": "aw==", "range_end": "bA==", "limit": 200}'

    async def list_as_json() -> None:
        bodies.append((await gateway.handle(HTTPRequest("POST", "/v3/kv/range", (), asked))).body)

    async with trio.open_nursery() as nursery:
        for _ in range(16):
            nursery.start_soon(list_as_json)
        while len(bodies) < 16:
            await trio.lowlevel.checkpoint()
            assert len(encoded) <= 4
            encoded.clear()
    assert bodies == [bytes(10_000)] * 16


async def test_calls_that_wait_for_their_token_do_not_get_others_refused(
    node, monkeypatch, autojump_clock
):
    def early(call, batch) -> None:
        raise NotYetApplied(1 << 40)

    monkeypatch.setitem(node.parts.dispatcher._handlers, RANGE, early)
    monkeypatch.setattr(module, "RESERVE_CALLS", 3)
    greedy, modest = Greedy(node), Greedy(node)
    await greedy.flood(RANGE, SORTED, dispatcher.MAX_DEFERRED + 3 + 5)
    await modest.flood(RANGE, SORTED, 2)
    assert (greedy.errors, modest.errors) == ([TooManyRequests.text] * 5, [])


@pytest.mark.parametrize(
    ("path", "asked"),
    [(RANGE, pb.RangeRequest(key=b"a")), (TIME_TO_LIVE, pb.LeaseTimeToLiveRequest(ID=7))],
    ids=["reads", "lease queries"],
)
async def test_calls_that_wait_for_an_election_do_not_get_others_refused(
    path, asked, monkeypatch, autojump_clock
):
    monkeypatch.setattr(dispatcher, "WAITING_READS", 10)
    monkeypatch.setattr(primary_lessor, "OPEN_QUERIES", 10)
    monkeypatch.setattr(module, "RESERVE_CALLS", 3)
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        follower = next(node for node in cluster if node is not leader)
        cluster.partition(follower)
        greedy, modest = Greedy(follower), Greedy(follower)
        for _ in range(10 + 3 + 5):
            await greedy.flood(path, asked, 1)
        await modest.flood(path, asked, 2)
        assert (greedy.errors, modest.errors) == ([TooManyRequests.text] * 5, [])
        cluster.heal()
        await trio.sleep(10)
        assert (greedy.errors[5:], modest.errors) == ([""] * 13, [""] * 2)
        assert greedy.client.refused == 5
        assert greedy.client.is_idle


@pytest.mark.parametrize("place", [0, 1], ids=["leader", "follower"])
async def test_a_call_through_other_members_waits_for_few_slices(
    place, monkeypatch, autojump_clock
):
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        node = sorted(cluster, key=lambda node: node is not leader)[place]
        await fill(node)
        modest, slices, step = Caller(node), [], RangeCursor.step
        await modest.call(GRANT, pb.LeaseGrantRequest(ID=7, TTL=60), pb.LeaseGrantResponse)

        def slow_step(cursor: RangeCursor) -> bool:
            slices.append(autojump_clock.jump(0.004))
            return step(cursor)

        monkeypatch.setattr(RangeCursor, "step", slow_step)
        await Greedy(node).flood(RANGE, SORTED, 64)
        while len(slices) < 2:
            await trio.lowlevel.checkpoint()
        for call in (
            partial(modest.get, b"a"),
            partial(modest.put, b"a"),
            partial(modest.stream, KEEP_ALIVE, pb.LeaseKeepAliveRequest(ID=7)),
        ):
            slices.clear()
            await call()
            assert len(slices) <= 2


# -- Writes


@pytest.mark.parametrize(
    ("path", "asked", "count", "ahead"),
    [
        (PUT, SMALL, 4000, 1500),
        (PUT, LARGE, 12, 4),
        (TXN, WIDE, 50, 12),
        (TXN, PUT_AND_LIST, 12, 3),
        (TXN, NESTED, 12, 3),
        (TXN, COMPARING, 12, 3),
    ],
    ids=["small puts", "large values", "wide", "with a list", "nested", "comparing a range"],
)
async def test_a_put_overtakes_a_flood_of_writes(node, path, asked, count, ahead, autojump_clock):
    greedy, modest = Greedy(node), Caller(node)
    before = (await modest.put(b"a")).header.revision
    async with trio.open_nursery() as nursery:
        nursery.start_soon(greedy.flood, path, asked, count)
        await trio.lowlevel.checkpoint()
        await trio.lowlevel.checkpoint()
        assert (await modest.put(b"a")).header.revision - before <= ahead
    await trio.sleep(1)
    assert greedy.errors == [""] * count
    assert node.parts.clients.named("", greedy.peer, 0).is_idle


async def test_the_writes_of_a_lone_client_are_one_proposal(node, monkeypatch, autojump_clock):
    await trio.sleep(module.ACTIVE_SECONDS)
    pending, costs = node.parts.dispatcher.pending, []
    add = pending.add
    monkeypatch.setattr(pending, "add", lambda *given: costs.append(given[3]) or add(*given))
    await Greedy(node).flood(PUT, pb.PutRequest(key=b"g", value=b"v"), 2000)
    [cost] = costs
    assert cost > WRITE_WINDOW


async def test_a_lone_client_leaves_most_of_rafts_capacity_to_others(node, autojump_clock):
    await trio.sleep(module.ACTIVE_SECONDS)
    greedy = Greedy(node)
    await greedy.flood(TXN, WIDE, 200)
    while len(greedy.errors) < 200:
        assert greedy.client.writing < 2 * LONE_WINDOW
        await trio.sleep(0.001)
    assert set(greedy.errors) == {""}


async def test_a_clients_revoke_overtakes_its_own_writes(node, autojump_clock):
    await Caller(node).put(b"a")
    greedy = Greedy(node)
    await greedy.flood(GRANT, pb.LeaseGrantRequest(ID=7, TTL=60), 1)
    await trio.sleep(0.1)
    await greedy.flood(TXN, WIDE, 100)
    assert len(greedy.errors) < 10  # its connection is read, and so are its renewals
    await greedy.flood(REVOKE, pb.LeaseRevokeRequest(ID=7), 1)
    while node.parts.leases.exists(7):
        await trio.lowlevel.checkpoint()
    assert len(greedy.errors) < 20


async def test_a_full_queue_of_writes_pauses_and_then_refuses_only_its_client(
    node, monkeypatch, autojump_clock
):
    monkeypatch.setattr(write_queues, "SLOW_BYTES", 4 << 20)
    monkeypatch.setattr(write_queues, "FULL_BYTES", 16 << 20)
    modest, greedy = Caller(node), Greedy(node)
    await modest.put(b"a")
    await greedy.flood(PUT, LARGE, 8)
    assert greedy.client.queued <= 4 << 20
    await trio.sleep(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(greedy.flood, PUT, LARGE, 11)
        nursery.start_soon(modest.put, b"a")
    await trio.sleep(1)
    assert sorted(greedy.errors) == [""] * 16 + [TooManyRequests.text] * 3
    assert greedy.client.refused == 3
    assert greedy.client.is_idle


async def test_queued_writes_time_out_without_a_quorum(autojump_clock):
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        for node in [node for node in cluster if node is not leader]:
            await cluster.stop(node)
        greedy = Greedy(leader)
        await greedy.flood(TXN, WIDE, 100)
        await trio.sleep(2 * leader.parts.settings.request_timeout + 1)
        assert len(greedy.errors) == 100
        assert "" not in greedy.errors
        assert greedy.client.is_idle


@pytest.mark.parametrize(("flooded", "other"), [(0, 1), (1, 0), (1, 2)])
@pytest.mark.parametrize("call", ["put", "get"])
async def test_only_calls_at_another_member_slow_a_flood(flooded, other, call, autojump_clock):
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        nodes = sorted(cluster, key=lambda node: node is not leader)
        greedy = Greedy(nodes[flooded])
        await trio.sleep(4 * module.ACTIVE_SECONDS)
        for _ in range(2):
            await Caller(nodes[flooded], peer=greedy.peer).get(b"a")
            await trio.sleep(0.5)
            await greedy.flood(PUT, SMALL, 1200)
            assert greedy.client.writing > 2 * WRITE_WINDOW
            await trio.sleep(0.5)
        await getattr(Caller(nodes[other]), call)(b"a")
        await trio.sleep(0.5)
        await greedy.flood(PUT, SMALL, 1200)
        assert greedy.client.writing < 2 * WRITE_WINDOW
        await trio.sleep(0.5)
        assert greedy.errors == [""] * 3600


@pytest.mark.parametrize(
    ("members", "since_other_call", "pauses"), [(1, 0, False), (3, 0, True), (3, 1, False)]
)
async def test_small_writes_pause_only_in_a_cluster_next_to_frequent_calls(
    members, since_other_call, pauses, monkeypatch, autojump_clock
):
    paused = []

    async def pause(client, seconds) -> None:
        paused.append(seconds)

    monkeypatch.setattr(module.Client, "pause", pause)
    async with open_cluster(members) as cluster:
        leader = await cluster.wait_leader()
        await Caller(leader).put(b"a")
        await trio.sleep(since_other_call)
        greedy = Greedy(leader)
        await greedy.flood(PUT, SMALL, 400)
        await trio.sleep(1)
        assert (greedy.errors, bool(paused)) == ([""] * 400, pauses)


async def test_a_lost_proposal_only_pauses_the_next_writes(node, autojump_clock):
    await Caller(node).put(b"a")
    greedy = Greedy(node)
    await greedy.flood(RANGE, pb.RangeRequest(key=b"a"), 1)
    greedy.client.proposes(WRITE_WINDOW)
    await greedy.flood(PUT, SMALL, 1)
    await trio.sleep(2 * module.MAX_PAUSE)
    assert greedy.errors == ["", ""]
    assert greedy.client.waited == pytest.approx(module.MAX_PAUSE)


async def test_writes_that_take_long_to_apply_are_proposed_one_at_a_time(
    node, monkeypatch, autojump_clock
):
    backend, greedy, flush = node.parts.backend, Greedy(node), node.parts.backend.flush

    async def slow_flush() -> int:
        await trio.sleep(1)
        assert node.parts.raft.status.unapplied == 1
        return await flush()

    await Caller(node).put(b"a")
    monkeypatch.setattr(backend, "flush", slow_flush)
    await greedy.flood(TXN, PUT_AND_LIST, 4)
    await trio.sleep(4.9)
    assert greedy.errors == [""] * 4


async def test_applying_counts_as_time_used(node, monkeypatch, autojump_clock):
    applier, greedy = node.parts.applier, Greedy(node)
    apply = applier.apply
    monkeypatch.setattr(applier, "apply", lambda *given: autojump_clock.jump(0.01) or apply(*given))
    await greedy.flood(TXN, WIDE, 2)
    await trio.sleep(1)
    assert greedy.client.used == pytest.approx(0.02)


# -- Who is a client


def test_a_client_is_a_user_or_else_a_connection():
    clients, one, other = new_clients(), Peer(), Peer()
    assert clients.named("", one, 0) is clients.named("", one, 0) is not clients.named("", other, 0)
    by_certificate = clients.named("", Peer(common_name="ann"), 0)
    assert clients.named("ann", one, 0) is clients.named("ann", other, 0) is by_certificate


async def test_a_user_whose_reads_wait_for_a_read_index_is_one_client(autojump_clock):
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        async with leader.client() as admin:
            await admin.auth.add_user("root", "secret")
            await admin.auth.grant_role("root", "root")
            await admin.auth.enable()
        login = pb.AuthenticateRequest(name="root", password="secret")
        path = "/etcdserverpb.Auth/Authenticate"
        token = (await Caller(leader).call(path, login, pb.AuthenticateResponse)).token
        await trio.sleep(2 * module.ACTIVE_SECONDS)
        assert (await Caller(leader, {"token": (token.encode(),)}).get(b"a")).header.revision
        assert not leader.parts.clients.is_contended(trio.current_time())


def test_idle_clients_are_forgotten_and_busy_ones_kept():
    clients = new_clients()
    busy = clients.named("busy", Peer(), 1)
    busy.lists = 1
    for _ in range(2 * module.MAX_CLIENTS):
        clients.named("", Peer(), 1)
    assert len(clients.heaviest(1 << 20, 0)) <= module.MAX_CLIENTS
    assert clients.named("busy", Peer(), 1) is busy


async def test_slots_alternate_between_clients_and_survive_cancellation(autojump_clock):
    clients, limiter, order = new_clients(), FairLimiter(1), []

    async def work(name: str, patience: float) -> None:
        with trio.move_on_after(patience):
            async with limiter.slot(clients.named(name, Peer(), 0)):
                order.append(name)
                await trio.sleep(1)

    async with trio.open_nursery() as nursery:
        for name, patience in (*[("a", 99)] * 4, ("c", 0.5), *[("b", 99)] * 2):
            nursery.start_soon(work, name, patience)
            await trio.testing.wait_all_tasks_blocked()
    assert "".join(order) == "ababaa"
    assert clients.waiting == 0
