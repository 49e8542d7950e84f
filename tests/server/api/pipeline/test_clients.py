"""A greedy client next to a modest one: how much of the greedy one's work the other waits for."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
import trio
import trio.testing

from tests.server.api.pipeline.test_reads import EVERYTHING, KEYS, RANGE, READING, TXN, fill
from tests.server.node.caller import Caller
from trioetcd.actors.mvcc.ranges import RangeCursor
from trioetcd.actors.mvcc.store import Store
from trioetcd.server.api.pipeline import clients as module
from trioetcd.server.api.pipeline import reads
from trioetcd.server.api.pipeline.clients import WRITE_WINDOW, Clients, FairLimiter
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.node import Node, open_node
from trioetcd.testing.nodes import open_cluster
from trioetcd.wire.errors import TooManyRequests
from trioetcd.wire.grpc.server.service import Context, UnaryCall, finish
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb as pb

PUT = "/etcdserverpb.KV/Put"
SORTED = pb.RangeRequest(key=b"k", range_end=b"l", limit=1, sort_order=2, sort_target=3)
WIDE = pb.TxnRequest(
    success=[pb.RequestOp(request_put=pb.PutRequest(key=b"w%d" % n)) for n in range(128)]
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


class Greedy(Caller):
    """Sends many calls in one chunk, and keeps only their errors."""

    def __init__(self, node: Node, peer: Peer | None = None) -> None:
        super().__init__(node, peer=peer)
        self.errors: list[str] = []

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


# -- Writes


@pytest.mark.parametrize(
    ("path", "asked", "count", "ahead"),
    [
        (PUT, pb.PutRequest(key=b"g", value=b"v"), 4000, 1500),
        (PUT, pb.PutRequest(key=b"g", value=bytes(1 << 20)), 12, 4),
        (TXN, WIDE, 50, 12),
    ],
    ids=["small puts", "large values", "wide transactions"],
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
    monkeypatch.setattr(pending, "add", lambda *given: costs.append(given[-1]) or add(*given))
    await Greedy(node).flood(PUT, pb.PutRequest(key=b"g", value=b"v"), 2000)
    [cost] = costs
    assert cost > WRITE_WINDOW


@pytest.mark.parametrize("floods_leader", [True, False])
async def test_only_writes_at_another_member_slow_a_flood(floods_leader, autojump_clock):
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        follower = next(node for node in cluster if node is not leader)
        flooded, other = (leader, follower) if floods_leader else (follower, leader)
        greedy, put = Greedy(flooded), pb.PutRequest(key=b"g", value=b"v")
        client = flooded.parts.clients.named("", greedy.peer, 0)
        await trio.sleep(4 * module.ACTIVE_SECONDS)
        for _ in range(2):
            await greedy.flood(PUT, put, 1200)
            assert client.writing > 2 * WRITE_WINDOW
            await trio.sleep(0.5)
        await Caller(other).put(b"a")
        await trio.sleep(0.5)
        await greedy.flood(PUT, put, 1200)
        assert client.writing < 2 * WRITE_WINDOW
        await trio.sleep(0.5)
        assert greedy.errors == [""] * 3600


async def test_a_lost_proposal_only_pauses_the_next_writes(autojump_clock):
    client = Clients(lambda _: "").own
    client.writing = WRITE_WINDOW
    await client.wait_for_write_window()
    assert client.waited == pytest.approx(module.MAX_PAUSE)


# -- Who is a client


def test_a_client_is_a_user_or_else_a_connection():
    clients, one, other = Clients(lambda _: ""), Peer(), Peer()
    assert clients.named("", one, 0) is clients.named("", one, 0) is not clients.named("", other, 0)
    by_certificate = clients.named("", Peer(common_name="ann"), 0)
    assert clients.named("ann", one, 0) is clients.named("ann", other, 0) is by_certificate


def test_idle_clients_are_forgotten_and_busy_ones_kept():
    clients = Clients(lambda _: "")
    busy = clients.named("busy", Peer(), 1)
    busy.lists = 1
    for _ in range(2 * module.MAX_CLIENTS):
        clients.named("", Peer(), 1)
    assert len(clients.heaviest(1 << 20, 0)) <= module.MAX_CLIENTS
    assert clients.named("busy", Peer(), 1) is busy


async def test_slots_alternate_between_clients_and_survive_cancellation(autojump_clock):
    clients, limiter, order = Clients(lambda _: ""), FairLimiter(1), []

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
