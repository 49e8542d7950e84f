"""Permission checks on the rarer paths: batches, and users or leases that change during a call."""

import pytest
import trio

from tests.seams import open_node
from tests.server.api.authentic import auth, done, enable, log_in, with_certificate
from tests.server.api.services.permission_outcomes import ALLOWED, DENIED, LEASE, outcome
from tests.server.api.streams import FakeStream
from tests.server.node.caller import Caller
from trioetcd.actors.apply.operation import tag_of
from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.server.config.node_settings import JWTSettings, NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.errors import AuthOldRevision, PermissionDenied, UserEmpty
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import quotapb

SIGNED_TOKENS = NodeSettings(bcrypt_cost=4, tokens=JWTSettings("HS256", private_key=b"k" * 32))
LIST_KEYS = "LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True)
RENEW = "LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=LEASE)


@pytest.fixture
async def node():
    """A member with the users of `enable`, and a lease with one key that alice may use."""
    settings = NodeSettings(bcrypt_cost=4, client_cert_auth=True)
    async with open_node(settings, password_worker=InlineExecutor()) as node:
        admin = Caller(node)
        await outcome(admin, "LeaseGrant", pb.LeaseGrantRequest(ID=LEASE, TTL=60))
        await admin.put(b"a", lease=LEASE)
        await enable(admin)
        yield node


async def test_granting_and_revoking_the_root_role_take_effect_at_once(
    node: RunningNode, autojump_clock
):
    root, bob = await log_in(node, "root"), await log_in(node, "bob")
    assert await bob.get(b"a") == DENIED
    await done(root, "UserGrantRole", user="bob", role="root")
    assert (await bob.get(b"a")).count == 1
    await done(root, "UserRevokeRole", name="bob", role="root")
    assert await bob.get(b"a") == await auth(bob, "UserList") == DENIED


async def test_a_signed_token_from_before_a_new_password_opens_no_snapshot():
    async with open_node(SIGNED_TOKENS, password_worker=InlineExecutor()) as node:
        await enable(Caller(node))
        root, snapshot = await log_in(node, "root"), "/etcdserverpb.Maintenance/Snapshot"
        assert (await root.stream(snapshot, pb.SnapshotRequest())).sent
        await done(root, "UserChangePassword", name="root", password="another")
        with pytest.raises(AuthOldRevision):
            await root.stream(snapshot, pb.SnapshotRequest())


async def test_a_signed_token_of_a_deleted_user_grants_no_lease(autojump_clock):
    async with open_node(SIGNED_TOKENS, password_worker=InlineExecutor()) as node:
        await enable(Caller(node))
        root, bob = await log_in(node, "root"), await log_in(node, "bob")
        await done(root, "UserDelete", name="bob")
        assert (
            await outcome(bob, "LeaseGrant", pb.LeaseGrantRequest(TTL=60)) == AuthOldRevision.text
        )


async def test_puts_that_arrive_together_are_checked_for_their_user(
    node: RunningNode, autojump_clock
):
    root, bob = with_certificate(node, "root"), with_certificate(node, "bob")
    values = [b"v"] * 6
    assert await bob.put_together(values) == [DENIED] * len(values)
    assert await root.put_together(values) == list(range(3, 3 + len(values)))


async def test_calls_that_involve_no_key_still_need_a_user(node: RunningNode, autojump_clock):
    anonymous = Caller(node)
    assert await outcome(anonymous, "LeaseRevoke", pb.LeaseRevokeRequest(ID=99)) == UserEmpty.text
    path = "/etcdserverpb.Maintenance/Alarm"
    assert await anonymous.call(path, pb.AlarmRequest(), pb.AlarmResponse) == UserEmpty.text


async def test_a_refused_renewal_does_not_extend_the_lease(node: RunningNode, autojump_clock):
    root, bob = await log_in(node, "root"), await log_in(node, "bob")
    await trio.sleep(3)
    assert await outcome(bob, *RENEW) == DENIED
    path, request = "/etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=LEASE)
    assert (await root.call(path, request, pb.LeaseTimeToLiveResponse)).TTL <= 57


@pytest.mark.parametrize("call", [LIST_KEYS, RENEW], ids=["list", "renew"])
async def test_a_key_that_is_attached_while_the_lessor_is_asked_is_checked(
    node, call, monkeypatch, autojump_clock
):
    alice, ask = await log_in(node, "alice"), node.parts.leases_router.ask
    assert await outcome(alice, *call) == ALLOWED

    def attach_and_ask(queries) -> None:
        node.parts.state.leases.attach(LEASE, b"secret")
        ask(queries)

    monkeypatch.setattr(node.parts.leases_router, "ask", attach_and_ask)
    assert await outcome(alice, *call) == DENIED


async def test_a_range_stream_ends_when_permissions_change(node: RunningNode, autojump_clock):
    root, alice = await log_in(node, "root"), await log_in(node, "alice")
    for number in range(20):
        await root.put(b"a%d" % number)

    class RevokingStream(FakeStream):
        def send_framed(self, data: bytes, rest=()) -> None:
            assert not self.waiting, "a chunk is sent after the role was revoked"
            super().send_framed(data, rest)
            node.parts.auth.revoke_role("alice", "r")

    path, stream = "/etcdserverpb.KV/RangeStream", RevokingStream()
    stream.context = Context(path, alice.metadata, alice.peer)
    stream.ask(pb.RangeRequest(key=b"a", range_end=b"b").SerializeToString())
    with pytest.raises(AuthOldRevision):
        await node.registry.methods[path.encode()].stream(stream)


@pytest.mark.parametrize(
    ("tag", "message"),
    [
        (tag_of("range"), pb.RangeRequest(key=b"a")),
        (tag_of("quota_set"), quotapb.SetRequest(prefix=b"a", max_keys=1)),
    ],
    ids=["range", "quota"],
)
async def test_an_entry_is_checked_even_if_its_proposer_has_allowed_it(
    node: RunningNode, tag, message, autojump_clock
):
    proposals, bob = node.parts.proposals, Principal("bob", node.parts.auth.revision)
    with pytest.raises(PermissionDenied):
        await proposals.propose_entry(proposals.entry(tag, message.SerializeToString(), bob))
