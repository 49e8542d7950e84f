"""While the leadership moves as planned, no call fails that a member has begun to read."""

import random
from collections import Counter
from collections.abc import Awaitable, Callable
from itertools import count

import pytest
import trio

from tests.polling import until
from tests.seams import open_cluster, open_node
from tests.server.node.caller import Caller
from tests.server.peer.cluster import three_members
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import Channel, open_channel
from trioetcd.wire.grpc.client.errors import Unavailable
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.pb import etcdserverpb, v3lockpb

KV, LEASE, AUTH = "/etcdserverpb.KV", "/etcdserverpb.Lease", "/etcdserverpb.Auth"
CLUSTER, MAINTENANCE = "/etcdserverpb.Cluster", "/etcdserverpb.Maintenance"
MOVES = 8
PAUSE = 0.01  # between two calls of one client

type Call = Callable[[str, object, type], Awaitable[object]]
"""Path, request and the kind of the answer; an error comes back as its words."""


def increment(key: bytes, seen: int) -> etcdserverpb.TxnRequest:
    """Fails if anybody, or an earlier proposal of the same, was faster."""
    request = etcdserverpb.TxnRequest()
    compare = request.compare.add(key=key, target=etcdserverpb.Compare.VERSION)
    compare.version = seen
    put = request.success.add().request_put
    put.key, put.value = key, b"x"
    return request


def answer_to(request: object) -> type:
    kind = type(request).__name__.replace("Request", "Response")
    return getattr(v3lockpb if kind == "LockResponse" else etcdserverpb, kind)


class Calls:
    """Everything a client may ask, by one client at one member, again and again."""

    def __init__(self, name: int, call: Call) -> None:
        self.name = name
        self._call = call
        self.failed: Counter[str] = Counter()
        self.made = 0
        self.stopped = False

    async def make(self, path: str, request: object, answer: type) -> object:
        said = await self._call(path, request, answer)
        self.made += 1
        if isinstance(said, str):
            self.failed[f"{path.rpartition('/')[2]}: {said}"] += 1
        return said

    async def keys(self) -> None:
        """Counts in a key: a proposal that was made twice would be one too many."""
        key = b"count/%d" % self.name
        for number in count():
            if self.stopped:
                return
            said = await self.make(f"{KV}/Txn", increment(key, number), etcdserverpb.TxnResponse)
            assert isinstance(said, str) or said.succeeded, "somebody else wrote this key"
            if isinstance(said, str):
                return
            found = await self.make(
                f"{KV}/Range", etcdserverpb.RangeRequest(key=key), etcdserverpb.RangeResponse
            )
            assert isinstance(found, str) or found.kvs[0].version == number + 1
            await trio.sleep(PAUSE)

    async def others(self) -> None:
        """What is asked less often."""
        pb = etcdserverpb
        for number in count(1):
            if self.stopped:
                return
            name = f"{self.name}-{number}"
            lease = self.name * 1_000_000 + number
            key = name.encode()
            put = pb.PutRequest(key=key, lease=lease)
            for path, request in (
                (f"{LEASE}/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=60)),
                (f"{KV}/Put", put),
                (f"{LEASE}/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease)),
                ("/v3lockpb.Lock/Lock", v3lockpb.LockRequest(name=key, lease=lease)),
                (f"{KV}/DeleteRange", pb.DeleteRangeRequest(key=key)),
                (f"{LEASE}/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease)),
                (f"{AUTH}/RoleAdd", pb.AuthRoleAddRequest(name=name)),
                (f"{MAINTENANCE}/Alarm", pb.AlarmRequest()),
                (f"{CLUSTER}/MemberList", pb.MemberListRequest(linearizable=True)),
            ):
                await self.make(path, request, answer_to(request))
                await trio.sleep(PAUSE)


@pytest.mark.slow
async def test_no_call_fails_while_the_leadership_moves(autojump_clock):
    async with open_cluster(3) as cluster, trio.open_nursery() as nursery:
        clients = [Calls(name, Caller(node).call) for name in range(2) for node in cluster]
        for number, client in enumerate(clients):
            client.name = number + 1
            nursery.start_soon(client.keys)
            nursery.start_soon(client.others)
        for move in range(MOVES):
            await trio.sleep(0.3)
            leader = await cluster.wait_leader()
            heirs = [node for node in cluster if node is not leader]
            await leader.parts.raft.transfer_leadership(heirs[move % 2].member_id)
        await trio.sleep(0.3)
        for client in clients:
            client.stopped = True
    assert sum((client.failed for client in clients), Counter()) == {}
    assert sum(client.made for client in clients) > 500


@pytest.mark.slow
async def test_members_are_added_and_removed_while_the_leadership_moves(autojump_clock):
    async with open_cluster(3, settings=NodeSettings(strict_reconfig_check=False)) as cluster:
        changes: list[object] = []

        async def change(node: RunningNode) -> None:
            caller = Caller(node)
            for number in range(10):
                url = f"http://{node.member_id}-{number}:2380"
                add = etcdserverpb.MemberAddRequest(peerURLs=[url], isLearner=True)
                added = await caller.call(
                    f"{CLUSTER}/MemberAdd", add, etcdserverpb.MemberAddResponse
                )
                changes.append(added)
                if not isinstance(added, str):
                    remove = etcdserverpb.MemberRemoveRequest(ID=added.member.ID)
                    answer = etcdserverpb.MemberRemoveResponse
                    changes.append(await caller.call(f"{CLUSTER}/MemberRemove", remove, answer))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(change, cluster[0])
            for move in range(MOVES):
                leader = await cluster.wait_leader()
                heirs = [node for node in cluster if node is not leader]
                await leader.parts.raft.transfer_leadership(heirs[move % 2].member_id)
                await trio.sleep(0.01)
        assert [one for one in changes if isinstance(one, str)] == []
        assert len(changes) == 20


@pytest.mark.slow
async def test_a_request_at_a_follower_waits_for_a_leader(autojump_clock):
    """A chunk of calls is one question or one proposal: here each call is a chunk."""
    calls = 3000
    async with three_members() as cluster, trio.open_nursery() as nursery:
        leader = await cluster.leader()
        left = next(one for one in cluster.running if one is not leader)
        others = [one for one in cluster.running if one is not left]
        for one in others:
            await one.kill()
        await trio.sleep(3)
        assert left.node.parts.raft.status.leader == 0
        answers: Counter[str] = Counter()

        async def ask(number: int) -> None:
            for answer in (await left.caller.put(b"%d" % number), await left.caller.get(b"a")):
                answers[answer if isinstance(answer, str) else "OK"] += 1

        for number in range(calls):
            nursery.start_soon(ask, number)
            nursery.start_soon(left.caller.get, b"a")
        await trio.sleep(1)
        assert not answers
        for one in others:
            one.begin()
        await until(lambda: answers.total() >= 2 * calls, 10, interval=0.1)
        assert answers == {"OK": 2 * calls}


class Member:
    """Ends as `serve` does after a signal."""

    def __init__(self, name: str, names: list[str], network: MemoryNetwork) -> None:
        urls = {one: (f"http://{one}:2380",) for one in names}
        self.url = f"http://{name}:2379"
        self.node: RunningNode | None = None
        self._settings = NodeSettings(
            name=name, peer_urls=urls[name], client_urls=(self.url,), initial_cluster=urls
        )
        self._network = network.host(name)
        self._leave = trio.Event()
        self.ended = trio.Event()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with open_node(
            self._settings,
            listen=[self.url],
            network=self._network,
            password_worker=InlineExecutor(),
        ) as self.node:
            task_status.started()
            await self._leave.wait()
        self.ended.set()

    async def stop(self) -> None:
        self._leave.set()
        await self.ended.wait()


def over(channel: Channel) -> Call:
    """Calls as plain gRPC; those that no member has read are made again."""

    async def call(path: str, request, answer) -> object:
        while True:
            try:
                return answer.FromString(
                    await channel.unary(path, request.SerializeToString(), timeout=10.0)
                )
            except EtcdError as error:
                if not (isinstance(error, Unavailable) and not error.maybe_sent):
                    return str(error)
            await trio.sleep(0.1)

    return call


@pytest.mark.slow
async def test_no_call_fails_that_a_leader_has_read_when_it_stops(autojump_clock):
    network = MemoryNetwork("cluster")
    names = ["a", "b", "c", "d", "e"]
    members = [Member(name, names, network) for name in names]
    async with trio.open_nursery() as nursery:
        async with trio.open_nursery() as starting:
            for member in members:
                starting.start_soon(nursery.start, member.run)
        clients: list[Calls] = []

        async def ask(number: int, member: Member) -> None:
            address = parse_url(member.url)
            async with open_channel(
                network.host("client"), address, random.Random(number)
            ) as channel:
                clients.append(Calls(number, over(channel)))
                async with trio.open_nursery() as asking:
                    asking.start_soon(clients[-1].keys)
                    asking.start_soon(clients[-1].others)
                    await member.ended.wait()
                    asking.cancel_scope.cancel()

        for number, member in enumerate(members, 1):
            nursery.start_soon(ask, number, member)
        running = list(members)
        for _ in range(2):
            await trio.sleep(0.5)
            [leader] = [one for one in running if one.node.parts.raft.status.is_leader]
            running.remove(leader)
            began = trio.current_time()
            await leader.stop()
            assert trio.current_time() - began < 6
        await trio.sleep(0.5)
        for client in clients:
            client.stopped = True
        await trio.sleep(0.5)
        nursery.cancel_scope.cancel()
    assert sum((client.failed for client in clients), Counter()) == {}
    assert sum(client.made for client in clients) > 500
