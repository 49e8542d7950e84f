"""Locks that exclude those of python-etcd3, because they use the same key in the same way.

The holder is the client that creates `/locks/NAME`, with a lease and a value of 16 unique bytes.
Waiters watch the key, and all of them try again when it is deleted.
"""

import os
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any, Protocol, Self
from uuid import uuid4

from trioetcd.client.values import Data
from trioetcd.compat.etcd3.events import DeleteEvent, Event
from trioetcd.compat.etcd3.exceptions import (
    Etcd3Exception,
    LockLostError,
    RevisionCompactedError,
    RpcError,
    WatchTimedOut,
)
from trioetcd.compat.etcd3.leases import Lease
from trioetcd.compat.etcd3.transactions import (
    BaseCompare,
    Create,
    Delete,
    Get,
    Operation,
    Put,
    Value,
)
from trioetcd.wire.support.portability.os_processes import steady_seconds

if TYPE_CHECKING:
    from trioetcd.wire.pb.etcdserverpb import LeaseKeepAliveResponse


class LockClient(Protocol):
    """The methods of the client that a lock calls."""

    def get(self, key: Data) -> tuple[bytes | None, Any]: ...
    def lease(self, ttl: int) -> Lease: ...
    def transaction(
        self,
        compare: Iterable[BaseCompare],
        success: Iterable[Operation],
        failure: Iterable[Operation],
    ) -> tuple[bool, list[Any]]: ...
    def watch(self, key: Data, **kwargs: Any) -> tuple[Iterator[Event], Callable[[], None]]: ...


class Lock:
    """A lock that is released `ttl` seconds after it was acquired or last refreshed.

    It is not reentrant.  `with` waits for the lock without a time limit, whereas python-etcd3
    runs the block without the lock after ten seconds.  It raises LockLostError at its end if the
    lock has expired meanwhile.
    """

    lock_prefix = "/locks/"
    _holding_pid = 0  # of the process that has acquired the lock, until it calls `release`

    def __init__(self, name: Data, ttl: int = 60, etcd_client: LockClient | None = None) -> None:
        self.name = name
        self.ttl = ttl
        if etcd_client is not None:  # otherwise a subclass provides it
            self.etcd_client = etcd_client
        prefix = self.lock_prefix
        self.key: Data = prefix + name if isinstance(name, str) else prefix.encode() + name
        self.lease: Lease | None = None
        self._uuids: dict[int, bytes] = {}  # by process id

    @property
    def uuid(self) -> bytes:
        """The key's value while this object holds the lock.  A forked child has another one."""
        return self._uuids.setdefault(os.getpid(), uuid4().bytes)

    @uuid.setter
    def uuid(self, value: bytes) -> None:
        self._uuids[os.getpid()] = value

    def acquire(self, timeout: float | None = 10) -> bool:
        """Wait for the lock for `timeout` seconds, or without limit; whether it was acquired."""
        deadline = inf if timeout is None else steady_seconds() + timeout
        while not self._try_once():
            remaining = deadline - steady_seconds()
            if remaining <= 0:
                return False
            with suppress(WatchTimedOut, RevisionCompactedError):
                self._wait_for_release(remaining)
        return True

    def release(self) -> bool:
        """Release the lock, and return whether this object has held it."""
        self._holding_pid = 0
        is_ours = Value(self.key) == self.uuid
        return self.etcd_client.transaction([is_ours], [Delete(self.key)], [])[0]

    def refresh(self) -> "list[LeaseKeepAliveResponse]":
        """Restart the TTL; see `Lease.refresh`.  Raises ValueError if it was not acquired."""
        if self.lease is None:
            raise ValueError(f"the lock {self.name!r} has no lease: acquire it first")
        return self.lease.refresh()

    def is_acquired(self) -> bool:
        """Ask the server whether this object holds the lock."""
        return self.etcd_client.get(self.key)[0] == self.uuid

    def __enter__(self) -> Self:
        self.acquire(None)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None or self._holding_pid != os.getpid():
            with suppress(Etcd3Exception, RpcError):
                self.release()
        elif self.release() is False:  # a subclass may return nothing
            raise LockLostError(
                f"the lock {self.name!r} has expired or was deleted during its block, so another "
                f"client may have held it: call `refresh` within every {self.ttl} s, or raise `ttl`"
            )

    def _try_once(self) -> bool:
        """Create the key unless it exists, and note the store's `revision`."""
        lease = self.etcd_client.lease(self.ttl)
        is_created = False
        try:
            is_created, [result] = self.etcd_client.transaction(
                [Create(self.key) == 0], [Put(self.key, self.uuid, lease)], [Get(self.key)]
            )
        finally:
            if not is_created:  # this also undoes a put whose response was lost
                with suppress(Etcd3Exception, RpcError):
                    lease.revoke()
        if is_created:
            self.lease, self.revision = lease, result.response_put.header.revision
            self._holding_pid = os.getpid()
            return True
        [(holder, metadata)] = result
        self.revision = metadata.response_header.revision
        if holder != self.uuid:
            self.lease = None
        return False

    def _wait_for_release(self, seconds: float) -> None:
        events, cancel = self.etcd_client.watch(self.key, start_revision=self.revision + 1)
        timer = threading.Timer(min(seconds, threading.TIMEOUT_MAX), cancel)
        timer.daemon = True
        try:
            timer.start()
            for event in events:
                if isinstance(event, DeleteEvent):
                    return
        finally:
            timer.cancel()
            cancel()
