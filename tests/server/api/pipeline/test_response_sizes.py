"""Every registered method passes the back-pressure rule of `wire/back_pressure/backlog.py`."""

from collections.abc import AsyncIterator

import pytest
import trio

from tests.seams import open_node
from tests.server.api.services.auth_table import KEY, LEASE, TABLE
from tests.server.node.caller import Caller
from tests.wire.hostile.peer import RawPeer, attacked, call, window_update
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.server.api.pipeline.response_sizes import returns
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.back_pressure import backlog
from trioetcd.wire.pb import authpb, quotapb, v3electionpb
from trioetcd.wire.pb import etcdserverpb as pb

LARGE, LITTLE = 8000, 1000  # bytes of a response
RANGE = "/etcdserverpb.KV/Range"
GET = pb.RangeRequest(key=KEY)
LIST = pb.RangeRequest(key=b"k", range_end=b"l")
PUT = pb.PutRequest(key=KEY, prev_kv=True, ignore_value=True)
PLAIN_PUT = pb.RequestOp(request_put=pb.PutRequest(key=b"other"))

# Requests whose responses are LARGE here.  The other methods get their request from TABLE.
MUCH = [
    ("etcdserverpb.KV/Range", GET),
    ("etcdserverpb.KV/Range", LIST),
    ("etcdserverpb.KV/RangeStream", LIST),
    ("etcdserverpb.KV/Put", PUT),
    ("etcdserverpb.KV/DeleteRange", pb.DeleteRangeRequest(key=KEY, prev_kv=True)),
    ("etcdserverpb.KV/DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True)),
    ("etcdserverpb.KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_range=GET)])),
    ("etcdserverpb.KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_put=PUT)])),
    ("etcdserverpb.KV/Txn", pb.TxnRequest(success=[PLAIN_PUT, pb.RequestOp(request_range=LIST)])),
    ("etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True)),
    ("etcdserverpb.Maintenance/Snapshot", pb.SnapshotRequest()),
    ("etcdserverpb.Auth/UserList", pb.AuthUserListRequest()),
    ("etcdserverpb.Auth/UserGet", pb.AuthUserGetRequest(name="0" * 400)),
    ("etcdserverpb.Auth/RoleList", pb.AuthRoleListRequest()),
    ("etcdserverpb.Auth/RoleGet", pb.AuthRoleGetRequest(role="0" * 400)),
    ("quotapb.Quotas/List", quotapb.ListRequest()),
    ("v3electionpb.Election/Leader", v3electionpb.LeaderRequest(name=b"election")),
]
# Streams that last: each waits for its own unsent bytes, which the tests of its service check.
LASTING = ("Watch", "Observe")


@pytest.fixture
async def node(monkeypatch) -> AsyncIterator[RunningNode]:
    """A member with much of everything."""
    monkeypatch.setattr(backlog, "SHORT_BYTES", LARGE)
    monkeypatch.setattr(backlog, "LONG_BYTES", LARGE)
    async with open_node(NodeSettings(bcrypt_cost=4), password_worker=InlineExecutor()) as node:
        caller = Caller(node)

        async def do(path: str, request: object) -> None:
            assert not isinstance(await caller.call(f"/{path}", request, pb.StatusRequest), str)

        await do("etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(ID=LEASE, TTL=6000))
        for key in (KEY, b"election/1"):
            await caller.put(key, bytes(LARGE))
        for first in range(0, 1100, 100):
            puts = (pb.PutRequest(key=b"k%07d" % n, lease=LEASE) for n in range(first, first + 100))
            operations = [pb.RequestOp(request_put=put) for put in puts]
            await do("etcdserverpb.KV/Txn", pb.TxnRequest(success=operations))
        for name in (f"{number:0400}" for number in range(21)):
            user, auth = "0" * 400, "etcdserverpb.Auth/"
            options = authpb.UserAddOptions(no_password=True)
            await do(auth + "UserAdd", pb.AuthUserAddRequest(name=name, options=options))
            await do(auth + "RoleAdd", pb.AuthRoleAddRequest(name=name))
            await do(auth + "UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=name))
            grant = pb.AuthRoleGrantPermissionRequest(name=user, perm={"key": name.encode()})
            await do(auth + "RoleGrantPermission", grant)
            await do("quotapb.Quotas/Set", quotapb.SetRequest(prefix=name.encode(), max_keys=1))
        yield node


async def growth_of_full_backlog(node: RunningNode, peer: RawPeer, path: str, request) -> int:
    """Leave a list and a value unread, then make a call on stream 5; return the bytes it adds."""
    await peer.hello((4, 0))  # streams begin without a window
    for stream, first in ((1, LIST), (3, GET)):
        await peer.send(call(stream, first.SerializeToString(), RANGE))
        await trio.sleep(2)
    before = node.registry.backlogs.held
    assert before > 2 * LARGE
    payload = request.SerializeToString()
    await peer.send(call(5, payload, f"/{path}"))
    await trio.sleep(2)
    return node.registry.backlogs.held - before


@pytest.mark.slow
async def test_the_table_has_every_registered_method(node: RunningNode):
    assert {f"/{path}".encode() for path in TABLE} == set(node.registry.methods)


def test_a_method_that_is_not_listed_counts_as_a_list():
    assert returns("/new.Service/Method") == backlog.LIST_BYTES


@pytest.mark.slow
@pytest.mark.parametrize("path", [path for path in TABLE if not path.endswith(LASTING)])
async def test_no_method_adds_much_to_a_full_backlog(node: RunningNode, path: str, autojump_clock):
    async with attacked(node) as peer:
        assert await growth_of_full_backlog(node, peer, path, TABLE[path].request) < LITTLE
        await peer.send(*(window_update(stream, 1 << 30) for stream in (0, 1, 3, 5)))
        assert (await peer.response(5)).reset is None


@pytest.mark.slow
@pytest.mark.parametrize(("path", "asked"), MUCH, ids=[path for path, _ in MUCH])
async def test_a_large_response_is_built_once_the_client_reads(
    node: RunningNode, path: str, asked, autojump_clock
):
    async with attacked(node) as peer:
        assert await growth_of_full_backlog(node, peer, path, asked) < LITTLE
        await peer.send(*(window_update(stream, 1 << 30) for stream in (0, 1, 3, 5)))
        response = await peer.response(5)
        assert (response.status, len(response.body) > LARGE) == (0, True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "asked"),
    [
        ("etcdserverpb.KV/Put", pb.PutRequest(key=b"other")),
        ("etcdserverpb.KV/Range", pb.RangeRequest(key=b"k0000001")),
        ("etcdserverpb.KV/Txn", pb.TxnRequest(success=[PLAIN_PUT])),
        ("etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=LEASE)),
        ("etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=LEASE)),
        ("etcdserverpb.Maintenance/Status", pb.StatusRequest()),
    ],
    ids=["put", "get", "txn", "renewal", "time to live", "status"],
)
async def test_a_small_response_overtakes_a_full_backlog(
    node: RunningNode, path: str, asked, autojump_clock
):
    async with attacked(node) as peer:
        await growth_of_full_backlog(node, peer, path, asked)
        await peer.send(window_update(5, 1000))
        assert (await peer.response(5)).status == 0
