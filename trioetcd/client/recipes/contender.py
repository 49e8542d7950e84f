"""The requests with which one contender joins a line, waits and leaves.  See `line.py`."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from trioetcd.client import txn
from trioetcd.client.errors import LeaseLost, NotAcquired, SizeMismatch, shown
from trioetcd.client.kv import KV
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.leased_keys import KEY_IS_GONE, create_key, reporting_loss
from trioetcd.client.recipes.line import KeyRange, Role, Wakeup, role_of
from trioetcd.client.recipes.settle import settle
from trioetcd.client.transport.calls import retry_forever
from trioetcd.client.values import KeyValue, Listing, Value, prefix_range
from trioetcd.client.watch import Watch, WatchRange
from trioetcd.wire.errors import EtcdError, NoSpace, QuotaExceeded

HANDOVER_SECONDS = 0.5  # by which marking the next holder may delay the end of a block


class Contender:
    """One key in a line.  Use it in the block of its lease, whose loss cancels any wait."""

    def __init__(self, kv: KV, prefix: bytes, role: Role, lease: Lease) -> None:
        self.key = role.key(prefix, lease.id)
        self.token = 0  # the revision at which the key was created
        self._kv = kv
        self._endpoints = kv._endpoints
        self._prefix = prefix
        self._role = role
        self._lease = lease

    async def join(self, value: Value, deadline: float) -> None:
        """Create the key.  Raises SizeMismatch, or as `create_key` does."""
        conflicts = self._role.conflicts(self._prefix)
        create = partial(create_key, self._kv, self.key, value, self._lease, deadline, conflicts)
        while (token := await create()) is None:
            assert conflicts  # no other lease has this key, which is named after the lease
            for keys in conflicts:
                read = partial(self._kv.range, *keys, limit=1)
                if found := await retry_forever(self._endpoints, read):
                    raise self._mismatch(found[0])
        self.token = token

    def _mismatch(self, other: KeyValue) -> SizeMismatch:
        role = role_of(other.key, other.lease_id)
        if role and role.kind == "semaphore" and other.key.startswith(self._prefix + role.tag):
            why = f"it is in use with size {role.size}, and all its users must give the same size"
        else:
            why = f"its name is in use for something else, with the key {shown(other.key)!r}"
        return SizeMismatch(self._prefix[:-1], self._role.size, why)

    async def wait_for_turn(self, deadline: float, on_wait: Callable[[KeyValue], None]) -> None:
        """Wait, also through outages, until this contender holds.

        `on_wait` receives the nearest rival before each wait.  Raises NotAcquired or LeaseLost.
        """
        for rivals in self._role.rivals(self._prefix):
            while wakeup := self._role.wakeup((ahead := await self._ahead(rivals)).items):
                on_wait(ahead[0])
                with trio.CancelScope(deadline=deadline):
                    await self._sleep(wakeup, ahead.revision)
                    continue
                raise NotAcquired(self._prefix[:-1], f"{shown(ahead[0].key)} is ahead in the queue")
        own = await retry_forever(self._endpoints, lambda: self._kv.get(self.key))
        if own is None:
            raise LeaseLost(self._lease.id, KEY_IS_GONE, self.key)
        if self._role.uses_marks:
            self._lease._after_revoke = self._hand_over
            with reporting_loss(self._lease, self.key):
                await self._mark(own)

    async def _ahead(self, rivals: KeyRange) -> Listing:
        async def read() -> Listing:  # not `keys_only`, with which etcd 3.7 omits the lease
            return await self._kv.range(
                *rivals,
                limit=self._role.lookahead,
                order_by="create",
                descending=True,
                max_create_revision=self.token - 1,
            )

        return await retry_forever(self._endpoints, read)

    async def _sleep(self, wakeup: Wakeup, seen: int) -> None:
        """Return when the wakeup has happened after revision `seen`, or may have been compacted.

        The watch starts and resumes at a revision that is known already; see `until_deleted`.
        """
        keys = set(wakeup.keys)
        start, end = (wakeup.keys[0], b"") if len(keys) == 1 else prefix_range(self._prefix)
        wanted = WatchRange(start, end, start_revision=seen, puts=wakeup.on_mark, relist=True)
        async with Watch(self._endpoints, wanted, is_patient=True) as watch:
            async for batch in watch:
                if batch.listing is not None:
                    return
                if batch.revision > seen and any(event.key in keys for event in batch):
                    return
                watch.next_revision = batch.revision

    async def _mark(self, holder: KeyValue) -> None:
        """Wake the waiter behind a new holder, unless that has been done.

        A full database refuses the mark.  The waiter then wakes when the holder leaves.
        """
        if holder.version == 1:
            with suppress(NoSpace, QuotaExceeded):
                await settle(
                    self._kv,
                    when=[txn.key(holder.key).mod_revision == holder.mod_revision],
                    then=[txn.put(holder.key, holder.value, lease_id=holder.lease_id)],
                )

    async def _hand_over(self, released: int) -> None:
        """Try to mark the key that has got this contender's slot at the revision `released`."""
        slots, size = self._prefix + self._role.tag, self._role.size
        with trio.move_on_after(HANDOVER_SECONDS), suppress(EtcdError):
            first = await self._kv.get_prefix(
                slots, limit=size, revision=released, order_by="create"
            )
            if first.more:
                await self._mark(first[-1])
