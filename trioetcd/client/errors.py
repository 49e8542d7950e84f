"""Errors that the client raises in addition to the server's, and hints for common errors.

    EtcdError            the server refused the request (`trioetcd.wire.errors`)
    ├─ NoAnswer          no server could be reached, or none answered
    │  ├─ CallTimeout    a read has exceeded the client's `timeout`
    │  ├─ NotApplied     no server has seen the write
    │  └─ MaybeApplied   the write may be applied, also later: check before repeating it
    ├─ NotAcquired       a lock or leadership was not free within the given time
    ├─ SizeMismatch      a semaphore is in use with another size
    ├─ WatchCompacted    a watch missed events that were compacted
    ├─ SnapshotDamaged   a snapshot was received with errors
    ├─ LeaseLost         a lease, lock or leadership has expired, or is about to
    ├─ Conflict          every attempt of an STM conflicted with other writers
    ├─ BarrierHeld       another program holds the barrier
    └─ BarrierFull       the barrier has all its programs already

`RetryLater` and `DoNotRetry` go the other way: a queue's job raises them, and the client acts.

Programs import them, and tracebacks name them, as `trioetcd.errors.NotApplied`.
Source: etcd client/v3/retry.go (isSafeRetryMutableRPC).
"""

import logging
from datetime import timedelta

from trioetcd.client.durations import stored_seconds
from trioetcd.client.values import to_seconds
from trioetcd.wire import errors as wire_errors
from trioetcd.wire.errors import (
    BadURL,
    Compacted,
    EtcdError,
    NoAnswer,
    NoLeader,
    PermissionDenied,
    Refused,
    Status,
    UserEmpty,
)
from trioetcd.wire.grpc.client import errors as client_errors
from trioetcd.wire.grpc.client.errors import UNEXPLAINED, Breakdown, Unavailable, has_not_connected
from trioetcd.wire.grpc.client.failures import Fate, classify
from trioetcd.wire.net.connection_problems import ConnectionProblem
from trioetcd.wire.tls.factory import TLSError

log = logging.getLogger("trioetcd.client")  # for errors that have no caller to be raised to


class NotApplied(Refused, NoAnswer):
    """No server has seen the write, so it is safe to repeat."""

    maybe_sent = False

    def __str__(self) -> str:
        return f"{self.text} (not applied)"


class MaybeApplied(Refused, NoAnswer):
    """The write was sent but not answered, so it may have been applied, or may still be.

    The client has not repeated it.
    """

    def __str__(self) -> str:
        return f"{self.text} (maybe applied)"


class CallTimeout(client_errors.TimedOut):
    """A read exceeded the client's `timeout`.  Writes raise NotApplied or MaybeApplied instead."""


class NotAcquired(Refused):
    """A lock, leadership, semaphore or queue item did not become available in `wait=` seconds."""

    def __init__(self, name: bytes, why: str) -> None:
        super().__init__(Status.DEADLINE_EXCEEDED, f"{shown(name)!r} was not acquired: {why}")
        self.name = name


class SizeMismatch(Refused):
    """A semaphore is in use with another size, or its name is in use for something else."""

    def __init__(self, name: bytes, size: int, why: str) -> None:
        text = f"the semaphore {shown(name)!r} cannot have size {size}: {why}"
        super().__init__(Status.FAILED_PRECONDITION, text)
        self.name = name


class WatchCompacted(Compacted):
    """Events that the watch had not delivered yet are compacted, or the revision has gone back."""

    def __init__(self, compact_revision: int) -> None:
        super().__init__()
        self.compact_revision = compact_revision  # the oldest that can be watched


class SnapshotDamaged(Refused):
    """A received snapshot is truncated or fails its checksum."""

    def __init__(self, why: str) -> None:
        super().__init__(Status.DATA_LOSS, f"snapshot is damaged: {why}")


class LeaseLost(Refused):
    """A lease is gone or could not be kept alive, so the block that depends on it was cancelled."""

    def __init__(self, lease_id: int, why: str = "", key: bytes = b"") -> None:
        text = f"lease {lease_id:x} is lost"
        if key:
            text += f", and {shown(key)!r} with it"
        super().__init__(Status.NOT_FOUND, f"{text}: {why}" if why else text)
        self.lease_id = lease_id
        self.key = key  # held by the lease, such as a lock's key; empty if unknown


class Conflict(Refused):
    """Every attempt of `Client.stm` conflicted with another writer."""

    def __init__(self, attempts: int) -> None:
        super().__init__(Status.ABORTED, f"given up after {attempts} conflicts")
        self.attempts = attempts


class BarrierHeld(Refused):
    """Another program holds the barrier."""

    def __init__(self, key: bytes) -> None:
        super().__init__(Status.ALREADY_EXISTS, f"the barrier {shown(key)} is held already")


class BarrierFull(Refused):
    """The expected number of programs has already entered the double barrier."""

    def __init__(self, count: int) -> None:
        super().__init__(Status.FAILED_PRECONDITION, f"too many clients: {count} are there already")


class InvalidSettings(ValueError):
    """The keys of `Client.settings` do not form a valid object.  The message names the key."""


class RetryLater(Exception):
    """Raise this in a queue's job to have the item tried again after `delay` seconds.

    The delay replaces the queue's `retry_delay`, and may exceed its `max_retry_delay`.  The
    `reason` appears in the log and in a dead letter.

    The attempt counts towards `max_attempts`.  With `count_attempt=False` it does not, and it
    changes neither `Job.attempt` nor the delay after a later failure.

    A subclass may set `delay` and `count_attempt` itself.  Without a valid `delay`, the job fails
    as with any other exception.
    """

    count_attempt: bool = True

    def __init__(
        self, delay: float | timedelta, reason: str = "", *, count_attempt: bool = True
    ) -> None:
        super().__init__(delay, reason)
        self.delay: float = stored_seconds("delay", delay)  # In seconds.
        self.reason = reason
        if not count_attempt:
            self.count_attempt = False

    def __str__(self) -> str:
        try:
            text = f"retry in {retry_seconds(self):g} s"
        except Exception as error:
            text = f"{super().__str__()} (its `delay` is invalid: {error})".lstrip()
        return f"{text}: {reason}" if (reason := getattr(self, "reason", "")) else text


def retry_seconds(request: RetryLater) -> float:
    """Validate the `delay` again, since a subclass may have skipped the constructor."""
    return stored_seconds("delay", float(to_seconds(request.delay)))


class DoNotRetry(Exception):
    """Raise this in a queue's job to make the item a dead letter at once.

    The letter's `error` has the message.  Without a message, it has the cause given with `from`.
    """

    def __str__(self) -> str:
        return super().__str__() or ("" if self.__cause__ is None else repr(self.__cause__))


def shown(key: bytes) -> str:
    """A key or value as text for error messages."""
    return key.decode(errors="backslashreplace")


def maybe_applied(error: EtcdError) -> bool:
    """Return whether a write that failed with this error may nevertheless be applied."""
    return isinstance(error, MaybeApplied)


def fate_of_write(error: EtcdError) -> EtcdError:
    """The error to raise for a write that failed with this one."""
    fate = classify(error).fate
    if fate is Fate.UNSEEN:
        return _caused_by(error, NotApplied)
    # Programs catch a write's "no leader" as MaybeApplied, which errs on the safe side.
    if fate is Fate.UNKNOWN or isinstance(error, NoLeader):
        return _caused_by(error, MaybeApplied)
    return error


def _caused_by(error: EtcdError, kind: type[NotApplied | MaybeApplied]) -> EtcdError:
    fate = kind(error.status, str(error))
    fate.__cause__ = error
    return fate


def breakdown_of(error: EtcdError) -> Breakdown:
    """How the connection of a read or a write has failed, if that is what the error reports."""
    failure = _of_attempt(error)
    return failure.breakdown if isinstance(failure, Unavailable) else UNEXPLAINED


def _of_attempt(error: EtcdError) -> BaseException | None:
    """The error as it was before `fate_of_write`."""
    return error.__cause__ if isinstance(error, NotApplied | MaybeApplied) else error


_MODULES = {__name__, client_errors.__name__, wire_errors.__name__, EtcdError.__module__}


def _name_publicly(kind: type[Exception]) -> None:
    """Set the module of a class and its subclasses to the one that programs import them from."""
    if kind.__module__ in _MODULES:
        kind.__module__ = "trioetcd.errors"
    for one in kind.__subclasses__():
        _name_publicly(one)


_name_publicly(EtcdError)
BadURL.__module__ = TLSError.__module__ = InvalidSettings.__module__ = "trioetcd.errors"
RetryLater.__module__ = DoNotRetry.__module__ = "trioetcd.errors"


_DIALING_HINTS = {
    ConnectionProblem.REFUSED: "Nothing listens there: is a server running at this address?",
    ConnectionProblem.NO_SOCKET: "There is no such socket: is a server running there?",
    ConnectionProblem.UNKNOWN_HOST: "The DNS lookup found no host with this name.",
    ConnectionProblem.UNKNOWN_AUTHORITY: "Pass the server's CA: "
    "tls=TLSSettings(trusted_ca_file=…).",
    ConnectionProblem.ALERT_CERTIFICATE_REQUIRED: "The server asks for a certificate: "
    "tls=TLSSettings(client_cert_file=…, client_key_file=…).",
    ConnectionProblem.EOF: "The server may not use TLS.  If so, its URL is http://…",
}


def advise(error: EtcdError, user: str) -> None:
    """Add a hint as a note, if there is one; `user` is the user of the call, or empty.

    The message itself is unchanged, because programs compare it.
    """
    found = _advice(error, user)
    if found and found not in getattr(error, "__notes__", ()):
        error.add_note(found)


def _advice(error: EtcdError, user: str) -> str:
    if isinstance(error, UserEmpty):
        return "Authentication is enabled: pass `user=` and `password=` to open_client."
    if isinstance(error, PermissionDenied) and user:
        return f"No role of the user {user!r} permits this: see `client.auth.grant`."
    if isinstance(error, PermissionDenied):  # etcd 3.5's answer to a watch without a user
        return "This client has no user: pass `user=` and `password=` to open_client."
    if not has_not_connected(_of_attempt(error)):
        return ""
    problem, was_reading = breakdown_of(error)
    if problem is ConnectionProblem.EOF and was_reading:
        return "The server may require TLS.  If so, its URL is https://…"
    return _DIALING_HINTS.get(problem, "")
