"""Locks and leaderships, made of keys under a common prefix.

The program with the oldest key holds the lock; each of the others waits for the key before its own
to be deleted.  Each key is attached to its program's lease.  Names and order are those of etcd's
concurrency package, so programs in other languages can share the locks.
Source: etcd client/v3/concurrency/mutex.go, election.go, key.go (waitDeletes).
"""

from __future__ import annotations

import warnings
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import NamedTuple, Self

import trio

from trioetcd.client import txn
from trioetcd.client.errors import LeaseLost, NotAcquired, log, shown
from trioetcd.client.kv import KV
from trioetcd.client.lease import Lease, Leases
from trioetcd.client.proxy_decorators import held_by_lease
from trioetcd.client.recipes.blocks import BlockSequence, RequiredBlock
from trioetcd.client.recipes.leased_keys import KEY_IS_GONE, create_key, until_deleted
from trioetcd.client.transport.calls import retry_forever
from trioetcd.client.transport.endpoints import Endpoints
from trioetcd.client.transport.nursery import IsolatingNursery
from trioetcd.client.values import Data, KeyValue, Listing, Value, prefix_range, to_bytes
from trioetcd.client.watch import Watch, WatchRange
from trioetcd.wire.errors import ElectionNotLeader, LeaseNotFound, NoAnswer
from trioetcd.wire.grpc.client.errors import Unavailable

DEFAULT_TTL = 60  # seconds, etcd's for a session
ANSWER_SECONDS = 5.0  # for the server's answer, after the time in `wait`
# The asyncio task or blocking caller on whose behalf a Trio task runs.
asking_task = ContextVar[object]("asking_task")
# The values that `asking_task` had for the blocks that a blocking caller is in.
enclosing_holders = ContextVar[tuple[object, ...]]("enclosing_holders", default=())


@held_by_lease
@dataclass(frozen=True, slots=True)
class Hold:
    """A lock or leadership that this program holds.

    `token` is a fencing token: a number that increases from holder to holder.  Send it with each
    write to the resource that the lock protects, so that the resource can reject a delayed write
    from an earlier holder.
    """

    key: bytes  # The key `NAME/LEASE`, which exists for as long as the lock is held.
    token: int  # The fencing token, which is the revision at which `key` was created.
    lease: Lease  # The lock's lease.  Keys that you attach to it are deleted with the lock.
    _kv: KV = field(repr=False)

    @property
    def is_lost(self) -> bool:
        """Whether the lock has been lost or released.  See `Lease.is_lost`."""
        return self.lease.is_lost

    async def proclaim(self, value: Value) -> None:
        """Change the value that `Client.leader` and `Client.observe` report to other programs.

        Raises:
            ElectionNotLeader: the leadership has been lost.
        """
        done = await self._kv.txn(
            when=[txn.key(self.key).create_revision == self.token],
            then=[txn.put(self.key, value, lease_id=self.lease.id)],
        )
        if not done.succeeded:
            raise ElectionNotLeader


def until(wait: float) -> float:
    """The time after so many seconds, in Trio's clock.  Raises ValueError."""
    if not isinstance(wait, int | float) or not wait >= 0:
        raise ValueError(f"`wait` must be a number of seconds, 0 or more, not {wait!r}")
    if wait is True:
        log.warning("`wait=True` waits for one second: leave it out to wait without a limit")
    return trio.current_time() + wait


class Locks:
    """The locks and leaderships of one client."""

    def __init__(
        self, endpoints: Endpoints, kv: KV, leases: Leases, nursery: IsolatingNursery
    ) -> None:
        self._endpoints = endpoints
        self._kv = kv
        self._leases = leases
        self._nursery = nursery
        # By holding task and full key prefix; shared with the client's namespaces.
        self.held: dict[tuple[object, bytes], Lease] = {}
        self._warned: set[bytes] = set()  # prefixes with a warning

    def hold(
        self, name: Data, value: Value, ttl: float, wait: float = inf
    ) -> AbstractAsyncContextManager[Hold]:
        """Wait until the lock is held, then run the block.

        Raises:
            NotAcquired: other programs held it for `wait` seconds.
            NoAnswer: no server answered, with `wait` up to ANSWER_SECONDS later.
            LeaseLost: the lock is lost, or may be soon; the block was cancelled.
            RuntimeError: the calling task already holds the lock, and would wait for itself.
        """
        what = f"the lock {shown(to_bytes(name))!r}"
        return RequiredBlock(what, partial(self._hold, name, value, ttl, wait))

    @asynccontextmanager
    async def _hold(self, name: Data, value: Value, ttl: float, wait: float) -> AsyncIterator[Hold]:
        prefix, deadline = to_bytes(name) + b"/", until(wait)
        asker = asking_task.get(trio.lowlevel.current_task())
        full_prefix = self._endpoints.prefix + prefix
        holder = asker, full_prefix
        for one in (asker, *enclosing_holders.get()):
            self._refuse_to_wait_for(self.held.get((one, full_prefix)), prefix, deadline)
        with trio.CancelScope(deadline=deadline + ANSWER_SECONDS) as asking:
            async with self._leases.lease(ttl) as lease:
                key = prefix + b"%x" % lease.id
                token = await create_key(self._kv, key, value, lease, asking.deadline)
                assert token is not None  # the key is named after the lease
                await self._wait_for_turn(prefix, token, deadline)
                if await retry_forever(self._endpoints, lambda: self._kv.get(key)) is None:
                    raise LeaseLost(lease.id, KEY_IS_GONE, key)
                asking.deadline = inf
                async with self.guard(key, token, lease):
                    self.held[holder] = lease
                    try:
                        yield Hold(key, token, lease, self._kv)
                    finally:
                        self.held.pop(holder, None)
        if asking.cancelled_caught:
            raise Unavailable(f"no server has answered for {ANSWER_SECONDS:g} s", maybe_sent=False)

    def _refuse_to_wait_for(self, own: Lease | None, prefix: bytes, deadline: float) -> None:
        """Raise RuntimeError if the caller would wait for itself, and not time out first."""
        deadline = min(deadline, trio.current_effective_deadline())
        if own is not None and deadline >= own.ends_at:
            name = shown(prefix[:-1])
            raise RuntimeError(
                f"this task holds {name!r} already, and would deadlock: locks are not reentrant"
            )

    @asynccontextmanager
    async def guard(self, key: bytes, token: int, lease: Lease) -> AsyncIterator[None]:
        """While the block runs, cancel the lease's block as soon as the key is deleted."""
        stop = trio.CancelScope()
        lease.key = key
        self._nursery.start_soon(self._watch_own, key, token, lease, stop)
        try:
            yield
        finally:
            stop.cancel()

    async def _wait_for_turn(self, prefix: bytes, token: int, deadline: float) -> None:
        """Wait until all older keys are deleted, also through outages; a lost lease cancels it."""
        while (before := await self._last_before(prefix, token)) is not None:
            self._warn_of(before, prefix)
            with trio.CancelScope(deadline=deadline):
                await until_deleted(self._endpoints, before.key, before.created, before.revision)
                continue
            raise NotAcquired(prefix[:-1], f"{shown(before.key)} is ahead in the queue")

    def _warn_of(self, before: _Predecessor, prefix: bytes) -> None:
        """Warn once if the older key is not a lock's, since nothing may ever delete it."""
        if before.is_lock_key or prefix in self._warned:
            return
        self._warned.add(prefix)
        name, key = shown(prefix[:-1]), shown(before.key)
        warnings.warn(
            f"the lock {name!r} is waiting for the key {key!r}, which was not created by a lock: "
            "every key under a lock's prefix counts as a holder.  Delete the key, and store other "
            "data under a different prefix",
            RuntimeWarning,
            stacklevel=6,  # where the program enters the block
        )

    async def _last_before(self, prefix: bytes, token: int) -> _Predecessor | None:
        start, end = prefix_range(prefix)

        async def read() -> Listing:  # not `keys_only`, with which etcd 3.7 omits the lease
            return await self._kv.range(
                start,
                end,
                limit=1,
                order_by="create",
                descending=True,
                max_create_revision=token - 1,
            )

        found = await retry_forever(self._endpoints, read)
        if not found.items:
            return None
        return _Predecessor(
            found[0].key, found[0].lease_id, found[0].create_revision, found.revision
        )

    async def _watch_own(
        self, key: bytes, token: int, lease: Lease, stop: trio.CancelScope
    ) -> None:
        """Cancel the block at once when the key is deleted, or the lease revoked."""
        why = KEY_IS_GONE
        with stop:
            try:
                await until_deleted(self._endpoints, key, token, token)
            except Exception as error:
                why, lease._failure = f"its key cannot be watched: {error}", error
            lease.lose(why)

    async def leader(self, name: Data) -> KeyValue | None:
        """The oldest key of an election, which is the leader's."""
        prefix = to_bytes(name) + b"/"
        items = (await self._kv.get_prefix(prefix, limit=1, order_by="create")).items
        return items[0] if items else None

    def observe(self, name: Data) -> Leaders:
        return Leaders(self._endpoints, self, name)


class Leaders(trio.abc.AsyncResource):
    """An iterator over the leaders of an election, as returned by `Client.observe`.

    It yields a `KeyValue` whenever the leader or its value changes.  If several changes happen in
    quick succession, it may report only the last.  You can use it with or without `async with`.
    """

    def __init__(self, endpoints: Endpoints, locks: Locks, name: Data) -> None:
        self._endpoints = endpoints
        self._locks = locks
        self._name = name
        start, end = prefix_range(to_bytes(name) + b"/")
        self._watch = Watch(endpoints, WatchRange(start, end, relist=True))
        self._has_changed = False
        self._shown: KeyValue | None = None

    async def __aenter__(self) -> Self:
        await self._watch.__aenter__()
        return self

    async def aclose(self) -> None:
        await self._watch.aclose()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> KeyValue:
        while True:
            if not self._has_changed:
                await anext(self._watch)
                self._has_changed = True
            found = await retry_forever(self._endpoints, lambda: self._locks.leader(self._name))
            self._has_changed = False
            if found is not None and found != self._shown:
                self._shown = found
                return found


class _Predecessor(NamedTuple):
    key: bytes
    lease_id: int
    created: int  # the revision
    revision: int  # of the store, when the key was read

    @property
    def is_lock_key(self) -> bool:
        """Whether a key is a lock's: these end with the id of their lease, here and in Go."""
        return self.lease_id > 0 and self.key.endswith(b"/%x" % self.lease_id)


# Errors that end a term, after which the next one is awaited.
TERM_ENDING_ERRORS = (LeaseLost, NoAnswer, ElectionNotLeader, LeaseNotFound)


class Terms:
    """The endless iterator of `Client.terms`.  Entering an item waits until this program leads."""

    def __init__(
        self, endpoints: Endpoints, locks: Locks, name: Data, value: Value, ttl: float
    ) -> None:
        self._endpoints = endpoints
        self._locks = locks
        self._name = name
        self._value = value
        self._ttl = ttl
        self._has_begun = False  # a server has answered once; later outages are waited out
        self._failures = 0  # consecutive failures
        self._what = f"a leadership term of {shown(to_bytes(name))!r}"
        self._blocks = BlockSequence(self._what, locks._nursery)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> AbstractAsyncContextManager[Hold]:
        await trio.lowlevel.checkpoint()
        return self._blocks.next(self._term)

    @asynccontextmanager
    async def _term(self) -> AsyncIterator[Hold]:
        begun_at: float | None = None
        try:
            async with AsyncExitStack() as stack:
                hold = await self._elected(stack)
                begun_at = trio.current_time()
                yield hold
        except Exception as error:
            if begun_at is None or not ends_term(error):
                raise
            log.warning("%s was interrupted: %r", self._what, error)
            lasted = trio.current_time() - begun_at
            self._failures = 1 if lasted > self._ttl else self._failures + 1
        else:
            self._failures = 0

    async def _elected(self, stack: AsyncExitStack) -> Hold:
        """Wait to be elected.  Raises EtcdError if refused, or if no server has ever answered."""
        while True:
            if self._failures:
                pause = self._endpoints.retry.pause(self._failures - 1, self._endpoints.rng)
                await trio.sleep(pause)
                await retry_forever(self._endpoints, lambda: self._locks.leader(self._name))
            try:
                term = self._locks.hold(self._name, self._value, self._ttl)
                hold = await stack.enter_async_context(term)
            except (LeaseLost, NoAnswer) as error:
                self._has_begun |= isinstance(error, LeaseLost)
                if not self._has_begun:
                    raise
                self._failures += 1
            else:
                self._has_begun = True
                return hold


def ends_term(error: BaseException) -> bool:
    """Whether an exception, or each one in a group, is one of TERM_ENDING_ERRORS."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(ends_term, error.exceptions))
    return isinstance(error, TERM_ENDING_ERRORS)
