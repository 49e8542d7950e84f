"""Queues: each value that a program puts in is taken out by one other program.

    jobs = client.queue("jobs")
    await jobs.put("resize 17.png")

    value = await jobs.get()                # removed from the queue at once
    async with jobs.take() as job: ...      # removed when the block has ended without an error

Programs that use etcd's recipes in other languages can share the queue (see `queue_store`).  They
do not know `take`, and may remove a value that a worker has taken.
Source: etcd client/v3/experimental/recipes/queue.go, priority_queue.go, key.go.
"""

from __future__ import annotations

import random
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import ClassVar, TypeVar

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.errors import LeaseLost, MaybeApplied, NotAcquired, NotApplied, log, shown
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.blocks import RequiredBlock
from trioetcd.client.recipes.clock import MILLISECONDS, wall_clock
from trioetcd.client.recipes.lock import Locks, until
from trioetcd.client.recipes.queue_store.failures import (
    Attempt,
    DeadLetter,
    Failures,
    RetryPolicy,
    dead_letter_of,
)
from trioetcd.client.recipes.queue_store.keys import (
    SEQUENCE,
    Item,
    QueueKeys,
    attempt_key,
    claim_key,
)
from trioetcd.client.recipes.queue_store.search import Claims, OldestItems, QueueSearch
from trioetcd.client.txn import Condition, Operation, delete, get, key, put
from trioetcd.client.values import Data, Value, prefix_end, to_bytes
from trioetcd.wire.errors import EtcdError, NoAnswer, RequestTooLarge

DEFAULT_TTL = 30  # seconds after which a crashed worker's item goes to another worker
LOWEST = 65_535  # priority; etcd's recipe has 16 bits
CONTENDED_BATCH = 16  # items read at once when other workers compete for them
SETTLE_SECONDS = 2.0  # to record a failed attempt; otherwise the next worker counts it as a crash
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Job:
    """A queue item that this worker has claimed with `Queue.take`."""

    value: bytes  # The value that was put into the queue.
    token: int  # A fencing token, which increases with every claim.
    key: bytes  # The key under which the item is stored.
    lease: Lease  # The lease that keeps the claim alive.
    attempt: int = 1  # The number of this attempt, from 1.  Attempts of crashed workers count, too.

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


class _Queue(ABC):
    _has_priorities: ClassVar[bool]

    def __init__(
        self,
        client: BaseClient,
        locks: Locks,
        name: Data,
        rng: random.Random,
        policy: RetryPolicy | None = None,
        oldest: OldestItems | None = None,
    ) -> None:
        self._client = client
        self._locks = locks
        self._rng = rng
        self._keys = QueueKeys(to_bytes(name), has_priorities=self._has_priorities)
        self._search = QueueSearch(client, self._keys, {} if oldest is None else oldest)
        self._failures = Failures(client, self._keys, policy or RetryPolicy())

    async def length(self) -> int:
        """Return the number of items, including those that are claimed or waiting for a retry."""
        return await self._client.count_prefix(self._keys.items)

    async def get(self, *, wait: float = inf) -> bytes:
        """Wait for the next unclaimed item, remove it, and return its value.

        The item is gone even if the program crashes before it has done the work.  Use `take` if the
        item should be retried in that case.

        Raises:
            NotAcquired: no item became available within `wait` seconds.
            MaybeApplied: no server responded.  An item may have been removed, and is then lost.
        """
        return await self._first_free(self._search.claims, self._remove, until(wait))

    def take(
        self, *, ttl: float = DEFAULT_TTL, wait: float = inf
    ) -> AbstractAsyncContextManager[Job]:
        """Wait for the next unclaimed item, and claim it during the `async with` block.

        The item is removed when the block exits normally.  The attempt fails if the block raises an
        exception or is cancelled, or if the claim's lease is lost.  A worker then gets the item
        again after a delay, unless the item has reached `max_attempts`.  The block's exception
        propagates.

        Raises:
            NotAcquired: no item became available within `wait` seconds.
            LeaseLost: the claim was lost, so another worker may get the item.  The block was
                cancelled.
        """
        what = f"`take()` of the queue {shown(self._keys.name)!r}"
        return RequiredBlock(what, partial(self._take, ttl, wait))

    async def dead_letters(
        self, *, limit: int = 0, after: DeadLetter | str | None = None
    ) -> list[DeadLetter]:
        """Return the items that have failed `max_attempts` times, ordered by their last attempt.

        To read a long list in pages, give a `limit`, and pass the last letter of each page as
        `after` for the next.
        """
        start = self._keys.dead if after is None else self._dead_key(after) + b"\0"
        found = await self._client.range(start, prefix_end(self._keys.dead), limit=limit)
        return [dead_letter_of(kv) for kv in found]

    async def dead_count(self) -> int:
        """Return the number of dead letters."""
        return await self._client.count_prefix(self._keys.dead)

    async def requeue(self, letter: DeadLetter | str) -> bool:
        """Move a dead letter back to the end of the queue.  You can also pass the letter's id.

        Its attempts are counted from 1 again.  Returns False if the letter does not exist, so the
        call is safe to repeat.
        """
        while (kv := await self._client.get(self._dead_key(letter))) is not None:
            found = dead_letter_of(kv)
            is_dead = key(kv.key).mod_revision == kv.mod_revision
            if await self._append(found.value, found.priority, [is_dead], [delete(kv.key)]):
                return True
        return False

    async def discard(self, letter: DeadLetter | str) -> bool:
        """Delete a dead letter, given the letter or its id.  Return False if it does not exist."""
        return (await self._client.delete(self._dead_key(letter))).count > 0

    def _dead_key(self, letter: DeadLetter | str) -> bytes:
        return self._keys.dead + to_bytes(letter.id if isinstance(letter, DeadLetter) else letter)

    @asynccontextmanager
    async def _take(self, ttl: float, wait: float) -> AsyncIterator[Job]:
        deadline = until(wait)
        async with self._client.lease(ttl) as lease:
            job = await self._first_free(self._live_claims, partial(self._claim, lease), deadline)
            claim = claim_key(job.key)
            try:
                async with self._locks.guard(claim, job.token, lease):
                    yield job
            except GeneratorExit:  # the task may be gone, so nothing can be awaited
                raise
            except BaseException as error:
                if not lease.lost_because:
                    with trio.move_on_after(SETTLE_SECONDS, shield=True), suppress(EtcdError):
                        await self._failures.settle_own(job.key, job.token, error)
                raise
            done = await self._client.txn(
                when=[key(claim).create_revision == job.token],
                then=[delete(job.key), delete(claim), delete(attempt_key(job.key))],
            )
            if not done.succeeded:
                raise LeaseLost(lease.id, "the worker's claim on the item was deleted", claim)

    async def _live_claims(self) -> Claims:
        """Read the claims, after counting the attempts of workers that have crashed."""
        while await self._failures.settle_abandoned(claims := await self._search.claims()):
            pass
        return claims

    async def _first_free(
        self,
        read_claims: Callable[[], Awaitable[Claims]],
        acquire: Callable[[Item, Claims], Awaitable[T | None]],
        deadline: float,
    ) -> T:
        """Offer the available items to `acquire`, until it returns something other than None."""
        count = 1
        while True:
            claims = await read_claims()
            items, next_due = await self._search.next_items(claims.held, count)
            for item in items:
                if (acquired := await acquire(item, claims)) is not None:
                    self._warn_if_foreign(item)
                    return acquired
                count = CONTENDED_BATCH  # another worker was faster: try the next ones
            if not items:
                with trio.CancelScope(deadline=deadline):
                    with trio.move_on_after(max(next_due - wall_clock(), 1 / MILLISECONDS)):
                        await self._wait_for_any(claims.revision)
                    continue
                raise NotAcquired(self._keys.name, "the queue has no available items")

    def _warn_if_foreign(self, item: Item) -> None:
        """Warn if the key seems to belong to another recipe."""
        folder, _, name = item.original_key.rpartition(b"/")
        if name.startswith(SEQUENCE) and folder != self._keys.name:
            what = "an item of the queue"
        elif name in (b"last", b"running"):
            what = "a key of the schedule"
        elif name == b"%x" % item.lease_id and item.lease_id:
            what = "a key of the lock"
        else:
            return
        log.warning(
            "the queue %r has taken %s %r, because every key under a queue's prefix counts as an "
            "item: choose names that do not overlap",
            *(shown(self._keys.name), what, shown(folder)),
        )

    async def _remove(self, item: Item, claims: Claims) -> bytes | None:
        then = [delete(item.key, previous=True)]
        if item.key in claims.attempts:
            then.append(delete(attempt_key(item.key)))
        done = await self._client.txn(when=_is_free(item, claims), then=then)
        return done.deletes[0].previous[0].value if done else None

    async def _claim(self, lease: Lease, item: Item, claims: Claims) -> Job | None:
        """Claim an item; None if another worker was faster.

        A retried item gets its original key back, by which jobs may recognize earlier attempts.
        """
        record = claims.attempts.get(item.key)
        attempt = (item.attempts if record is None else Attempt.decode(record).number) + 1
        when, original = _is_free(item, claims), item.original_key
        if original != item.key and record is None:
            if (kv := await self._client.get(item.key)) is None:
                return None
            is_vacant = [key(original).is_absent, key(claim_key(original)).is_absent]
            move = [delete(item.key), put(original, kv.value, lease_id=kv.lease_id)]
            with suppress(RequestTooLarge):
                if job := await self._write_claim(lease, original, attempt, when + is_vacant, move):
                    return job
        return await self._write_claim(lease, item.key, attempt, when, [])

    async def _write_claim(
        self,
        lease: Lease,
        item_key: bytes,
        attempt: int,
        when: list[Condition],
        first: list[Operation],
    ) -> Job | None:
        claim = claim_key(item_key)
        record = put(attempt_key(item_key), Attempt(attempt, wall_clock()).encode())
        read = [get(claim), get(item_key)]
        then = [*first, put(claim, b"", lease=lease), record, *read]
        try:
            done = await self._client.txn(when, then)
        except MaybeApplied:  # find out, or the item would lose an attempt without having run
            done = await self._client.txn(when, then, otherwise=read)
        claimed, kv = done.get(claim), done.get(item_key)
        if claimed is None or claimed.lease_id != lease.id or kv is None:
            return None
        return Job(kv.value, claimed.create_revision, item_key, lease, attempt)

    async def _wait_for_any(self, revision: int) -> None:
        """Wait for a new item, or for a claim that is given up."""
        refusals: list[EtcdError] = []
        async with trio.open_nursery() as nursery:

            async def one(prefix: bytes, puts: bool) -> None:
                try:
                    await self._wait(prefix, revision, puts=puts)
                except EtcdError as error:
                    refusals.append(error)
                nursery.cancel_scope.cancel()

            nursery.start_soon(one, self._keys.items, True)
            nursery.start_soon(one, self._keys.claims, False)
        if refusals:
            raise refusals[0]

    async def _wait(self, prefix: bytes, revision: int, *, puts: bool) -> None:
        """Wait for a put or a delete after this revision, or until the revision is compacted."""
        watch = self._client.watch(
            prefix=prefix, start_revision=revision + 1, puts=puts, deletes=not puts, relist=True
        )
        await watch.once()

    async def _append(
        self,
        value: Value,
        priority: int,
        when: Sequence[Condition] = (),
        then: Sequence[Operation] = (),
    ) -> bool:
        """Try to add a value, in one transaction with these conditions and operations."""
        try:
            is_next, writes = await self._prepare_append(value, priority)
        except NoAnswer as error:  # of a read, whereas callers expect the errors of a write
            raise NotApplied(error.status, str(error)) from error
        return (await self._client.txn([is_next, *when], [*writes, *then])).succeeded

    @abstractmethod
    async def _prepare_append(
        self, value: Value, priority: int
    ) -> tuple[Condition, list[Operation]]:
        """Choose a key for a new value; return the condition for using it, and the writes."""


class Queue(_Queue):
    """A first-in, first-out queue, as returned by `Client.queue`."""

    _has_priorities = False

    async def put(self, value: Value) -> None:
        """Add an item at the end of the queue.

        Raises:
            MaybeApplied: no server responded, and the item may or may not have been added.
        """
        while not await self._append(value, 0):
            pass  # another program has chosen the same key

    async def _prepare_append(
        self, value: Value, priority: int
    ) -> tuple[Condition, list[Operation]]:
        # The store's revision orders the keys without a clock, and producers never conflict.
        revision = (await self._client.range(self._keys.items, b"")).revision
        name = self._keys.items + SEQUENCE + b"%016x-%08x" % (revision, self._rng.getrandbits(32))
        return key(name).is_absent, [put(name, value)]


class PriorityQueue(_Queue):
    """A queue that delivers the lowest priority number first, and equal priorities in order."""

    _has_priorities = True

    async def put(self, value: Value, priority: int = 0) -> None:
        """Add an item.  Priorities range from 0, which is delivered first, to 65,535.

        Raises:
            MaybeApplied: no server responded, and the item may or may not have been added.
        """
        if not 0 <= priority <= LOWEST or priority != int(priority):
            raise ValueError(f"`priority` must be an integer from 0 to {LOWEST}, not {priority}")
        while not await self._append(value, priority):
            pass  # another program has used this key at the same time

    async def _prepare_append(
        self, value: Value, priority: int
    ) -> tuple[Condition, list[Operation]]:
        prefix = self._keys.items + b"%05d" % priority
        last = await self._client.get_prefix(
            prefix + b"/", limit=1, descending=True, keys_only=True
        )
        number = int(last.items[0].key.rpartition(b"/")[2]) + 1 if last.items else 0
        number = max(number, last.revision)  # never the key of an item that waits for a retry
        guard = b"__" + prefix  # changed by every put
        writes = [put(guard, b""), put(prefix + b"/%016d" % number, value)]
        return key(guard).mod_revision < last.revision + 1, writes


def _is_free(item: Item, claims: Claims) -> list[Condition]:
    """The conditions that no worker has touched the item since it was read."""
    record = claims.attempts.get(item.key)
    return [
        key(item.key).mod_revision == item.mod_revision,
        key(claim_key(item.key)).is_absent,
        key(attempt_key(item.key)).mod_revision == (record.mod_revision if record else 0),
    ]
