"""Roster: who is connected to a member's ports for clients, and who was rejected.

The work is done when a connection opens, shows a new user or is rejected, and when somebody asks.
A call only compares its user with that of the call before.

Each port reports its TLS handshakes to a `PortRoster`, which gives every accepted connection a
`ConnectionRecord`.  That record is then notified of each user that the permission checks accept,
and of each call that fails.  `Roster.survey` counts the records for `ctl clients`.

Anybody can cause a rejection, so it matters most if it hits a client that *has worked* before.  A
client is recognized by its `Identity`: its host and its certificate's subject, and after the
handshake also its user.  This module reports each identity that is accepted to `Rejections`.  With
each rejection it passes the identity if that client has worked, and otherwise None.  `Rejections`
counts such a client as *locked out* until the same identity is accepted again.
"""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

import trio

from trioetcd.actors.auth.store import AuthStore
from trioetcd.actors.auth.usage import Access, denied_access
from trioetcd.server.api.pipeline.permissions import AUTHORIZATION, TOKEN
from trioetcd.server.api.roster.rejections import (
    LOCKED_OUT_SECONDS,
    Attempt,
    Identity,
    Rejection,
    Rejections,
)
from trioetcd.wire import errors
from trioetcd.wire.net.connection_problems import CERTIFICATE_ALERTS, ConnectionProblem
from trioetcd.wire.net.network import Peer, PeerRecord, host_of
from trioetcd.wire.tls.factory import ServerTLS
from trioetcd.wire.tls.presented import MAX_NAME_CHARACTERS, Chain, Presented, bounded, describe

MAX_REASON_CHARACTERS = 200
MAX_USERS = 16  # that are listed for one connection; a proxy's connection may have any number
SLICE_CONNECTIONS = 500  # that a survey counts in one step: about a millisecond
RECHECK_SECONDS = 600  # after which a survey checks a certificate again, even if no file changes
NO_SUCH_USER = "the user does not exist"
DISTRUSTED = "it does not accept this member's certificate"
_BAD_TOKEN = (errors.InvalidAuthToken, errors.AuthOldRevision)
_DENIED = (errors.PermissionDenied, errors.UserNotFound)


class Caller(NamedTuple):
    """The connections of a survey are counted by these properties."""

    user: str  # empty if no call has had one
    host: str
    certificate: Presented
    refusal: str  # why the certificate would be rejected at the next connection; usually empty


@dataclass(slots=True)
class Connections:
    address: str  # with the port only if there is a single connection
    count: int = 1


class Roster:
    """The clients of one member."""

    def __init__(self, auth: AuthStore, unix_seconds: Callable[[], float]) -> None:
        self.auth = auth
        self.unix_seconds = unix_seconds
        self.rejections = Rejections(trio.current_time())
        self.records: dict[ConnectionRecord, None] = {}

    async def survey(self) -> dict[Caller, Connections]:
        """Count the open connections, and check their certificates by the current files."""
        found: dict[Caller, Connections] = {}
        records, now = list(self.records), self.unix_seconds()
        for port in {record.port for record in records}:
            port.refresh(now)
        for number, record in enumerate(records, 1):
            refusal = await record.port.refusal_of(record, now) if record.chain else ""
            for user in record.users or ("",):
                caller = Caller(user, record.host, record.certificate, refusal)
                count = found[caller].count + 1 if caller in found else 1
                found[caller] = Connections(record.host if count > 1 else record.address, count)
            if not number % SLICE_CONNECTIONS:
                await trio.lowlevel.checkpoint()
        return found

    def has_lost_permission(self, row: Rejection, now: float) -> bool:
        """Whether a recent call was refused for a permission that was used, and is not back."""
        is_recent = now - row.last < LOCKED_OUT_SECONDS
        return is_recent and row.lost is not None and self.auth.has_lost(row.lost)


class PortRoster:
    """Enters the clients of a port in the roster."""

    def __init__(self, roster: Roster, tls: ServerTLS | None) -> None:
        self.roster = roster
        self._tls = tls
        self._own_names = tls and tls.own_names()
        # The results of `refusal_of`, by the chain and whether its certificate has expired.
        self._refusals: dict[tuple[Chain, bool], str] = {}
        self._refusals_basis: object = None  # the trusted files and the period for which they hold

    def enter(self, peer: Peer) -> tuple[Peer, ConnectionRecord]:
        """Return the peer with its record, which the caller has to `close` with the connection."""
        certificate = describe(peer.certificates, self.roster.unix_seconds(), is_verified=True)
        record = ConnectionRecord(self, peer, certificate)
        self.roster.records[record] = None
        if peer.secure:
            self._notice_new_certificate()
            for identity in _of_handshake(record.host, record.certificate, record.chain):
                self.roster.rejections.accept(identity)
        return replace(peer, record=record), record

    def reject(self, address: str, chain: Chain, reason: str, problem: ConnectionProblem) -> None:
        """Record a TLS handshake that has failed."""
        rejections, host = self.roster.rejections, host_of(address)
        certificate = describe(chain, self.roster.unix_seconds(), is_verified=False)
        known = None  # the client's identity, if it has worked
        self._notice_new_certificate()
        if chain:
            identities = _of_handshake(host, certificate, chain)
            # A restart makes the member forget its clients, but an expired certificate still shows
            # that it was issued for this cluster.
            has_worked = any(map(rejections.has_accepted, identities))
            if has_worked or (self._tls and self._tls.has_only_expired(chain)):
                known = identities[0]
        elif problem in CERTIFICATE_ALERTS:
            # The client gives up before it says who it is.
            known = rejections.missing_since_new_certificate(host)
            reason = f"{DISTRUSTED}: {reason}"
        attempt = Attempt(host, certificate, "", bounded(reason, MAX_REASON_CHARACTERS))
        rejections.reject(attempt, trio.current_time(), known)

    def _notice_new_certificate(self) -> None:
        if self._tls and (names := self._tls.own_names()) != self._own_names:
            self._own_names = names
            self.roster.rejections.note_new_certificate()

    def refresh(self, now: float) -> None:
        """Forget the results of `refusal_of` if CAs, revocations or the time may change them."""
        basis = self._tls and self._tls.trust(), now // RECHECK_SECONDS
        if basis != self._refusals_basis:
            self._refusals, self._refusals_basis = {}, basis

    async def refusal_of(self, record: ConnectionRecord, now: float) -> str:
        """Why a connection's certificate would be rejected; empty if it would be accepted."""
        key = record.chain, now > record.certificate.expires
        refusal = self._refusals.get(key)
        if refusal is None:
            assert self._tls is not None
            refusal = bounded(self._tls.refusal_of(record.chain), MAX_REASON_CHARACTERS)
            self._refusals[key] = refusal
            await trio.lowlevel.checkpoint()
        return refusal


def _of_handshake(host: str, certificate: Presented, chain: Chain) -> list[Identity]:
    """A client may come back with a new certificate, or with the same one from another host."""
    identities = [Identity(host, certificate.subject)]
    if chain:
        identities.append(Identity("", hashlib.sha256(chain[0]).hexdigest()))
    return identities


def _keys_of(access: Access) -> str:
    """The key or the range of an access, as a short text."""
    key, end = access.key[: MAX_NAME_CHARACTERS + 1], access.range_end[: MAX_NAME_CHARACTERS + 1]
    keys = (key,) if end in (b"", key + b"\0") else (key, end)
    return " to ".join(f'"{bounded(one.decode(errors="backslashreplace"))}"' for one in keys)


class ConnectionRecord(PeerRecord):
    """One open connection, and the users that its calls have had.

    A user is proved either by a *login*, which is a password or a token, or by the common name of
    the certificate.  The two are different identities, since one may work while the other fails.

    A connection that was opened before authentication was enabled has worked without any user.  If
    its calls then fail for the lack of a login, it counts as locked out under the empty user name,
    until it shows a user or closes.
    """

    __slots__ = (
        "_accepted_user",
        "_has_lacked_login",
        "_is_login",
        "_latest_login",
        "_latest_user",
        "_predates_auth",
        "address",
        "certificate",
        "chain",
        "host",
        "port",
        "users",
    )

    def __init__(self, port: PortRoster, peer: Peer, certificate: Presented) -> None:
        self.port = port
        self.address, self.host = peer.address, host_of(peer.address)
        self.chain, self.certificate = peer.certificates, certificate
        self.users: tuple[str, ...] = ()
        self._latest_user = peer.common_name  # until a call has shown a user
        # None after a rejection, so that the next acceptance is reported even for the same user.
        self._accepted_user: str | None = None
        self._is_login = False  # whether that user has logged in
        self._latest_login = ""  # the latest user that has logged in
        self._predates_auth = not port.roster.auth.enabled
        self._has_lacked_login = False  # it is locked out under the empty user name

    def close(self) -> None:
        del self.port.roster.records[self]
        self._end_lack_of_login()

    def accepted(self, user: str, *, is_login: bool) -> None:
        if user != self._accepted_user or is_login != self._is_login:
            self._latest_user = self._accepted_user = user
            self._is_login = is_login
            if len(self.users) < MAX_USERS and bounded(user) not in self.users:
                self.users += (bounded(user),)
            self.port.roster.rejections.accept(self._identity(user))
            if is_login:
                self._latest_login = user
                self.port.roster.rejections.accept(self._identity(user, is_login=True))
            self._end_lack_of_login()

    def refused(
        self, error: errors.EtcdError, path: str, metadata: Mapping[str, tuple[bytes, ...]]
    ) -> None:
        method = path.rpartition("/")[2]
        if isinstance(error, errors.UserEmpty):
            self.lacks_login(str(error), method)
        elif isinstance(error, _BAD_TOKEN):
            token = metadata.get(TOKEN) or metadata.get(AUTHORIZATION)
            if token is not None:  # otherwise permissions have changed during the call
                user = self._latest_login
                self._reject_user(user, str(error), method, hash(token), is_login=True)
        elif access := denied_access(error):
            self._deny(access.user, str(error), method, access)
        elif isinstance(error, _DENIED) and self.port.roster.auth.enabled:
            if not self._latest_user:  # a certificate without a common name, and no token
                self.lacks_login(f"it has not logged in: {error}", method)
            elif self._latest_user not in self.port.roster.auth.users:
                self._reject_user(self._latest_user, NO_SUCH_USER, method, is_login=False)
            elif isinstance(error, errors.PermissionDenied):
                self._deny(self._latest_user, str(error), method, None)

    def lost_watch(self, denial: errors.EtcdError) -> None:
        access = denied_access(denial)
        if access is not None and access.user in self.port.roster.auth.users:
            self._deny(access.user, str(denial), "Watch", access)

    def refused_login(self, user: str, reason: str) -> None:
        self._reject_user(user, reason, "", is_login=True)

    def lacks_login(self, reason: str, method: str = "") -> None:
        """Strangers have no login either, so only a connection that has worked counts."""
        has_worked = self._predates_auth and not self.users
        self._has_lacked_login |= has_worked
        self._add_rejection("", reason, method, self._identity("") if has_worked else None)

    def _deny(self, user: str, reason: str, method: str, access: Access | None) -> None:
        """Record the lack of a permission.  The client's other calls may well work."""
        roster = self.port.roster
        attempt = Attempt(self.host, self.certificate, bounded(user), reason, method)
        call = f"{method} {_keys_of(access)}" if access and access.key else method
        lost = access if access and roster.auth.has_lost(access) else None
        roster.rejections.reject(attempt, trio.current_time(), None, call=call, lost=lost)

    def _end_lack_of_login(self) -> None:
        if self._has_lacked_login:
            self._has_lacked_login = False
            self.port.roster.rejections.accept(self._identity(""))

    def _reject_user(
        self, user: str, reason: str, method: str, token: int | None = None, *, is_login: bool
    ) -> None:
        """Record that a user's credentials were refused; `token` is a hash of the refused token."""
        self._accepted_user = None
        identity = self._identity(user, is_login=is_login)
        has_worked = user and self.port.roster.rejections.has_accepted(identity)
        self._add_rejection(user, reason, method, identity if has_worked else None, token)

    def _add_rejection(
        self,
        user: str,
        reason: str,
        method: str,
        identity: Identity | None,
        token: int | None = None,
    ) -> None:
        attempt = Attempt(self.host, self.certificate, bounded(user), reason)
        self.port.roster.rejections.reject(
            attempt, trio.current_time(), identity, token, call=method
        )

    def _identity(self, user: str, *, is_login: bool = False) -> Identity:
        return Identity(self.host, self.certificate.subject, bounded(user), is_login)
