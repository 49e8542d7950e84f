"""A watch ends with its permission, before it gets any later change."""

import json
from collections.abc import AsyncIterator

import pytest
import trio
import trio.testing

from tests.seams import open_node
from tests.server.api.authentic import (
    PASSWORDS,
    READ,
    WRITE,
    done,
    enable,
    grant,
    log_in,
    people,
    with_certificate,
)
from tests.server.api.gateway.gateways import gateway_of
from tests.server.api.watch_calls import CANCELED, calling, watching
from tests.server.node.caller import Caller
from tests.wire.websockets import WebSocketClient
from trioetcd.actors.apply.operation import tag_of
from trioetcd.actors.auth.permissions import KeyRanges
from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.actors.raft.actor import Propose
from trioetcd.actors.watch.encoding import DENIED
from trioetcd.actors.watch.hub import OFFERS_PER_TURN, PLACED_PER_TURN
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.errors import PermissionDenied, Status
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import v3electionpb
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.support.tasks import background_tasks

OBSERVE = "/v3electionpb.Election/Observe"
SETTINGS = NodeSettings(bcrypt_cost=4, client_cert_auth=True, watch_progress_interval=5.0)

# Requests for `apply_together`.
KEYS = {"key": b"a", "range_end": b"b"}
PUT = "put", pb.PutRequest(key=b"a", value=b"secret")
REVOKE = "auth_role_revoke_permission", pb.AuthRoleRevokePermissionRequest(role="r", **KEYS)
GRANT = "auth_role_grant_permission", pb.AuthRoleGrantPermissionRequest(name="r", perm=KEYS)
DELETE_USER = "auth_user_delete", pb.AuthUserDeleteRequest(name="alice")
ADD_USER = "auth_user_add", pb.AuthUserAddRequest(name="alice", options={"no_password": True})
GRANT_ROLE = "auth_user_grant_role", pb.AuthUserGrantRoleRequest(user="alice", role="r")
WRITE_ONLY = pb.AuthRoleGrantPermissionRequest(name="r", perm={"permType": WRITE, **KEYS})
LOSSES = {
    "revoke permission": [REVOKE],
    "revoke role": [
        ("auth_user_revoke_role", pb.AuthUserRevokeRoleRequest(name="alice", role="r"))
    ],
    "delete role": [("auth_role_delete", pb.AuthRoleDeleteRequest(role="r"))],
    "delete user": [DELETE_USER],
    "make it write-only": [("auth_role_grant_permission", WRITE_ONLY)],
    "revoke and grant again": [REVOKE, GRANT],
    "replace the user": [DELETE_USER, ADD_USER, GRANT_ROLE],
}


@pytest.fixture
async def open_member() -> AsyncIterator[RunningNode]:
    async with open_node(SETTINGS, password_worker=InlineExecutor()) as node:
        await people(Caller(node))
        yield node


@pytest.fixture
async def node(open_member: RunningNode) -> RunningNode:
    await done(Caller(open_member), "AuthEnable")
    return open_member


async def apply_together(node: RunningNode, *requests) -> None:
    """Have root's requests applied in one slice."""
    revision, entries = node.parts.auth.revision, []
    for name, request in requests:
        user = Principal("root", revision)
        entries.append(node.parts.proposals.entry(tag_of(name), request.SerializeToString(), user))
        revision += name != "put"
    results = await node.parts.raft.inbox.call(Propose(entries))
    assert all(isinstance(result, tuple) for result in results), results


@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("proof", ["token", "certificate"])
async def test_a_put_in_the_same_slice_as_the_loss_is_not_delivered(
    node, loss: str, proof: str, autojump_clock
):
    alice = await log_in(node, "alice") if proof == "token" else with_certificate(node, "alice")
    root = await log_in(node, "root")
    async with watching(alice, progress_notify=True) as lost, watching(root) as kept:
        await apply_together(node, *LOSSES[loss], PUT)
        await trio.sleep(20)  # for progress notifications
        assert await lost.lines() == [CANCELED]
        assert await kept.lines() == ["#0 +a=secret@2"]
        assert node.parts.hub.watches.watchers == 1


async def test_a_watch_is_canceled_without_any_further_change(node, autojump_clock):
    async with watching(await log_in(node, "alice")) as call:
        await apply_together(node, REVOKE)
        assert await call.lines() == [CANCELED]


async def test_losing_the_role_root_ends_a_watch_of_all_keys(node, autojump_clock):
    root = await log_in(node, "root")
    await done(root, "UserGrantRole", user="alice", role="root")
    async with watching(await log_in(node, "alice"), b"", range_end=b"\0") as call:
        await done(root, "UserRevokeRole", name="alice", role="root")
        assert await call.lines() == [CANCELED]


async def test_permitted_watches_go_on_whatever_has_become_of_their_token(node, autojump_clock):
    root = await log_in(node, "root")
    await grant(root, "r", READ, b"c")
    async with watching(await log_in(node, "alice")) as call:
        call.watch(b"c")
        assert await call.lines() == ["#1 created"]
        await done(root, "UserChangePassword", name="alice", password="another")
        await trio.sleep(400)
        await apply_together(node, REVOKE, PUT, ("put", pb.PutRequest(key=b"c", value=b"v")))
        assert await call.lines() == [CANCELED, "#1 +c=v@3"]


@pytest.mark.slow
@pytest.mark.parametrize("start", ["blocked", "behind", "future"])
async def test_a_watch_that_is_not_synced_gets_no_later_change(node, start: str, autojump_clock):
    root = await log_in(node, "root")
    async with calling(await log_in(node, "alice")) as call:
        if start != "behind":
            call.watch(start_revision=1000 * (start == "future"))
        for _ in range(20):
            await root.put(b"a", bytes(200_000))
        if start == "behind":
            call.watch(start_revision=1)
        await trio.testing.wait_all_tasks_blocked()
        assert node.parts.hub.watches.slow_watchers == (start != "future")
        await apply_together(node, REVOKE, PUT)
        responses = [pb.WatchResponse.FromString(one) for one in await call.messages()]
    assert responses[-1].cancel_reason == DENIED
    assert b"secret" not in {event.kv.value for one in responses for event in one.events}


@pytest.mark.parametrize("start", ["synced", "blocked", "behind", "future"])
async def test_another_client_is_told_the_first_revision_that_it_lacks(
    node, start: str, autojump_clock
):
    """Go's client reports a cancellation only with a compact revision, and may resume there."""
    root = await log_in(node, "root")
    async with calling(await log_in(node, "alice"), agent=b"grpc-go/1.82.1") as call:
        if start != "behind":
            call.watch(start_revision=1000 if start == "future" else 2)
        for _ in range(20):
            await root.put(b"a", bytes(1 if start == "synced" else 200_000))
        if start == "behind":
            call.watch(start_revision=2)
        await trio.testing.wait_all_tasks_blocked()
        await apply_together(node, PUT, REVOKE, PUT)
        *sent, last = [pb.WatchResponse.FromString(one) for one in await call.messages()]
    assert (last.canceled, last.cancel_reason) == (True, DENIED)
    received = [event.kv.mod_revision for one in sent for event in one.events]
    assert received == list(range(1000 if start == "future" else 2, last.compact_revision))
    assert last.compact_revision == {"synced": 22, "future": 1000}.get(start, len(received) + 2)


@pytest.mark.parametrize("passes", range(8))
async def test_a_loss_at_any_moment_of_a_creation_or_a_pause_of_the_hub(
    node, passes: int, autojump_clock
):
    root = await log_in(node, "root")
    alice = await log_in(node, "alice")
    async with calling(alice) as call:
        hub = node.parts.hub
        stream = hub.open(_Discarding(), node.parts.clients.own)
        request = pb.WatchCreateRequest(key=b"a")
        hub.watches.serve([(stream, request)] * (4 * OFFERS_PER_TURN), 0.0)
        await root.put(b"a")  # the hub pauses several times while it sends this
        call.watch(start_revision=1)
        for _ in range(passes):
            await trio.lowlevel.checkpoint()
        await apply_together(node, REVOKE, PUT)
        lines = await call.lines()
    assert lines[-1].endswith(DENIED)
    assert "secret" not in "".join(lines)


class _Discarding:
    def offer(self, *_: object) -> bool:
        return True

    push = stop = note_denial = offer


@pytest.mark.slow
async def test_many_watches_are_checked_in_slices_and_none_gets_a_later_change(
    node, autojump_clock
):
    count = 2 * PLACED_PER_TURN + 1
    await grant(await log_in(node, "root"), "r", READ, b"c")
    other = pb.AuthRoleRevokePermissionRequest(role="r", key=b"c")
    async with calling(await log_in(node, "alice")) as call:
        call.watch(count=count)
        assert len(await call.messages()) == count
        await apply_together(node, ("auth_role_revoke_permission", other))
        await apply_together(node, REVOKE, GRANT, PUT)
        assert await call.lines() == [f"#{one} canceled {DENIED}" for one in range(count)]


async def test_a_change_of_one_role_checks_only_the_watches_of_its_users(
    node, monkeypatch, autojump_clock
):
    root = await log_in(node, "root")
    await done(root, "RoleAdd", name="other")
    await grant(root, "other", READ, b"x")
    await done(root, "UserGrantRole", user="bob", role="other")
    checked, cover = [], KeyRanges.cover
    async with watching(await log_in(node, "alice")), watching(await log_in(node, "bob"), b"x"):
        monkeypatch.setattr(
            KeyRanges, "cover", lambda self, key, end: checked.append(key) or cover(self, key, end)
        )
        await grant(root, "r", READ, b"c")
        await done(root, "RoleAdd", name="third")
        await apply_together(node, REVOKE)
        await trio.testing.wait_all_tasks_blocked()
    assert checked == [b"a"]


async def test_enabling_identifies_streams_by_their_certificates_and_ends_the_others(
    open_member, autojump_clock
):
    node = open_member
    with_stale_token = with_certificate(node, "alice", token=b"stale.1")
    async with (
        watching(with_certificate(node, "alice")) as permitted,
        watching(with_certificate(node, "bob")) as denied,  # which may have a login too
        watching(with_certificate(node, "no user")) as unknown,
        watching(with_certificate(node, "alice", grpcgateway_accept=b"*/*")) as by_gateway,
        watching(with_stale_token) as by_token,
        watching(Caller(node)) as anonymous,
        calling(Caller(node)) as without_watches,
    ):
        await trio.testing.wait_all_tasks_blocked()
        revision = node.parts.auth.revision
        entry = node.parts.proposals.entry
        put = entry(tag_of("put"), PUT[1].SerializeToString(), Principal("root", revision))
        await node.parts.raft.inbox.call(Propose([entry(tag_of("auth_enable"), b""), put]))
        assert await permitted.lines() == ["#0 +a=secret@2"]
        for call in denied, unknown, by_gateway, by_token, anonymous, without_watches:
            assert await call.lines() == []
            assert call.error.status is Status.UNAVAILABLE
        await apply_together(node, REVOKE, PUT)
        assert await permitted.lines() == [CANCELED]
    await trio.testing.wait_all_tasks_blocked()
    assert not node.parts.hub.watches.streams
    assert not node.parts.hub.readers._readers


@pytest.mark.parametrize("loss", ["revoke permission", "delete user"])
async def test_a_stream_may_watch_everything_while_authentication_is_off(
    node, loss: str, autojump_clock
):
    async with watching(await log_in(node, "alice")) as call:
        await apply_together(node, *LOSSES[loss])
        await done(await log_in(node, "root"), "AuthDisable")
        call.watch(b"z")
        assert await call.lines() == [CANCELED, "#1 created"]
        await done(Caller(node), "AuthEnable")
        await (await log_in(node, "root")).put(b"z")
        assert await call.lines() == []
        assert call.error.status is Status.UNAVAILABLE


async def test_observe_ends_with_its_permission(node, autojump_clock):
    root = await log_in(node, "root")
    await root.put(b"a/1", b"first")
    async with calling(await log_in(node, "alice"), OBSERVE) as call:
        call.add_requests([v3electionpb.LeaderRequest(name=b"a").SerializeToString()])
        assert len(await call.messages()) == 1
        await apply_together(node, REVOKE, ("put", pb.PutRequest(key=b"a/1", value=b"secret")))
        assert await call.messages() == []
        assert isinstance(call.error, PermissionDenied)


@pytest.mark.parametrize("agent", [b"trioetcd", b"grpc-go/1.82.1"])
async def test_observe_ends_as_unavailable_when_authentication_is_enabled(
    open_member, agent: bytes, autojump_clock
):
    async with calling(with_certificate(open_member, "", user_agent=agent), OBSERVE) as call:
        call.add_requests([v3electionpb.LeaderRequest(name=b"a").SerializeToString()])
        assert await call.messages() == []
        await done(Caller(open_member), "AuthEnable")
        await (await log_in(open_member, "root")).put(b"a/1")
        assert await call.messages() == []
        assert call.error.status is Status.UNAVAILABLE


async def test_watches_in_json_end_with_their_permission(node, autojump_clock):
    [token] = (await log_in(node, "alice")).metadata["token"]
    gateway, request = gateway_of(node.registry), json.dumps({"create_request": {"key": "YQ=="}})
    lines: list[bytes] = []

    class Body:
        async def begin(self, status: int, headers: object) -> None:
            assert status == 200

        async def send(self, piece: bytes) -> None:
            lines.append(piece)

    ours, theirs = trio.testing.memory_stream_pair()
    post = HTTPRequest("POST", "/v3/watch", ((b"authorization", token),), request.encode())
    async with background_tasks(
        lambda: serve_http1(theirs, gateway.handle, log=NullLog())
    ) as tasks:
        tasks.start_soon((await gateway.handle(post)).stream_body, Body())
        socket = WebSocketClient(ours)
        await socket.open(Sec_WebSocket_Protocol=f"Bearer, {token.decode()}")
        await socket.say(request)
        assert json.loads((await socket.hear())[1])["result"]["created"]
        await apply_together(node, REVOKE, PUT)
        last = json.loads((await socket.hear())[1])
        await trio.testing.wait_all_tasks_blocked()
    assert last["result"]["cancel_reason"] == DENIED
    assert [json.loads(line) for line in lines[1:]] == [last]


async def test_the_client_logs_in_and_resumes_when_authentication_is_enabled(autojump_clock):
    async with (
        open_node(SETTINGS, password_worker=InlineExecutor()) as node,
        node.client(user="alice", password=PASSWORDS["alice"]) as alice,
        alice.watch("a") as batches,
    ):
        await enable(Caller(node))
        await apply_together(node, PUT)
        assert [event.value for event in await anext(batches)] == [b"secret"]
        await apply_together(node, REVOKE, PUT)
        with pytest.raises(PermissionDenied):
            await anext(batches)
