"""Tokens of users: requested once for all waiting calls, and again when a token expires.

A refusal does not prove that a token has expired.  A member of Go's etcd also refuses a new token
until it has applied the login, and the token of a further login would be just as new.  So
`TokenRefusals` takes turns between logging in and trying the same token after a pause.

Source: etcd client/v3/client.go (getToken), retry_interceptor.go (shouldRefreshToken).
"""

import inspect
from collections.abc import Awaitable, Callable
from enum import Enum, auto
from math import inf

import trio

from trioetcd.client.transport.callers import on_callers_thread
from trioetcd.client.transport.nursery import calling_program
from trioetcd.wire.errors import (
    AuthNotEnabled,
    AuthOldRevision,
    EtcdError,
    InvalidAuthToken,
    PermissionDenied,
    UserEmpty,
)
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.pb import etcdserverpb

AUTHENTICATE = "/etcdserverpb.Auth/Authenticate"
# Errors after which a new token may help; the last one if authentication was off when the client
# asked for a token.
STALE = (InvalidAuthToken, AuthOldRevision, UserEmpty)
# etcd 3.4 and early 3.5 deny a watch with a bad token, and a call without a token may be denied to
# the user of its certificate.
NEEDS_TOKEN = (*STALE, PermissionDenied)
MAX_AUTH_CHANGES = 20  # of users and roles during a single call

type Kind = type[etcdserverpb.AuthenticateResponse]
type Call = Callable[[str, bytes, Kind, Headers], Awaitable[etcdserverpb.AuthenticateResponse]]


class Step(Enum):
    """What to do about a refused token."""

    LOG_IN = auto()
    PAUSE = auto()  # and then send the same token again
    GIVE_UP = auto()


class TokenRefusals:
    """The refused tokens of one call or stream.  Pure: callers pass the time.

    A call that is refused for its token has had no effect, so it may be repeated.  The same holds
    for a call during which users or roles changed, also of users with certificates.
    """

    def __init__(self, seconds: float, *, has_token: bool) -> None:
        """`seconds`: for how long to keep trying after the first refusal."""
        self.pauses = 0
        self._seconds = seconds
        self._has_token = has_token
        self._until = inf
        self._refusals = 0
        self._changes = 0  # of users or roles

    def next_step(self, error: EtcdError, now: float) -> Step:
        """What to do after a member has refused the call's credentials.

        A change of users or roles needs only a new login.  After other refusals, logins alternate
        with pauses, in which the member can learn of the token, until the time is up.
        """
        if isinstance(error, AuthOldRevision) and self._changes < MAX_AUTH_CHANGES:
            self._changes += 1
            return Step.LOG_IN
        if not self._has_token:
            return Step.GIVE_UP
        self._refusals += 1
        if self._refusals == 1:
            self._until = now + self._seconds
            return Step.LOG_IN
        if now >= self._until or isinstance(error, UserEmpty):  # no token reaches the member
            return Step.GIVE_UP
        if self._refusals % 2:
            return Step.LOG_IN
        self.pauses += 1
        return Step.PAUSE


class GivenToken:
    """A token that the program has given, such as a JWT.  It cannot be renewed."""

    user = ""  # only the server knows the token's user

    def __init__(self, token: str) -> None:
        self._metadata: Headers = ((b"token", token.encode()),)

    @property
    def latest(self) -> Headers:
        return self._metadata

    async def metadata(self, call: Call) -> Headers:
        return self._metadata

    async def renew(self, call: Call, stale: Headers | None) -> Headers:
        return self._metadata


class _LogIn:
    """A running log-in, and the calls that wait for it."""

    def __init__(self) -> None:
        self.done = trio.Event()
        self.metadata: Headers | None = None
        # With neither token nor error it was cancelled, and another call must log in.
        self.error: EtcdError | None = None


class Credentials:
    """A user's name and password; a function as `password` is called for each log-in."""

    def __init__(self, user: str, password: str | Callable[[], str]) -> None:
        if inspect.iscoroutinefunction(password):
            raise TypeError("`password` must be text or a plain function, not an async function")
        self.user = user
        self._password = password
        self._metadata: Headers | None = None  # None: not logged in yet
        self._under_way: _LogIn | None = None

    def copy(self) -> Credentials:
        """The same user with the latest token, for another run of Trio."""
        other = Credentials(self.user, self._password)
        other._metadata = self._metadata
        return other

    @property
    def latest(self) -> Headers:
        """The header fields with the token; empty before the first login."""
        return self._metadata or ()

    async def metadata(self, call: Call) -> Headers:
        """The header fields with the token, after logging in if needed."""
        if self._metadata is None:
            return await self.renew(call, None)
        return self._metadata

    async def renew(self, call: Call, stale: Headers | None) -> Headers:
        """Replace a token that the server refused.  Concurrent calls share one log-in.

        Raises:
            AuthFailed: the password is wrong.
        """
        while self._metadata is None or self._metadata == stale:
            log_in = self._under_way
            if log_in is None:
                await self._log_in(call)
                break
            await log_in.done.wait()
            if log_in.error is not None:
                raise log_in.error
            if log_in.metadata is not None:
                return log_in.metadata
        assert self._metadata is not None
        return self._metadata

    async def _log_in(self, call: Call) -> None:
        log_in = self._under_way = _LogIn()
        try:
            self._metadata = log_in.metadata = await self._authenticate(call)
        except EtcdError as error:
            log_in.error = error
            raise
        finally:
            self._under_way = None
            log_in.done.set()

    async def _authenticate(self, call: Call) -> Headers:
        with calling_program("the `password` function"):
            given = self._password
            password = given if isinstance(given, str) else await on_callers_thread(given)
        request = etcdserverpb.AuthenticateRequest(name=self.user, password=password)
        try:
            answer = await call(
                AUTHENTICATE, request.SerializeToString(), etcdserverpb.AuthenticateResponse, ()
            )
        except AuthNotEnabled:
            return ()
        return ((b"token", answer.token.encode()),)
