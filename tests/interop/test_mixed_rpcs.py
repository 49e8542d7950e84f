"""Every client RPC, at every member of a mixed cluster: it is answered, and no process exits.

Each cluster has two members of one etcd release and one of trioetcd.  The tables run with each
kind as leader, without and with authentication.
"""

import random
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import count, product

import pytest
from google.protobuf import message_factory
from google.protobuf.message import Message

from tests.free_port import free_port
from tests.interop.moving_cluster import MovingCluster, moving_cluster
from tests.interop.processes import GO, Server
from tests.server.api.rpcs import RPCS
from trioetcd.actors.cluster.versions import is_below
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.client.channel import Channel, open_channel
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.pb.pool import POOL

OURS, ETCD = "m3", "m1"
ROOT = {"user": "root", "password": "secret"}
RPC_BY_NAME = {rpc.path.rpartition(".")[2]: rpc for rpc in RPCS}  # "KV/Put", …
FIRST_RELEASE = {  # of the RPCs that etcd 3.4 does not have
    "Auth/AuthStatus": "3.5.0",
    "Maintenance/Downgrade": "3.5.0",
    "Health/List": "3.6.0",
    "KV/RangeStream": "3.7.0",
}
# An older etcd responds to one before its raft has noted that it is applied, and as leader drops
# another that follows at once (fixed in etcd by `raftAdvancedC`).  A write goes between them.
MEMBER_CHANGES = {f"Cluster/Member{verb}" for verb in ("Add", "Promote", "Update", "Remove")}
CALL_SECONDS = 20.0
NUMBERS = count(1)


@dataclass
class Caller:
    """Calls one member."""

    channel: Channel
    server: Server
    called: set[str]
    leader_ignores_tokens: bool = False  # in forwarded promotions, as etcd before 3.6 does
    token: str = ""

    def runs_etcd_before(self, release: str) -> bool:
        kind = self.server.kind
        return kind in GO and is_below(kind.removeprefix("etcd-"), release)

    async def __call__(self, rpc_name: str, /, **fields) -> Message | None:
        """Return the first response; None if the member's release lacks the RPC."""
        self.called.add(rpc_name)
        if self.runs_etcd_before(FIRST_RELEASE.get(rpc_name, "3.4.0")):
            return None
        if rpc_name in MEMBER_CHANGES:
            await self("KV/Put", key=b"between two changes")
        rpc = RPC_BY_NAME[rpc_name]
        request, response = message_types(rpc.path)
        metadata = ((b"token", self.token.encode()),) if self.token else ()
        async with self.channel.stream(rpc.path, metadata=metadata, timeout=CALL_SECONDS) as call:
            await call.send(request(**fields).SerializeToString())
            if rpc.kind != "bidi_stream":
                call.done_sending()
            return response.FromString(await call.receive() or b"")

    async def refusal(self, rpc_name: str, /, **fields) -> str:
        """Return the error's message; empty if the call succeeds."""
        try:
            await self(rpc_name, **fields)
        except EtcdError as error:
            if error.status is Status.DEADLINE_EXCEEDED:
                raise
            return str(error)
        return ""


def message_types(path: str) -> tuple[type[Message], type[Message]]:
    method = POOL.FindMethodByName(path[1:].replace("/", "."))
    return tuple(map(message_factory.GetMessageClass, (method.input_type, method.output_type)))


@asynccontextmanager
async def caller_of(cluster: MovingCluster, name: str) -> AsyncIterator[Caller]:
    server = cluster.members[name]
    address = Address("127.0.0.1", server.client_port)
    async with open_channel(RealNetwork(), address, random.Random(1)) as channel:
        call = Caller(channel, server, set())
        if cluster.user:
            await log_in(call)
        yield call


async def log_in(call: Caller) -> None:
    call.token = ""
    call.token = (await call("Auth/Authenticate", name="root", password=ROOT["password"])).token


# -- The table: each function calls the RPCs of some services, and leaves nothing behind


async def keys(call: Caller, name: bytes) -> None:
    await call("KV/Put", key=name, value=b"1")
    assert (await call("KV/Range", key=name)).count == 1
    await call("KV/RangeStream", key=name)
    assert (await call("Watch/Watch", create_request={"key": name})).created
    assert (await call("KV/Txn", success=[{"request_put": {"key": name}}])).succeeded
    deleted = await call("KV/DeleteRange", key=name)
    await call("KV/Compact", revision=deleted.header.revision - 1)


async def leases_and_locks(call: Caller, name: bytes) -> None:
    lease = (await call("Lease/LeaseGrant", TTL=600)).ID
    assert (await call("Lease/LeaseKeepAlive", ID=lease)).TTL == 600
    assert lease in [one.ID for one in (await call("Lease/LeaseLeases")).leases]
    key = (await call("Lock/Lock", name=name, lease=lease)).key
    left = await call("Lease/LeaseTimeToLive", ID=lease, keys=True)
    assert (left.grantedTTL, left.header.member_id != 0) == (600, True)
    await call("Lock/Unlock", key=key)
    leader = (await call("Election/Campaign", name=name, lease=lease, value=b"1")).leader
    await call("Election/Proclaim", leader=leader, value=b"2")
    assert (await call("Election/Leader", name=name)).kv.value == b"2"
    assert (await call("Election/Observe", name=name)).kv.value == b"2"
    await call("Election/Resign", leader=leader)
    await call("Lease/LeaseRevoke", ID=lease)
    assert (await call("Lease/LeaseTimeToLive", ID=-lease)).TTL == -1
    assert (await call("Lease/LeaseKeepAlive", ID=-lease)).TTL == 0


async def maintenance(call: Caller, name: bytes) -> None:
    status = await call("Maintenance/Status")
    for rpc in ("Alarm", "Defragment", "Hash", "HashKV", "Snapshot"):
        await call(f"Maintenance/{rpc}")
    refusal = await call.refusal("Maintenance/MoveLeader", targetID=status.leader)
    assert refusal == ("" if status.leader == status.header.member_id else "etcdserver: not leader")
    await call.refusal("Maintenance/Downgrade", action="VALIDATE", version="3.5.0")
    for rpc in ("Check", "Watch", "List"):
        await call.refusal(f"Health/{rpc}")


async def users_and_roles(call: Caller, name: bytes) -> None:
    user = role = name.decode()

    async def change(rpc: str, **fields) -> None:
        await call(f"Auth/{rpc}", **fields)

    await change("UserAdd", name=user, password="1")
    await change("UserChangePassword", name=user, password="2")
    await change("RoleAdd", name=role)
    await change("RoleGrantPermission", name=role, perm={"key": name})
    await change("UserGrantRole", user=user, role=role)
    assert (await call("Auth/UserGet", name=user)).roles == [role]
    assert (await call("Auth/RoleGet", role=role)).perm[0].key == name
    assert user in (await call("Auth/UserList")).users
    assert role in (await call("Auth/RoleList")).roles
    await change("RoleRevokePermission", role=role, key=name)
    await change("UserRevokeRole", name=user, role=role)
    await change("RoleDelete", role=role)
    await change("UserDelete", name=user)
    status = await call("Auth/AuthStatus")
    assert status is None or status.enabled == bool(call.token)


async def switch_authentication(call: Caller, name: bytes) -> None:
    was_enabled = bool(call.token)
    if was_enabled:
        await call("Auth/AuthDisable")
        call.token = ""
    await call("Auth/AuthEnable")
    await log_in(call)
    if not was_enabled:
        await call("Auth/AuthDisable")
        call.token = ""


async def members(call: Caller, name: bytes) -> None:
    url = f"http://127.0.0.1:{free_port()}"  # the learner is never started
    learner = (await call("Cluster/MemberAdd", peerURLs=[url], isLearner=True)).member.ID
    assert learner in [one.ID for one in (await call("Cluster/MemberList")).members]
    await promotions(call, learner)
    await call("Cluster/MemberUpdate", ID=learner, peerURLs=[url.replace("http", "https")])
    await call("Cluster/MemberRemove", ID=learner)


async def promotions(call: Caller, learner: int) -> None:
    status = await call("Maintenance/Status")
    own, is_leader = status.header.member_id, status.leader == status.header.member_id
    if call.token and not is_leader and call.leader_ignores_tokens:
        call.called.add("Cluster/MemberPromote")
        if call.server.kind not in GO:  # an etcd follower retries until the request timeout
            assert "ask the leader" in await call.refusal("Cluster/MemberPromote", ID=learner)
        return
    assert "in sync with leader" in await call.refusal("Cluster/MemberPromote", ID=learner)
    assert (await call.refusal("Cluster/MemberPromote", ID=own)).endswith("a learner member")
    assert "member not found" in await call.refusal("Cluster/MemberPromote", ID=1)


TABLE = (keys, leases_and_locks, maintenance, users_and_roles, members, switch_authentication)

# Requests that an etcd member cannot apply, or might not.  Its own API is not asked: some of them
# crash a cluster of etcd alone.
ODD_REQUESTS = [
    *((name, {}) for name in RPC_BY_NAME if not name.startswith(("Watch/", "Election/", "Lock/"))),
    ("Auth/RoleGrantPermission", {"name": "root"}),
    ("Auth/RoleGrantPermission", {"name": "root", "perm": {"permType": 7, "key": b"k"}}),
    ("Auth/UserAdd", {"name": "x" * 40_000}),
    ("Auth/UserGet", {"name": "x" * 40_000}),
    ("Maintenance/Alarm", {"action": 7}),
    ("Maintenance/Alarm", {"action": "ACTIVATE", "alarm": 7}),
    ("Maintenance/Alarm", {"action": "DEACTIVATE", "alarm": 7}),
    ("Maintenance/Downgrade", {"action": "ENABLE", "version": "3.3"}),
    ("Maintenance/Downgrade", {"action": "CANCEL"}),
    ("Lease/LeaseGrant", {"TTL": -1}),
    ("Lease/LeaseGrant", {"TTL": 2**62}),
    ("KV/Compact", {"revision": -1}),
    ("KV/Txn", {"success": [{}, {"request_put": {"key": b"k"}}]}),
    ("KV/Txn", {"compare": [{"key": b"k", "target": 9, "result": 9}], "failure": [{}]}),
    *(
        (
            "KV/Txn",
            {"success": [{"request_put": {"key": b"k"}}, {"request_txn": {"success": [op]}}]},
        )
        for op in (
            {"request_range": {"key": b"k", "sort_target": 9, "sort_order": 1}},
            {"request_range": {"key": b"k", "sort_order": 9}},
            {"request_range": {"key": b"k", "revision": 2**62}},
        )
    ),
]
ODD_URLS = ["", "no url", "http://::1", "http://%zz:1", "http://|:1", "unix:/%zz", "http://[::1:1"]


@pytest.fixture(scope="module", params=GO)
def cluster(request: pytest.FixtureRequest, tmp_path_factory) -> Iterator[MovingCluster]:
    kinds, flags = [request.param] * 2 + ["trioetcd"], ["--bcrypt-cost=4"]
    with moving_cluster(kinds, tmp_path_factory.mktemp("mixed"), flags) as (cluster, load):
        load.stop()
        cluster.wait_for_version()
        cluster.etcdctl("user", "add", "{user}:{password}".format(**ROOT))
        cluster.etcdctl("role", "add", "root")
        cluster.etcdctl("user", "grant-role", "root", "root")
        yield cluster


@pytest.fixture(params=[(ETCD, False), (OURS, False), (OURS, True), (ETCD, True)], ids=str)
def leader(request: pytest.FixtureRequest, cluster: MovingCluster) -> Iterator[str]:
    """Sets leader and authentication up, and checks afterwards that all members are well."""
    name, is_authenticated = request.param
    assert all(server.is_running for server in cluster.members.values()), "see the test before"
    if is_authenticated != bool(cluster.user):
        cluster.etcdctl("auth", "enable" if is_authenticated else "disable")
        cluster.user = ROOT if is_authenticated else {}
    cluster.lead(name)
    yield name
    for server in cluster.members.values():
        if not server.is_running:
            raise server.failed("has exited")
    cluster.check_hashes()


async def test_every_rpc_works_at_every_member(cluster: MovingCluster, leader: str):
    for member in cluster.members:
        async with caller_of(cluster, member) as call:
            call.leader_ignores_tokens = leader == ETCD and is_below(cluster.release, "3.6.0")
            await call("KV/Range", key=b"wait until this member is up to date")
            for services in TABLE:
                await services(call, b"name-%d" % next(NUMBERS))
            assert call.called == set(RPC_BY_NAME)


async def test_no_request_to_trioetcd_crashes_an_etcd_member(cluster: MovingCluster, leader: str):
    async with caller_of(cluster, OURS) as call:
        for rpc, fields in ODD_REQUESTS:
            if rpc not in ("Auth/AuthEnable", "Auth/AuthDisable"):
                assert "timed out" not in await call.refusal(rpc, **fields), (rpc, fields)
        own = (await call("Maintenance/Status")).header.member_id
        path = [f"unix://{cluster.home}/socket"] if is_below(cluster.release, "3.6.0") else []
        for urls in ([], *([url] for url in ODD_URLS + path)):
            for rpc, fields in (("Add", {"isLearner": True}), ("Update", {"ID": own})):
                refusal = await call.refusal(f"Cluster/Member{rpc}", peerURLs=urls, **fields)
                assert refusal == "etcdserver: given member URLs are invalid", (rpc, urls)
        if not cluster.release.startswith("3.6."):  # whose members disagree among themselves
            unreadable = {"request_range": {"key": b"k", "revision": 2**62}}
            ops = [{"request_put": {"key": b"k"}}, unreadable]
            assert "future revision" in await call.refusal("KV/Txn", success=ops)
        await call("KV/Put", key=b"after all those")


@pytest.mark.parametrize("leader", [(ETCD, True)], indirect=True, ids=str)
async def test_a_token_of_any_member_is_valid_at_all(cluster: MovingCluster, leader: str):
    for issuer, member in product(cluster.members, repeat=2):
        async with caller_of(cluster, issuer) as issued, caller_of(cluster, member) as call:
            call.token = issued.token  # its own login has waited for the issuer's entry
            assert await call.refusal("Auth/UserList") == ""
