"""Authentication on a whole member: who is who, and what changes meanwhile."""

import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import bcrypt
import jwt
import pytest
import trio

from tests.actors.auth.world import shared_key
from tests.seams import open_node
from tests.server.api.authentic import (
    PASSWORDS,
    READ,
    READWRITE,
    WRITE,
    auth,
    done,
    enable,
    grant,
    log_in,
    people,
    with_certificate,
    with_token,
)
from tests.server.api.streams import FakeStream
from tests.server.node.caller import Caller
from trioetcd.actors.apply.operation import tag_of
from trioetcd.actors.auth.jwt_tokens import CANNOT_SIGN
from trioetcd.actors.auth.tokens import JWTSettings
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.server.api.pipeline.clients import Clients
from trioetcd.server.api.services.auth import MAX_WAITING, Passwords
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.errors import (
    AuthFailed,
    AuthNotEnabled,
    AuthOldRevision,
    InvalidAuthToken,
    NoPasswordUser,
    PermissionDenied,
    TooManyRequests,
    UserEmpty,
    UserNotFound,
)
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import authpb, etcdserverpb

pb = etcdserverpb
CHEAP = 4  # cost of passwords
INLINE = InlineExecutor()
ED_PUBLIC = b"""-----BEGIN PUBLIC KEY-----
MCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=
-----END PUBLIC KEY-----
"""


@pytest.fixture
async def node() -> AsyncIterator[RunningNode]:
    settings = NodeSettings(bcrypt_cost=CHEAP, client_cert_auth=True)
    async with open_node(settings, password_worker=INLINE) as node:
        await enable(Caller(node))
        yield node


def put(key: bytes, **fields) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, **fields))


def get(key: bytes) -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key))


def delete(key: bytes, **fields) -> pb.RequestOp:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, **fields))


async def txn(caller: Caller, **fields):
    return await caller.call("/etcdserverpb.KV/Txn", pb.TxnRequest(**fields), pb.TxnResponse)


# -- Who somebody is


@pytest.mark.slow
async def test_a_token_does_not_expire_while_it_is_used(node: RunningNode, autojump_clock):
    alice = await log_in(node, "alice")
    for _ in range(3):
        await trio.sleep(299)
        assert not isinstance(await alice.put(b"a"), str)
    await trio.sleep(301)
    assert await alice.put(b"a") == InvalidAuthToken.text
    assert len(node.parts.tokens) == 0, "swept"


async def test_changing_a_password_or_deleting_a_user_invalidates_tokens(node: RunningNode):
    root, alice, bob = [await log_in(node, name) for name in ("root", "alice", "bob")]
    await done(root, "UserChangePassword", name="alice", password="another")
    assert await alice.get(b"a") == InvalidAuthToken.text
    await log_in(node, "alice", "another")
    await done(root, "UserDelete", name="bob")
    assert await auth(bob, "AuthStatus") == InvalidAuthToken.text
    await auth(root, "AuthStatus")


async def test_disabling_auth_invalidates_tokens_and_allows_all_calls(node: RunningNode):
    root, alice = await log_in(node, "root"), await log_in(node, "alice")
    await done(root, "AuthDisable")
    assert not isinstance(await Caller(node).put(b"z"), str)
    assert not isinstance(await with_token(node, "nonsense").put(b"z"), str)
    assert await auth(alice, "Authenticate", name="alice", password="x") == AuthNotEnabled.text
    await done(Caller(node), "AuthEnable")
    assert await alice.get(b"a") == InvalidAuthToken.text


async def test_a_wrong_password_and_a_wrong_name_get_the_same_error(node: RunningNode):
    nobody = Caller(node)
    for name, password in (("alice", "x"), ("alice", ""), ("", ""), ("nobody", "x")):
        assert await auth(nobody, "Authenticate", name=name, password=password) == AuthFailed.text


async def test_tokens_may_come_as_bearers(node: RunningNode):
    token = (await log_in(node, "alice")).metadata["token"][0]
    for value in (token, b"Bearer " + token):
        assert not isinstance(await Caller(node, {"authorization": (value,)}).put(b"a"), str)


@pytest.mark.quick(2)
@pytest.mark.parametrize("token", ["", "a.b", "a.1.2", "a", ".", "a.-1", "a.١", "\xff.1"])
async def test_a_malformed_token_is_rejected(node: RunningNode, token: str):
    caller = Caller(node, {"token": (token.encode("utf-8", "replace"),)})
    assert await caller.put(b"a") == InvalidAuthToken.text


async def test_a_token_whose_index_does_not_exist_is_refused_at_once(node: RunningNode):
    alice = with_token(node, "abcdefghijklmnop.1000000")
    with trio.fail_after(node.parts.settings.request_timeout / 2):
        assert await alice.put(b"a") == InvalidAuthToken.text
        assert await alice.get(b"a") == InvalidAuthToken.text
        assert await auth(alice, "AuthStatus") == InvalidAuthToken.text


async def test_a_certificate_is_its_common_names_user(node: RunningNode):
    root = await log_in(node, "root")
    no_password = authpb.UserAddOptions(no_password=True)
    await done(root, "UserAdd", name="device", options=no_password)
    await done(root, "UserGrantRole", user="device", role="r")
    device = with_certificate(node, "device")
    assert not isinstance(await device.put(b"a"), str)
    assert await device.put(b"z") == PermissionDenied.text
    answer = await auth(device, "Authenticate", name="device", password="x")
    assert answer == NoPasswordUser.text
    assert await with_certificate(node, "stranger").put(b"a") == PermissionDenied.text


async def test_a_token_takes_precedence_over_a_certificate(node: RunningNode):
    bob = with_certificate(node, "alice")
    bob.metadata = (await log_in(node, "bob")).metadata
    assert await bob.get(b"a") == PermissionDenied.text


async def test_a_gateways_certificate_identifies_no_user(node: RunningNode):
    gateway = with_certificate(node, "root", grpcgateway_accept=b"*/*")
    assert await gateway.get(b"a") == UserEmpty.text
    assert await auth(gateway, "UserList") == UserEmpty.text


async def test_common_names_count_only_where_certificates_are_required():
    settings = NodeSettings(bcrypt_cost=CHEAP)
    async with open_node(settings, password_worker=INLINE) as node:
        await enable(Caller(node))
        assert await with_certificate(node, "root").get(b"a") == UserEmpty.text


async def test_a_signed_token_is_good_until_users_or_roles_change():
    tokens = JWTSettings("HS256", private_key=b"of all members, and of nobody else at all")
    settings = NodeSettings(bcrypt_cost=CHEAP, tokens=tokens)
    async with open_node(settings, password_worker=INLINE) as node:
        await enable(Caller(node))
        root, alice = await log_in(node, "root"), await log_in(node, "alice")
        assert alice.metadata["token"][0].count(b".") == 2
        assert not isinstance(await alice.put(b"a"), str)
        assert await alice.put(b"z") == PermissionDenied.text
        await done(root, "RoleAdd", name="another")
        for answer in (await alice.put(b"a"), await alice.get(b"a")):
            assert answer == AuthOldRevision.text
        await done(root, "UserDelete", name="alice")  # an old token of root's is root's still
        assert await auth(alice, "UserList") == UserNotFound.text


async def test_a_signed_token_of_another_time_is_refused_in_every_call():
    """As when a backup was restored, and with what is no revision."""
    secret = b"of all members, and of nobody else at all"
    settings = NodeSettings(bcrypt_cost=CHEAP, tokens=JWTSettings("HS256", private_key=secret))
    async with open_node(settings, password_worker=INLINE) as node:
        await enable(Caller(node))
        root = await log_in(node, "root")
        for revision in (node.parts.auth.revision + 1, -1, 1e30, 1 << 63):
            token = jwt.encode({"username": "root", "revision": revision}, shared_key(secret))
            root.metadata = {"token": (token.encode(),)}
            for answer in (
                await root.get(b"a"),
                await root.put(b"a"),
                await auth(root, "UserList"),
                await auth(root, "RoleAdd", name="x"),
            ):
                assert answer == AuthOldRevision.text


@pytest.mark.slow
async def test_a_new_password_invalidates_signed_tokens():
    tokens = JWTSettings("HS256", private_key=b"of all members, and of nobody else at all")
    settings = NodeSettings(bcrypt_cost=CHEAP, tokens=tokens)
    async with open_node(settings, password_worker=INLINE) as node:
        await enable(Caller(node))
        old = await log_in(node, "root")
        await done(old, "RoleAdd", name="another")
        await done(old, "UserChangePassword", name="root", password="another")
        assert await auth(old, "UserList") == AuthOldRevision.text
        assert await auth(old, "UserAdd", name="x", password="x") == AuthOldRevision.text


@pytest.mark.slow
async def test_a_member_without_the_private_key_gives_no_tokens():
    for tokens, words in (
        (JWTSettings("EdDSA", public_key=ED_PUBLIC), CANNOT_SIGN),
        (None, AuthFailed.text),
    ):
        settings = NodeSettings(bcrypt_cost=CHEAP, tokens=tokens)
        async with open_node(settings, password_worker=INLINE) as node:
            await enable(Caller(node))
            given = {"name": "alice", "password": PASSWORDS["alice"]}
            assert await auth(Caller(node), "Authenticate", **given) == words


# -- What somebody may do


@pytest.mark.slow
async def test_both_branches_and_every_depth_of_a_transaction_count(node: RunningNode):
    alice = await log_in(node, "alice")
    bad = [put(b"z"), get(b"z"), delete(b"z"), put(b"a", lease=0, prev_kv=True)]
    root = await log_in(node, "root")
    await done(root, "RoleRevokePermission", role="r", key=b"a", range_end=b"b")
    await grant(root, "r", WRITE, b"a", b"b")
    assert not isinstance(await txn(alice, success=[put(b"a")]), str)
    for operation in [*bad, get(b"a")]:
        for branch in ("success", "failure"):
            assert await txn(alice, **{branch: [operation]}) == PermissionDenied.text
            nested = operation
            for depth in range(4):
                inner = "failure" if depth % 2 else "success"
                nested = pb.RequestOp(request_txn=pb.TxnRequest(**{inner: [nested]}))
                refused = await txn(alice, success=[put(b"a")], failure=[nested])
                assert refused == PermissionDenied.text
    for key in (b"a", b"z"):
        compare = pb.Compare(key=key, target=pb.Compare.VERSION)
        assert await txn(alice, compare=[compare]) == PermissionDenied.text
        nested = pb.RequestOp(request_txn=pb.TxnRequest(compare=[compare]))
        assert await txn(alice, success=[put(b"a"), nested]) == PermissionDenied.text
    assert (await root.get(b"z")).count == 0


async def test_prev_kv_requires_read_permission(node: RunningNode):
    root, alice = await log_in(node, "root"), await log_in(node, "alice")
    await done(root, "RoleRevokePermission", role="r", key=b"a", range_end=b"b")
    await grant(root, "r", WRITE, b"a", b"b")
    assert not isinstance(await alice.put(b"a"), str)
    assert await alice.put(b"a", prev_kv=True) == PermissionDenied.text
    request = pb.DeleteRangeRequest(key=b"a", prev_kv=True)
    path = "/etcdserverpb.KV/DeleteRange"
    assert await alice.call(path, request, pb.DeleteRangeResponse) == PermissionDenied.text
    request.prev_kv = False
    assert (await alice.call(path, request, pb.DeleteRangeResponse)).deleted == 1


async def lease(caller: Caller, name: str, **fields):
    request = getattr(pb, f"Lease{name}Request")(**fields)
    response = getattr(pb, f"Lease{name}Response")
    return await caller.call(f"/etcdserverpb.Lease/Lease{name}", request, response)


async def test_using_a_lease_requires_write_permission_for_all_its_keys(node: RunningNode):
    root, alice = await log_in(node, "root"), await log_in(node, "alice")
    await lease(alice, "Grant", ID=7, TTL=60)
    await alice.put(b"a1", lease=7)
    await root.put(b"z", lease=7)
    assert await alice.put(b"a2", lease=7) == PermissionDenied.text
    assert await txn(alice, success=[put(b"a2", lease=7)]) == PermissionDenied.text
    assert await lease(alice, "Revoke", ID=7) == PermissionDenied.text
    assert await lease(alice, "TimeToLive", ID=7, keys=True) == PermissionDenied.text
    assert (await lease(alice, "TimeToLive", ID=7)).TTL > 0
    assert await lease(alice, "Leases") == PermissionDenied.text
    assert [each.ID for each in (await lease(root, "Leases")).leases] == [7]
    # A lease that is not there is everybody's.
    assert (await lease(alice, "TimeToLive", ID=8, keys=True)).TTL == -1
    await root.call(
        "/etcdserverpb.KV/DeleteRange", pb.DeleteRangeRequest(key=b"z"), pb.DeleteRangeResponse
    )
    assert not isinstance(await lease(alice, "Revoke", ID=7), str)
    assert (await alice.get(b"a1")).count == 0


@pytest.mark.slow
async def test_leases_expire_regardless_of_permissions(node: RunningNode, autojump_clock):
    root = await log_in(node, "root")
    await lease(root, "Grant", ID=7, TTL=5)
    await root.put(b"z", lease=7)
    await trio.sleep(10)
    assert (await root.get(b"z")).count == 0


async def watched(node: RunningNode, caller: Caller, key: bytes, end: bytes) -> str:
    """Why a watch is refused; empty if it is not."""
    path = "/etcdserverpb.Watch/Watch"
    stream = FakeStream()
    stream.context = Context(path, caller.metadata, Peer())
    request = pb.WatchCreateRequest(key=key, range_end=end)
    stream.ask(pb.WatchRequest(create_request=request).SerializeToString())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node.registry.methods[path.encode()].stream, stream)
        response = pb.WatchResponse.FromString(await stream.read())
        nursery.cancel_scope.cancel()
    assert response.created
    return response.cancel_reason


async def test_a_watch_requires_read_permission(node: RunningNode):
    denied = f"rpc error: code = PermissionDenied desc = {PermissionDenied.text}"
    root, alice = await log_in(node, "root"), await log_in(node, "alice")
    assert await watched(node, alice, b"a", b"b") == ""
    for key, end in ((b"a", b"\0"), (b"a", b"c"), (b"b", b""), (b"", b""), (b"", b"\0")):
        assert await watched(node, alice, key, end) == denied
    await grant(root, "r", READ, b"aa", b"\0")
    assert await watched(node, alice, b"a", b"\0") == ""
    assert await watched(node, root, b"", b"\0") == ""
    assert "user name is empty" in await watched(node, Caller(node), b"a", b"")
    assert "invalid auth token" in await watched(node, with_token(node, "x.1"), b"a", b"")


@pytest.mark.slow
async def test_a_long_list_fails_if_users_changed_meanwhile(node: RunningNode):
    root, alice = await log_in(node, "root"), await log_in(node, "alice")
    for first in range(0, 3000, 100):
        operations = [put(b"a%05d" % number) for number in range(first, first + 100)]
        await txn(root, success=operations)
    assert (await alice.get(b"a", b"b")).count == 3000

    async def add_role() -> None:
        while not node.parts.store.pins:
            await trio.lowlevel.checkpoint()
        node.parts.auth.add_role("meanwhile")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(add_role)
        assert await alice.get(b"a", b"b") == AuthOldRevision.text
    assert (await alice.get(b"a", b"b")).count == 3000


async def test_a_write_is_checked_when_it_is_applied(node: RunningNode):
    """Its name and revision travel in the entry; here the change comes between."""
    parts = node.parts
    alice = await log_in(node, "alice")
    who = parts.permissions.identify(Context("", alice.metadata, Peer()))
    entry = parts.proposals.entry(tag_of("put"), pb.PutRequest(key=b"a").SerializeToString(), who)
    await done(await log_in(node, "root"), "RoleAdd", name="another")
    with pytest.raises(AuthOldRevision):
        await parts.proposals.propose_entry(entry)


# -- What is kept, and what must not be


@pytest.mark.slow
async def test_a_restarted_member_knows_its_users(tmp_path: Path):
    settings = NodeSettings(data_dir=tmp_path / "n.etcd", bcrypt_cost=CHEAP)
    async with open_node(settings) as node:
        await enable(Caller(node))
        revision = node.parts.auth.revision
    async with open_node(settings) as node:
        assert await Caller(node).get(b"a") == UserEmpty.text
        alice = await log_in(node, "alice")
        assert not isinstance(await alice.put(b"a"), str)
        assert await alice.put(b"z") == PermissionDenied.text
        assert node.parts.auth.revision == revision


class Listener:
    """A log that keeps every word."""

    def __init__(self) -> None:
        self.words: list[str] = []

    def bind(self, **fields: object) -> Listener:
        self.words.append(repr(fields))
        return self

    def debug(self, message: str, **fields: object) -> None:
        self.words.append(f"{message} {fields!r}")

    info = warning = error = debug


@pytest.mark.slow
async def test_passwords_and_tokens_are_never_logged_or_stored(tmp_path: Path):
    log = Listener()
    settings = NodeSettings(data_dir=tmp_path / "n.etcd", bcrypt_cost=CHEAP)
    async with open_node(settings, log=log) as node:
        await enable(Caller(node))
        callers = [await log_in(node, name) for name in PASSWORDS]
        root = callers[0]
        await done(root, "UserChangePassword", name="bob", password="next-secret")
        await auth(root, "Authenticate", name="alice", password="wrong-secret")
        await auth(root, "UserAdd", name="alice", password="late-secret")
        await auth(with_token(node, "abcdefgh.1"), "UserList")
        tokens = [caller.metadata["token"][0].decode() for caller in callers]
    said = "\n".join(log.words)
    assert "invalid authentication was requested" in said
    for secret in [*PASSWORDS.values(), "next-secret", "wrong-secret", "late-secret", *tokens]:
        assert secret not in said
    stored = everything_under(tmp_path)
    assert b"authUsers" in stored or b"alice" in stored
    assert b"secret" not in stored


def everything_under(directory: Path) -> bytes:
    return b"".join(path.read_bytes() for path in directory.rglob("*") if path.is_file())


async def test_passwords_are_kept_as_etcd_keeps_them(node: RunningNode):
    hashed = node.parts.auth.users["alice"].password
    assert hashed.startswith(b"$2a$04$")
    assert len(hashed) == 60
    assert bcrypt.checkpw(PASSWORDS["alice"].encode(), hashed)
    assert hashed[:29] != node.parts.auth.users["bob"].password[:29], "salted"


async def test_a_password_that_bcrypt_would_truncate_is_rejected(node: RunningNode):
    root = await log_in(node, "root")
    answer = await auth(root, "UserAdd", name="long", password="x" * 73)
    assert answer == "bcrypt: password length exceeds 72 bytes"
    await done(root, "UserAdd", name="long", password="x" * 72)
    await log_in(node, "long", "x" * 72)


@pytest.mark.slow
async def test_the_queue_of_password_checks_is_bounded():
    class Stuck:
        async def run(self, function, *args):
            await trio.sleep_forever()

    passwords = Passwords(Stuck(), random.Random(1), CHEAP)
    clients = Clients(lambda _: "")
    greedy, modest = (clients.named(name, Peer(), 0) for name in ("greedy", "modest"))
    async with trio.open_nursery() as nursery:
        for _ in range(MAX_WAITING):
            nursery.start_soon(passwords.hash, "p", greedy)
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(TooManyRequests):
            await passwords.hash("p", greedy)
        nursery.start_soon(passwords.hash, "p", modest)
        await trio.testing.wait_all_tasks_blocked()
        assert (greedy.refused, modest.refused, modest.waiting) == (1, 0, 1)
        nursery.cancel_scope.cancel()
    with trio.move_on_after(0):
        await passwords.hash("p", greedy)  # they have left the line


class Meddling:
    """Does something while the first password is being hashed, which takes a while."""

    def __init__(self, meddle: Callable[[], None]) -> None:
        self._meddle = meddle
        self.checks = 0

    async def run(self, function, *args):
        self.checks += 1
        if self.checks == 1:
            await trio.sleep(60)
            self._meddle()
        return await INLINE.run(function, *args)


async def test_a_password_that_changes_during_a_login_is_checked_again(
    node: RunningNode, autojump_clock
):
    parts = node.parts
    new = etcdserverpb.AuthUserChangePasswordRequest(name="alice", hashedPassword="bmV3")
    executor = Meddling(lambda: parts.auth.change_password(new))
    node.services.auth.passwords = Passwords(executor, parts.seams.rng, CHEAP)
    answer = await auth(Caller(node), "Authenticate", name="alice", password=PASSWORDS["alice"])
    assert answer == AuthFailed.text
    assert executor.checks == 2


async def test_a_login_that_waits_long_still_succeeds(node: RunningNode, autojump_clock):
    """Also if others change meanwhile, which is no reason to hash his password again."""
    parts = node.parts
    executor = Meddling(lambda: parts.auth.add_role("meanwhile"))
    node.services.auth.passwords = Passwords(executor, parts.seams.rng, CHEAP)
    alice = await log_in(node, "alice")
    assert executor.checks == 1
    assert isinstance(await alice.get(b"a"), etcdserverpb.RangeResponse)


async def test_a_user_without_a_password_cannot_log_in(node: RunningNode):
    root = await log_in(node, "root")
    await done(root, "UserChangePassword", name="alice", password="")
    assert node.parts.auth.users["alice"].password == b""
    for password in ("", PASSWORDS["alice"]):
        answer = await auth(Caller(node), "Authenticate", name="alice", password=password)
        assert answer == AuthFailed.text


async def test_users_can_be_added_before_authentication_is_enabled():
    settings = NodeSettings(bcrypt_cost=CHEAP)
    async with open_node(settings, password_worker=INLINE) as node:
        caller = Caller(node)
        await people(caller)
        assert list((await done(caller, "UserList")).users) == ["alice", "bob", "root"]
        assert list((await done(caller, "RoleList")).roles) == ["r"]
        assert list((await done(caller, "UserGet", name="alice")).roles) == ["r"]
        [permission] = (await done(caller, "RoleGet", role="r")).perm
        assert (permission.permType, permission.key) == (READWRITE, b"a")
        status = await done(caller, "AuthStatus")
        assert (status.enabled, status.authRevision) == (False, 8)
        answer = await auth(caller, "Authenticate", name="alice", password="x")
        assert answer == AuthNotEnabled.text
