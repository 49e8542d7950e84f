"""Permission rules: finds the user of a call, and checks whether the user may make it.

Every method of the registry has a rule here; a method without one cannot be registered.  Writes and
changes of users and roles are checked when they are applied: here they only get the user's name.
Source: etcd server/etcdserver/api/v3rpc/auth.go, maintenance.go, key.go; v3_server.go.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum
from typing import Protocol

import trio

from trioetcd.actors.auth.access_checks import AccessChecks
from trioetcd.actors.auth.tokens import ANONYMOUS, Principal
from trioetcd.actors.kernel import ActorStopped
from trioetcd.wire.errors import AuthOldRevision, EtcdError, InvalidAuthToken, Stopped, UserEmpty
from trioetcd.wire.grpc.server.service import Context, ServerStream, UnaryCall
from trioetcd.wire.support.tasks import background_tasks

TOKEN, AUTHORIZATION = "token", "authorization"  # metadata, read in this order
BEARER = "Bearer "
GATEWAY = "grpcgateway-accept"  # metadata of calls that the gateway makes for its clients


class Rule(Enum):
    OPEN = "allowed without a user"
    ROOT = "users with the role root"
    OWN = "checked by the handler: a known user, or the keys in the request"
    APPLIED = "checked when it is applied"


def _rules() -> dict[str, Rule]:
    of_service = {
        "/etcdserverpb.KV/": {
            Rule.OWN: "Range RangeStream Put DeleteRange Txn",
            Rule.ROOT: "Compact",
        },
        "/etcdserverpb.Watch/": {Rule.OWN: "Watch"},
        "/etcdserverpb.Lease/": {
            Rule.OWN: "LeaseGrant LeaseRevoke LeaseTimeToLive LeaseLeases LeaseKeepAlive",
        },
        "/etcdserverpb.Cluster/": {
            Rule.OWN: "MemberList",
            Rule.ROOT: "MemberAdd MemberRemove MemberUpdate MemberPromote",
        },
        "/etcdserverpb.Maintenance/": {
            Rule.OWN: "Alarm Status HashKV",
            Rule.ROOT: "Defragment Hash Snapshot MoveLeader Downgrade",
        },
        "/etcdserverpb.Auth/": {
            Rule.OPEN: "Authenticate",
            Rule.APPLIED: "AuthEnable AuthDisable AuthStatus UserAdd UserGet UserList UserDelete "
            "UserChangePassword UserGrantRole UserRevokeRole RoleAdd RoleGet RoleList RoleDelete "
            "RoleGrantPermission RoleRevokePermission",
        },
        "/learnerpb.Learners/": {Rule.ROOT: "Add AddReplica"},
        "/monitorpb.Monitor/": {Rule.OWN: "Identify Metrics ProbeVoters", Rule.ROOT: "Clients"},
        "/quotapb.Quotas/": {Rule.ROOT: "Set Remove List"},
        # These consist of calls of the services above, each of which is checked.
        "/v3lockpb.Lock/": {Rule.OWN: "Lock Unlock"},
        "/v3electionpb.Election/": {Rule.OWN: "Campaign Proclaim Leader Observe Resign"},
        "/grpc.health.v1.Health/": {Rule.OPEN: "Check Watch List"},
        "/grpc.reflection.v1.ServerReflection/": {Rule.OPEN: "ServerReflectionInfo"},
        "/grpc.reflection.v1alpha.ServerReflection/": {Rule.OPEN: "ServerReflectionInfo"},
    }
    return {
        service + name: rule
        for service, rules in of_service.items()
        for rule, names in rules.items()
        for name in names.split()
    }


RULES = _rules()


class AuthRevision(int):
    """An auth revision to wait for, where other tokens name a log index."""


class NotYetApplied(Exception):
    """The token needs an entry that this member has not applied yet.

    `index` is that entry's log index, or else the `AuthRevision` that the token names.
    """

    def __init__(self, index: int) -> None:
        super().__init__(index)
        self.index = index


class TokenLookup(Protocol):
    """Looks up tokens: `SimpleTokens` or `JWTTokens`."""

    def identify(self, token: str, revision: int) -> Principal | None: ...

    def known_at(self, token: str) -> int:
        """The log index that must be applied before the token can be looked up; 0 if none must."""
        ...


class Permissions:
    def __init__(
        self,
        checks: AccessChecks,
        tokens: TokenLookup,
        has_applied: Callable[[int], bool],
        wait_applied: Callable[[int], Awaitable[None]],
        wait_current: Callable[[], Awaitable[None]],
        *,
        trusts_certificates: bool,
        timeout: float,
    ) -> None:
        """`trusts_certificates`: a verified client certificate's common name is its user.

        `timeout`: seconds to wait for the entry that made a token.  `wait_current` waits until all
        that is committed is applied; see `Reads.current`.
        """
        self.checks = checks
        self.auth = checks.auth
        self._tokens = tokens
        self._has_applied = has_applied
        self._wait_applied = wait_applied
        self._trusts_certificates = trusts_certificates
        self._timeout = timeout
        self._wait_current = wait_current

    # -- Identifying the user

    def identify(self, context: Context) -> Principal:
        """The user of a call; ANONYMOUS without credentials, or while authentication is off.

        Raises:
            InvalidAuthToken: the token is unknown or has expired.
            AuthOldRevision: the token is older than a change of the user, such as a new password.
            NotYetApplied: this member has yet to apply the entry that made the token.
        """
        if not self.auth.enabled:
            return ANONYMOUS
        metadata = context.metadata
        given = metadata.get(TOKEN) or metadata.get(AUTHORIZATION)
        if given is None:
            certified = self._by_certificate(context)
            if certified.username in self.auth.users:
                context.peer.record.accepted(certified.username, is_login=False)
            return certified
        token = given[0].decode("latin-1").removeprefix(BEARER)
        index = self._tokens.known_at(token)
        if index:
            raise NotYetApplied(index)
        who = self._tokens.identify(token, self.auth.revision)
        if who is None:
            raise InvalidAuthToken
        if who.revision > self.auth.revision:
            raise NotYetApplied(AuthRevision(who.revision))
        if who.username in self.auth.users:  # unknown users are refused by the permission check
            self.auth.require_valid(who)
            context.peer.record.accepted(who.username, is_login=True)
        return who

    def name_of(self, context: Context) -> str:
        """The name of a call's user; empty if there is none, or the credentials are not valid."""
        try:
            return self.identify(context).username
        except EtcdError, NotYetApplied:
            return ""

    def certified_name(self, context: Context) -> str:
        """The user that a call's certificate names, even while authentication is off.

        It is empty if the call has a token, which counts instead.
        """
        has_token = TOKEN in context.metadata or AUTHORIZATION in context.metadata
        return "" if has_token else self._by_certificate(context).username

    def _by_certificate(self, context: Context) -> Principal:
        """The user named by the client's certificate; none for gateways, which call for others."""
        peer = context.peer
        if not self._trusts_certificates or not peer.secure or GATEWAY in context.metadata:
            return ANONYMOUS
        return Principal(peer.common_name, self.auth.revision)

    async def who(self, context: Context) -> Principal:
        """`identify`, after waiting for entries that must be applied first."""
        try:
            return self.identify(context)
        except NotYetApplied as early:
            await self.reached(early.index)
        return self.identify_now(context)

    def identify_now(self, context: Context) -> Principal:
        """`identify`, for a call that cannot wait for entries any more."""
        try:
            return self.identify(context)
        except NotYetApplied:
            raise InvalidAuthToken from None

    async def reached(self, index: int) -> None:
        """Wait until the log is applied up to an index that a token names.

        Raises:
            InvalidAuthToken: the cluster's log has no such index, as after a restore, or this
                member has not reached it in time.
            AuthOldRevision: the cluster's auth store never reached this revision, as when an
                older backup was restored.
        """
        try:
            with trio.move_on_after(self._timeout) as waiting:
                if isinstance(index, AuthRevision):
                    await self._wait_current()
                    if index > self.auth.revision:
                        raise AuthOldRevision
                else:
                    await self._applied_if_committed(index)
        except ActorStopped:
            raise Stopped from None
        if waiting.cancelled_caught:
            raise InvalidAuthToken

    async def _applied_if_committed(self, index: int) -> None:
        """Wait for an entry.  Raises InvalidAuthToken once a linearizable read has not brought it.

        A token is issued after its entry is committed, so such a read covers every real token.  A
        read that fails proves nothing, and the entry may still arrive.
        """
        waiting = trio.CancelScope()

        async def stop_waiting_when_current() -> None:
            with suppress(EtcdError):
                await self._wait_current()
                waiting.cancel()

        async with background_tasks(stop_waiting_when_current):
            with waiting:
                await self._wait_applied(index)
        if not self._has_applied(index):
            raise InvalidAuthToken

    # -- Permissions of the user.  Without authentication, everything is allowed

    async def require_known(self, context: Context) -> Principal:
        """Return the call's user.  Raises EtcdError if authentication is on and there is none."""
        return self.known(await self.who(context))

    def known(self, who: Principal) -> Principal:
        """Like `require_known`, for a user that has been identified."""
        if self.auth.enabled and who is ANONYMOUS:
            raise UserEmpty
        self.auth.require_valid(who)
        return who

    async def require_root(self, context: Context) -> None:
        if self.auth.enabled:
            self.auth.require_root(await self.who(context))

    async def require_read(self, context: Context, key: bytes, range_end: bytes) -> Principal:
        """Check that the user may read a range, as a watch requires.  Raises EtcdError."""
        who = await self.who(context)
        self.auth.require_read(who, key, range_end)
        return who

    def unchanged_since(self, revision: int) -> None:
        """Raise AuthOldRevision if users or roles have changed since this auth revision."""
        if self.auth.enabled and self.auth.revision != revision:
            raise AuthOldRevision

    def recheck(self, who: Principal) -> None:
        """Check after a long read.  Raises AuthOldRevision if permissions changed meanwhile."""
        if who.revision and who.revision != self.auth.revision:
            raise AuthOldRevision

    # -- Rules of all methods

    def unary(
        self, path: str, handler: Callable[[UnaryCall], Awaitable[bytes]]
    ) -> Callable[[UnaryCall], Awaitable[bytes]]:
        check = self._check_of(path)
        if check is None:
            return handler

        async def allowed(call: UnaryCall) -> bytes:
            if self.auth.enabled:
                await check(call.context)
            return await handler(call)

        return allowed

    def stream(
        self, path: str, handler: Callable[[ServerStream], Awaitable[None]]
    ) -> Callable[[ServerStream], Awaitable[None]]:
        check = self._check_of(path)
        if check is None:
            return handler

        async def allowed(stream: ServerStream) -> None:
            if self.auth.enabled:
                await check(stream.context)
            await handler(stream)

        return allowed

    def _check_of(self, path: str) -> Callable[[Context], Awaitable[object]] | None:
        """The rule of a method.  Raises KeyError if it has none."""
        return self.require_root if RULES[path] is Rule.ROOT else None
