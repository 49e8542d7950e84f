"""Barriers: programs wait until one releases them, or until all have arrived.

The keys are those of etcd's recipes, so programs in other languages can take part.
Source: etcd client/v3/experimental/recipes/barrier.go, double_barrier.go.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from math import inf

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.errors import BarrierFull, BarrierHeld, NotAcquired, shown
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.blocks import RequiredBlock
from trioetcd.client.recipes.lock import Locks, until
from trioetcd.client.txn import delete, key, put
from trioetcd.client.values import AnyLease, Data, KeyValue, to_bytes

DEFAULT_TTL = 30  # seconds after which the key of a crashed program expires


class Barrier:
    """A barrier at which programs `wait` for as long as another program holds it."""

    def __init__(self, client: BaseClient, locks: Locks, name: Data) -> None:
        self._client = client
        self._locks = locks
        self._key = to_bytes(name)

    async def hold(self, *, lease: AnyLease | None = None, lease_id: int = 0) -> int:
        """Hold the barrier until `release` is called, or until the given lease expires.

        Returns the revision at which the barrier was created.

        Raises:
            BarrierHeld: another program holds the barrier.
        """
        done = await self._client.txn(
            when=[key(self._key).is_absent],
            then=[put(self._key, b"", lease=lease, lease_id=lease_id)],
        )
        if not done.succeeded:
            raise BarrierHeld(self._key)
        return done.revision

    async def release(self) -> None:
        """Release the barrier, so that all waiting programs continue."""
        await self._client.delete(self._key)

    async def wait(self) -> None:
        """Wait until no program holds the barrier."""
        while (held := await self._client.range(self._key, b"")).items:
            await self._client.watch(
                self._key, start_revision=held.revision + 1, puts=False, relist=True
            ).once()

    def held(self, *, ttl: float = DEFAULT_TTL) -> AbstractAsyncContextManager[Lease]:
        """Hold the barrier for the duration of the `async with` block.

        The barrier is released however the block ends.  If the program crashes, it is released
        after `ttl` seconds.

        Raises:
            BarrierHeld: another program holds the barrier.
            LeaseLost: the barrier was lost.  The block was cancelled.
        """
        return RequiredBlock(f"the barrier {shown(self._key)!r}", lambda: self._held(ttl))

    @asynccontextmanager
    async def _held(self, ttl: float) -> AsyncIterator[Lease]:
        async with self._client.lease(ttl) as lease:
            token = await self.hold(lease=lease)
            async with self._locks.guard(self._key, token, lease):
                yield lease


class DoubleBarrier:
    """A barrier that `count` programs enter together and leave together."""

    def __init__(self, client: BaseClient, locks: Locks, name: Data, count: int) -> None:
        if count < 1:
            raise ValueError(f"a barrier's `count` must be one or more, not {count}")
        self._client = client
        self._locks = locks
        self._name = to_bytes(name)
        self._waiters = to_bytes(name) + b"/waiters/"
        self._ready = to_bytes(name) + b"/ready"
        self._count = count

    def inside(
        self, *, ttl: float = DEFAULT_TTL, wait: float = inf
    ) -> AbstractAsyncContextManager[Lease]:
        """Enter the `async with` block together with the other programs, and leave it together.

        The block begins when all `count` programs have arrived.  At its end, each program waits
        until all have finished.

        Raises:
            BarrierFull: `count` programs have already entered.
            NotAcquired: not all programs arrived within `wait` seconds.
            LeaseLost: this program's lease was lost.  The block was cancelled.
        """
        return RequiredBlock(f"the barrier {shown(self._name)!r}", lambda: self._inside(ttl, wait))

    @asynccontextmanager
    async def _inside(self, ttl: float, wait: float) -> AsyncIterator[Lease]:
        deadline = until(wait)
        async with self._client.lease(ttl) as lease:
            key = self._waiters + b"%x" % lease.id
            token = await self._enter(key, lease, deadline)
            async with self._locks.guard(key, token, lease):
                yield lease
            await self._leave(key)

    async def _enter(self, key: bytes, lease: Lease, deadline: float) -> int:
        """Add this program's key, and return the revision at which it was created."""
        entered = await self._client.put(key, b"", lease_id=lease.id)
        waiters = (await self._client.get_prefix(self._waiters, keys_only=True)).items
        earlier = [one for one in waiters if one.create_revision <= entered.revision]
        if len(earlier) > self._count:
            raise BarrierFull(self._count)
        if len(waiters) >= self._count:
            await self._client.put(self._ready, b"")
            return entered.revision
        with trio.CancelScope(deadline=deadline):
            await self._until_ready(entered.revision)
            return entered.revision
        raise NotAcquired(self._name, f"fewer than {self._count} participants have arrived")

    async def _until_ready(self, revision: int) -> None:
        async with self._client.watch(
            self._ready, start_revision=revision, deletes=False, relist=True
        ) as batches:
            async for batch in batches:
                # An older key was left by a group whose programs have all crashed.
                if batch.listing is None or any(
                    ready.mod_revision > revision for ready in batch.listing
                ):
                    break

    async def _leave(self, key: bytes) -> None:
        """Delete this program's key.  The one with the oldest key waits for the others first."""
        while waiters := (await self._client.get_prefix(self._waiters)).items:
            first = min(waiters, key=lambda one: one.mod_revision)
            last = max(waiters, key=lambda one: one.mod_revision)
            if first.key == key and len(waiters) == 1:
                await self._client.txn(then=[delete(self._ready), delete(key)])
                return
            if first.key == key:
                await self._until_gone(last)
            else:
                await self._client.delete(key)
                await self._until_gone(first)

    async def _until_gone(self, waiter: KeyValue) -> None:
        await self._client.watch(
            waiter.key, start_revision=waiter.mod_revision + 1, puts=False, relist=True
        ).once()
