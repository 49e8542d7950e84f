"""A greedy client next to a modest one: how much of the greedy one's work the other waits for."""

import math
from collections.abc import AsyncIterator
from functools import partial

import pytest
import trio
import trio.lowlevel
import trio.testing

from tests.seams import open_cluster, open_node
from tests.server.api.gateway.gateways import gateway_of
from tests.server.api.pipeline.large_reads import EVERYTHING, KEYS, RANGE, READING, TXN, fill
from tests.server.node.caller import Caller, submit
from trioetcd.actors.mvcc.ranges import RangeCursor
from trioetcd.actors.mvcc.store import Store
from trioetcd.server.api.gateway import handler, responses
from trioetcd.server.api.pipeline import clients as module
from trioetcd.server.api.pipeline.clients import Clients, FairLimiter
from trioetcd.server.api.pipeline.reads import LONG_READS
from trioetcd.server.api.pipeline.write_queues import MEMBER_WINDOW, RECHECK_SECONDS, WRITE_WINDOW
from trioetcd.server.api.services import lease
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.back_pressure import request_limits
from trioetcd.wire.errors import InvalidAuthToken, Stopped, TooManyRequests
from trioetcd.wire.grpc.local.unary import call_unary
from trioetcd.wire.grpc.server.service import Context, UnaryCall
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
async def node() -> AsyncIterator[RunningNode]:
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
    return Clients(lambda _: "")


class Greedy(Caller):
    """Sends many calls in one chunk, and keeps only their errors."""

    def __init__(self, node: RunningNode, peer: Peer | None = None) -> None:
        super().__init__(node, peer=peer)
        self.errors: list[str] = []

    @property
    def client(self) -> module.Client:
        return self.node.parts.clients._known[id(self.peer)]

    def answer(self, call, message):
        self.errors.append("")

    def refuse(self, call, error):
        self.errors.append(str(error))

    async def flood(self, path: str, request, count: int) -> None:
        method, context = self.node.registry.methods[path.encode()], Context(path, {}, self.peer)
        payload = request.SerializeToString()
        calls = [UnaryCall(self, n, method, context, payload, None) for n in range(count)]
        submit(method, calls)


# -- Lists


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
@pytest.mark.parametrize("as_json", [False, True])
async def test_a_list_does_not_wait_for_a_whole_crowd_that_came_before_it(
    node, as_json, autojump_clock
):
    gateway, finished = gateway_of(node.registry), []
    asked = b'{"key": "aw==", "range_end": "bA==", "keys_only": true}'

    async def list_keys(name: str) -> None:
        if as_json:
            response = await gateway.handle(HTTPRequest("POST", "/v3/kv/range", (), asked, Peer()))
            assert response.status == 200
        else:
            assert (await Caller(node).get(b"k", b"l")).count == KEYS
        finished.append(name)

    async with trio.open_nursery() as nursery:
        for _ in range(40):
            nursery.start_soon(list_keys, "crowd")
        for _ in range(5):
            await trio.lowlevel.checkpoint()
        await list_keys("late")
    assert finished.index("late") <= 2 * LONG_READS


@pytest.mark.slow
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


@pytest.mark.slow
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


async def test_lease_lists_of_one_chunk_share_their_work_only_with_the_same_credentials(
    node, monkeypatch, autojump_clock
):
    greedy, checked = Greedy(node), []

    async def require_known(context: Context) -> None:
        checked.append(context.metadata)
        if context.metadata:
            raise InvalidAuthToken

    monkeypatch.setattr(node.parts.permissions, "require_known", require_known)
    path = "/etcdserverpb.Lease/LeaseLeases"
    method, given = node.registry.methods[path.encode()], [{}, {}, {}, {"token": (b"wrong",)}]
    submit(
        method,
        [UnaryCall(greedy, 0, method, Context(path, one, greedy.peer), b"") for one in given],
    )
    await trio.sleep(1)
    assert len(checked) == 2
    assert sorted(greedy.errors) == ["", "", "", InvalidAuthToken.text]


async def test_a_call_that_waits_in_a_task_is_refused_when_the_member_stops(monkeypatch):
    async with open_node(NodeSettings()) as node:
        monkeypatch.setattr(node.parts.leases_router, "leases", trio.sleep_forever)
        greedy = Greedy(node)
        await greedy.flood("/etcdserverpb.Lease/LeaseLeases", pb.LeaseLeasesRequest(), 1)
        await trio.testing.wait_all_tasks_blocked()
    assert greedy.errors == [Stopped.text]


@pytest.mark.slow
async def test_a_pass_of_the_loop_encodes_one_slice_of_json(node, monkeypatch, autojump_clock):
    monkeypatch.setattr(responses, "PIECE_BYTES", 1000)
    encoded, bodies = [], []
    monkeypatch.setattr(
        responses,
        "fields_in_pieces",
        lambda _: (encoded.append(n) or bytes(500) for n in range(20)),
    )
    gateway = gateway_of(node.registry)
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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "asked"),
    [(RANGE, pb.RangeRequest(key=b"a")), (TIME_TO_LIVE, pb.LeaseTimeToLiveRequest(ID=7))],
    ids=["reads", "lease queries"],
)
async def test_calls_that_wait_for_an_election_do_not_get_others_refused(
    path, asked, autojump_clock
):
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        follower = next(node for node in cluster if node is not leader)
        cluster.partition(follower)
        greedy, modest = Greedy(follower), Greedy(follower)
        await greedy.flood(path, asked, 2000)
        await modest.flood(path, asked, 2)
        assert (greedy.errors, modest.errors) == ([], [])
        cluster.heal()
        await trio.sleep(10)
        assert (greedy.errors, modest.errors) == ([""] * 2000, [""] * 2)


@pytest.mark.slow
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
            assert len(slices) <= 20  # one in each pass of the loop, which the three members share


# -- Writes


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "asked", "count", "ahead"),
    [
        (PUT, SMALL, 4000, 750),
        (PUT, LARGE, 12, 4),
        (TXN, WIDE, 50, 7),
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


@pytest.mark.slow
async def test_a_client_has_about_one_window_in_flight(node, autojump_clock):
    greedy = Greedy(node)
    await greedy.flood(TXN, WIDE, 200)
    while len(greedy.errors) < 200:
        assert greedy.client.writing < 2 * WRITE_WINDOW
        await trio.sleep(0.001)
    assert set(greedy.errors) == {""}


@pytest.mark.slow
async def test_a_clients_revoke_overtakes_its_own_writes(node, autojump_clock):
    await Caller(node).put(b"a")
    greedy = Greedy(node)
    await greedy.flood(GRANT, pb.LeaseGrantRequest(ID=7, TTL=60), 1)
    await trio.sleep(0.1)
    await greedy.flood(TXN, WIDE, 100)
    assert len(greedy.errors) < 10  # its connection is read, and so are its renewals
    await greedy.flood(REVOKE, pb.LeaseRevokeRequest(ID=7), 1)
    while node.parts.state.leases.exists(7):
        await trio.lowlevel.checkpoint()
    assert len(greedy.errors) < 20


@pytest.mark.slow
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


def slow_disk(node: RunningNode, monkeypatch, seconds: float) -> None:
    """Let each transaction that writes and lists take so long."""
    flush = node.parts.backend.flush

    async def slow_flush() -> int:
        await trio.sleep(seconds)
        return await flush()

    monkeypatch.setattr(node.parts.backend, "flush", slow_flush)


@pytest.mark.slow
async def test_all_clients_together_have_one_window_in_flight(node, monkeypatch, autojump_clock):
    await Caller(node).put(b"a")
    slow_disk(node, monkeypatch, 0.5)
    crowd = [Greedy(node) for _ in range(40)]
    for greedy in crowd:
        await greedy.flood(TXN, PUT_AND_LIST, 2)
    assert sum(greedy.client.writing for greedy in crowd) < MEMBER_WINDOW + 2 * WRITE_WINDOW
    with trio.fail_after(0.5 * (2 + MEMBER_WINDOW // WRITE_WINDOW)):
        await Caller(node).put(b"a")
    await trio.sleep(21)
    assert all(greedy.errors for greedy in crowd)  # they take turns
    await trio.sleep(21)
    assert [greedy.errors for greedy in crowd] == [["", ""]] * 40


@pytest.mark.slow
async def test_past_the_bound_only_the_longer_queues_are_refused(node, monkeypatch, autojump_clock):
    monkeypatch.setattr(request_limits, "QUEUED_BYTES", 100_000)
    await Caller(node).put(b"a")
    slow_disk(node, monkeypatch, 1)
    greedy, modest = Greedy(node), Greedy(node)
    for one in (greedy, modest):
        await one.flood(TXN, PUT_AND_LIST, 1)
    for one, asked in [(greedy, LARGE), (modest, SMALL)] * 2:
        await one.flood(PUT, asked, 1)
    assert (greedy.errors, greedy.client.refused) == ([str(TooManyRequests())], 1)
    await trio.sleep(3)
    assert (greedy.errors[1:], modest.errors) == ([""] * 2, [""] * 3)
    assert (await Caller(node).get(b"g")).kvs[0].version == 3


@pytest.mark.slow
async def test_a_pass_of_the_loop_decodes_one_large_body(node, monkeypatch, autojump_clock):
    decoded, statuses, read = [], [], handler.read_first
    monkeypatch.setattr(handler, "read_first", lambda body: decoded.append(1) or read(body))
    gateway = gateway_of(node.registry)
    asked = HTTPRequest("POST", "/v3/kv/put", (), b'{"key":"aw==","value":"%s"}' % (b"A" * 200_000))

    async def put() -> None:
        statuses.append((await gateway.handle(asked)).status)

    async with trio.open_nursery() as nursery:
        for _ in range(16):
            nursery.start_soon(put)
        for _ in range(40):
            await trio.lowlevel.checkpoint()
            assert len(decoded) <= 2  # the order of tasks changes between passes
            decoded.clear()
    assert statuses == [200] * 16


@pytest.mark.slow
async def test_a_large_json_request_delays_uploads_until_it_is_answered(
    node, monkeypatch, autojump_clock
):
    monkeypatch.setattr(request_limits, "UPLOADED_BYTES", 100_000)
    await Caller(node).put(b"a")
    slow_disk(node, monkeypatch, 3)
    await Greedy(node).flood(TXN, PUT_AND_LIST, 1)
    asked = HTTPRequest("POST", "/v3/kv/put", (), b'{"key":"aw==","value":"%s"}' % (b"A" * 200_000))
    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(gateway_of(node.registry).handle, asked)
        await trio.sleep(1)
        await node.registry.uploads.wait()
        assert 3 <= trio.current_time() - began < 4


async def test_a_lost_proposal_only_delays_the_next_writes(node, autojump_clock):
    greedy = Greedy(node)
    await greedy.flood(RANGE, pb.RangeRequest(key=b"a"), 1)
    greedy.client.writing += WRITE_WINDOW
    await greedy.flood(PUT, SMALL, 1)
    await trio.sleep(2 * RECHECK_SECONDS)
    assert greedy.errors == ["", ""]
    assert greedy.client.waited == pytest.approx(RECHECK_SECONDS)


@pytest.mark.slow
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


@pytest.mark.slow
async def test_applying_counts_as_time_used(node, monkeypatch, autojump_clock):
    applier, greedy = node.parts.state.applier, Greedy(node)
    apply = applier.apply
    monkeypatch.setattr(applier, "apply", lambda *given: autojump_clock.jump(0.01) or apply(*given))
    await greedy.flood(TXN, WIDE, 2)
    await trio.sleep(1)
    assert greedy.client.used == pytest.approx(0.02)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("addresses", "is_throttled"),
    [(["10.0.0.1:1"], False), (["10.0.0.1:1", "10.0.0.1:2"], False), (["a:1", "b:1"], True)],
    ids=["one connection", "one program", "two programs"],
)
async def test_a_client_is_throttled_only_if_it_waits_for_another_program(
    node, addresses, is_throttled, monkeypatch, autojump_clock
):
    step = RangeCursor.step
    monkeypatch.setattr(RangeCursor, "step", lambda one: autojump_clock.jump(0.05) or step(one))
    greedy = [Greedy(node, Peer(address)) for address in addresses]
    for one in greedy:
        await one.flood(RANGE, SORTED, 30)
        await one.flood(TXN, WIDE, 30)
    await trio.sleep(60)
    assert greedy[0].client.waited > module.THROTTLED_SECONDS
    assert (greedy[0].client.throttled_at > -math.inf) == is_throttled


# -- Who is a client


def test_a_client_is_a_user_or_else_a_connection():
    clients, one, other = new_clients(), Peer(), Peer()
    assert clients.named("", one, 0) is clients.named("", one, 0) is not clients.named("", other, 0)
    by_certificate = clients.named("", Peer(common_name="ann"), 0)
    assert clients.named("ann", one, 0) is clients.named("ann", other, 0) is by_certificate


@pytest.mark.slow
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
        await trio.sleep(1)
        since = trio.current_time() - 0.5
        assert (await Caller(leader, {"token": (token.encode(),)}).get(b"a")).header.revision
        assert [one.user for one in leader.parts.clients.heaviest(9, since)] == ["root"]


def test_idle_clients_are_forgotten_and_busy_ones_kept():
    clients = new_clients()
    busy = clients.named("busy", Peer(), 1)
    busy.writing = 1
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


async def test_slots_from_both_ends_go_to_the_newest_and_the_oldest_client_in_turn(autojump_clock):
    clients, limiter, order = new_clients(), FairLimiter(1, both_ends=True), []

    async def work(name: str) -> None:
        with trio.move_on_after(0.5 if name == "g" else 99):
            async with limiter.slot(clients.named(name, Peer(), 0)):
                order.append(name)
                await trio.sleep(1)

    async with trio.open_nursery() as nursery:
        for name in "abcdefg":
            nursery.start_soon(work, name)
            await trio.testing.wait_all_tasks_blocked()
    assert "".join(order) == "afbecd"
    assert clients.waiting == 0
