"""Roster: who is connected to a member's ports for clients, and who was rejected.

The work is done when a connection opens, shows a new user or is rejected, and when somebody asks.
A call only compares its user with that of the call before.  This module decides which rejections
concern a client that used to work, and `rejections.py` for how long that client is locked out.
"""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

import trio

from trioetcd.actors.auth.store import AuthStore
from trioetcd.server.api.pipeline.permissions import AUTHORIZATION, TOKEN
from trioetcd.server.api.roster.rejections import Attempt, Identity, Rejections
from trioetcd.wire import errors
from trioetcd.wire.net.connection_problems import CERTIFICATE_ALERTS, ConnectionProblem
from trioetcd.wire.net.network import Peer, PeerRecord, host_of
from trioetcd.wire.tls.factory import ServerTLS
from trioetcd.wire.tls.presented import Chain, Presented, bounded, describe

MAX_REASON_CHARACTERS = 200
MAX_USERS = 16  # that are listed for one connection; a proxy's connection may have any number
SLICE_CONNECTIONS = 500  # that a survey counts in one step: about a millisecond
VERDICT_SECONDS = 600  # for which a verdict on a certificate is kept if no file changes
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
        self.visits: dict[Visit, None] = {}

    async def survey(self) -> dict[Caller, Connections]:
        """Count the open connections, and check their certificates by the current files."""
        found: dict[Caller, Connections] = {}
        visits, now = list(self.visits), self.unix_seconds()
        for door in {visit.door for visit in visits}:
            door.refresh(now)
        for number, visit in enumerate(visits, 1):
            refusal = await visit.door.refusal_of(visit, now) if visit.chain else ""
            for user in visit.users or ("",):
                caller = Caller(user, visit.host, visit.certificate, refusal)
                count = found[caller].count + 1 if caller in found else 1
                found[caller] = Connections(visit.host if count > 1 else visit.address, count)
            if not number % SLICE_CONNECTIONS:
                await trio.lowlevel.checkpoint()
        return found


class Door:
    """Enters the clients of a port in the roster."""

    def __init__(self, roster: Roster, tls: ServerTLS | None) -> None:
        self.roster = roster
        self._tls = tls
        self._own_names = tls and tls.own_names()
        self._verdicts: dict[tuple[Chain, bool], str] = {}
        self._verdicts_from: object = None  # what they depend on

    def enter(self, peer: Peer) -> tuple[Peer, Visit]:
        """Return the peer with its record, which the caller has to `close` with the connection."""
        certificate = describe(peer.certificates, self.roster.unix_seconds(), is_verified=True)
        visit = Visit(self, peer, certificate)
        self.roster.visits[visit] = None
        if peer.secure:
            self._notice_new_certificate()
            for identity in _of_handshake(visit.host, visit.certificate, visit.chain):
                self.roster.rejections.accept(identity)
        return replace(peer, record=visit), visit

    def reject(self, address: str, chain: Chain, reason: str, problem: ConnectionProblem) -> None:
        """Record a TLS handshake that has failed."""
        rejections, host = self.roster.rejections, host_of(address)
        certificate, known = describe(chain, self.roster.unix_seconds(), is_verified=False), None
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
        """Forget the verdicts that other CAs, revocations or the time may have changed."""
        basis = self._tls and self._tls.trust(), now // VERDICT_SECONDS
        if basis != self._verdicts_from:
            self._verdicts, self._verdicts_from = {}, basis

    async def refusal_of(self, visit: Visit, now: float) -> str:
        """Why a visit's certificate would be rejected; empty if it would be accepted."""
        key = visit.chain, now > visit.certificate.expires
        refusal = self._verdicts.get(key)
        if refusal is None:
            assert self._tls is not None
            refusal = bounded(self._tls.refusal_of(visit.chain), MAX_REASON_CHARACTERS)
            self._verdicts[key] = refusal
            await trio.lowlevel.checkpoint()
        return refusal


def _of_handshake(host: str, certificate: Presented, chain: Chain) -> list[Identity]:
    """A client may come back with a new certificate, or with the same one from another host."""
    identities = [Identity(host, certificate.subject)]
    if chain:
        identities.append(Identity("", hashlib.sha256(chain[0]).hexdigest()))
    return identities


class Visit(PeerRecord):
    """One open connection."""

    __slots__ = (
        "_began_open",
        "_has_lacked_login",
        "_is_login",
        "_login_name",
        "_name",
        "_user",
        "address",
        "certificate",
        "chain",
        "door",
        "host",
        "users",
    )

    def __init__(self, door: Door, peer: Peer, certificate: Presented) -> None:
        self.door = door
        self.address, self.host = peer.address, host_of(peer.address)
        self.chain, self.certificate = peer.certificates, certificate
        self.users: tuple[str, ...] = ()
        self._name = peer.common_name  # the latest user, or the one that the certificate names
        self._user: str | None = None  # the same, if it was accepted and not rejected since
        self._is_login = False  # whether that user has logged in
        self._login_name = ""  # the latest user that has logged in
        self._began_open = not door.roster.auth.enabled
        self._has_lacked_login = False

    def close(self) -> None:
        del self.door.roster.visits[self]
        self._end_lack_of_login()

    def accepted(self, user: str, *, is_login: bool) -> None:
        if user != self._user or is_login != self._is_login:
            self._name = self._user = user
            self._is_login = is_login
            if len(self.users) < MAX_USERS and bounded(user) not in self.users:
                self.users += (bounded(user),)
            self.door.roster.rejections.accept(self._identity(user))
            if is_login:
                self._login_name = user
                self.door.roster.rejections.accept(self._identity(user, is_login=True))
            self._end_lack_of_login()

    def refused(self, error: errors.EtcdError, metadata: Mapping[str, tuple[bytes, ...]]) -> None:
        if isinstance(error, errors.UserEmpty):
            self.lacks_login(str(error))
        elif isinstance(error, _BAD_TOKEN):
            token = metadata.get(TOKEN) or metadata.get(AUTHORIZATION)
            if token is not None:  # otherwise permissions have changed during the call
                self._reject(self._login_name, str(error), hash(token), is_login=True)
        elif isinstance(error, _DENIED) and self.door.roster.auth.enabled:
            if not self._name:  # a certificate without a common name, and no token
                self.lacks_login(f"it has not logged in: {error}")
            elif self._name not in self.door.roster.auth.users:
                self._reject(self._name, NO_SUCH_USER, is_login=False)
            elif isinstance(error, errors.PermissionDenied):  # its other calls may well work
                self._record(self._name, str(error), None)

    def refused_login(self, user: str, reason: str) -> None:
        self._reject(user, reason, is_login=True)

    def lacks_login(self, reason: str) -> None:
        """Probes lack one too, so it counts only on a connection from before authentication."""
        has_worked = self._began_open and not self.users
        self._has_lacked_login |= has_worked
        self._record("", reason, self._identity("") if has_worked else None)

    def _end_lack_of_login(self) -> None:
        if self._has_lacked_login:
            self._has_lacked_login = False
            self.door.roster.rejections.accept(self._identity(""))

    def _reject(self, user: str, reason: str, token: int | None = None, *, is_login: bool) -> None:
        self._user, identity = None, self._identity(user, is_login=is_login)
        has_worked = user and self.door.roster.rejections.has_accepted(identity)
        self._record(user, reason, identity if has_worked else None, token)

    def _record(
        self, user: str, reason: str, identity: Identity | None, token: int | None = None
    ) -> None:
        attempt = Attempt(self.host, self.certificate, bounded(user), reason)
        self.door.roster.rejections.reject(attempt, trio.current_time(), identity, token)

    def _identity(self, user: str, *, is_login: bool = False) -> Identity:
        return Identity(self.host, self.certificate.subject, bounded(user), is_login)
