"""Who the user of a call is, for each kind of credentials.  No member runs."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from tests.actors.auth.world import Rows, change_password, enabled, now
from trioetcd import errors
from trioetcd.actors.auth.access_checks import AccessChecks
from trioetcd.actors.auth.tokens import ANONYMOUS, Principal
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.server.api.pipeline.permissions import GATEWAY, Permissions
from trioetcd.wire.errors import AuthOldRevision, InvalidAuthToken
from trioetcd.wire.net.network import PeerRecord

TIMEOUT = 7


class Member:
    """It applies one entry in a second.  A token is "USER,INDEX,REVISION", as `token` makes it."""

    def __init__(self, *, trusts_certificates: bool = False) -> None:
        self.store, self.applied, self.is_stopped = enabled(), 0, False
        self.committed: int | None = None  # for linearizable reads; None: they fail
        checks = AccessChecks(self.store, LeaseTable(Rows(), min_ttl=1))
        self.permissions = Permissions(
            checks,
            self,
            lambda index: index <= self.applied,
            self._wait_applied,
            self._wait_current,
            trusts_certificates=trusts_certificates,
            timeout=TIMEOUT,
        )

    def token(self, user: str, index: int = 0, ahead: int = 0):
        return context({"token": f"{user},{index},{self.store.revision + ahead}"})

    def identify(self, token: str, revision: int) -> Principal | None:
        user, _, signed_at = token.split(",")
        return Principal(user, int(signed_at or revision)) if user else None

    def known_at(self, token: str) -> int:
        index = int(token.split(",")[1])
        return index if index > self.applied else 0

    async def _wait_applied(self, index: int) -> None:
        if self.is_stopped:
            raise ActorStopped("mvcc")
        await trio.sleep(index - self.applied)
        self.applied = index

    async def _wait_current(self) -> None:
        if self.committed is None:
            raise errors.RequestTimeout
        await self._wait_applied(self.committed)
        self.store.add_role(f"added at {self.store.revision}")


def context(metadata: dict[str, str], *, secure: bool = True):
    """A call with a certificate for root."""
    values = {name: [value.encode("latin-1"), b"root,0,"] for name, value in metadata.items()}
    peer = SimpleNamespace(secure=secure, common_name="root", record=PeerRecord())
    return SimpleNamespace(metadata=values, peer=peer)


@pytest.mark.parametrize(
    ("call", "trusts", "user"),
    [
        (context({}), True, "root"),
        (context({}), False, None),
        (context({}, secure=False), True, None),
        (context({GATEWAY: "*/*"}), True, None),
        (context({"authorization": "Bearer alice,0,"}), True, "alice"),
        (context({"authorization": "root,0,", "token": "é,0,"}), True, "é"),
    ],
)
async def test_a_token_counts_first_and_a_certificate_only_if_it_is_the_callers_own(
    call, trusts, user
):
    member = Member(trusts_certificates=trusts)
    assert member.permissions.name_of(call) == (user or "")
    if user:
        assert await member.permissions.require_known(call) == now(member.store, user)
    else:
        with pytest.raises(errors.UserEmpty):
            await member.permissions.require_known(call)
    member.store.disable()
    assert await member.permissions.require_known(call) is ANONYMOUS


@pytest.mark.parametrize(
    ("token", "error"),
    [
        (("",), InvalidAuthToken),
        (("alice", TIMEOUT - 1), None),
        (("alice", TIMEOUT + 1), InvalidAuthToken),
        (("alice", 0, 1), None),
        (("alice", 0, 2), AuthOldRevision),
    ],
)
async def test_a_token_counts_only_once_the_member_has_caught_up_with_it(
    token, error, autojump_clock
):
    member = Member()
    member.committed = 0 if token[2:] else None
    call, permissions = member.token(*token), member.permissions
    assert permissions.name_of(call) == ""
    with pytest.raises(InvalidAuthToken):
        permissions.identify_now(call)
    if error:
        with pytest.raises(error):
            await permissions.who(call)
    else:
        assert await permissions.who(call) == now(member.store, "alice")


@pytest.mark.parametrize(
    ("index", "committed", "seconds", "is_valid"),
    [(3, 0, 0, False), (3, 2, 2, False), (3, 3, 3, True), (3, 5, 3, True), (3, None, 3, True)],
)
async def test_a_token_is_refused_once_a_linearizable_read_has_not_brought_its_entry(
    index, committed, seconds, is_valid, autojump_clock
):
    """The member applies one entry in each second."""
    member, began = Member(), trio.current_time()
    member.committed = committed
    with nullcontext() if is_valid else pytest.raises(InvalidAuthToken):
        await member.permissions.who(member.token("alice", index))
    assert trio.current_time() - began == seconds


async def test_the_wait_for_an_entry_fails_at_its_timeout_or_when_the_member_stops(autojump_clock):
    member = Member()
    for member.is_stopped, error in ((False, InvalidAuthToken), (True, errors.Stopped)):
        with pytest.raises(error):
            await member.permissions.reached(TIMEOUT + 1)


def test_every_check_notices_a_new_password():
    member = Member()
    who, permissions = now(member.store, "alice"), member.permissions
    checks = {
        permissions.identify: member.token("alice"),
        permissions.known: who,
        permissions.recheck: who,
        permissions.unchanged_since: who.revision,
    }
    for check, argument in checks.items():
        check(argument)
    change_password(member.store, "alice")
    for check, argument in checks.items():
        with pytest.raises(AuthOldRevision):
            check(argument)
    member.store.disable()
    permissions.unchanged_since(who.revision)
    permissions.recheck(ANONYMOUS)


async def test_a_watch_needs_its_whole_range():
    member = Member()
    call, require_read = member.token("alice"), member.permissions.require_read
    assert await require_read(call, b"a", b"c") == now(member.store, "alice")
    with pytest.raises(errors.PermissionDenied):
        await require_read(call, b"a", b"d")


@pytest.mark.parametrize("wrap", [Permissions.unary, Permissions.stream])
async def test_the_handler_of_a_method_for_root_runs_for_no_other_user(wrap):
    member, handled = Member(), []

    async def handler(call):
        handled.append(call)

    assert wrap(member.permissions, "/etcdserverpb.Auth/Authenticate", handler) is handler
    checked = wrap(member.permissions, "/etcdserverpb.Maintenance/Snapshot", handler)
    with pytest.raises(errors.PermissionDenied):
        await checked(SimpleNamespace(context=member.token("alice")))
    await checked(call := SimpleNamespace(context=member.token("root")))
    assert handled == [call]
