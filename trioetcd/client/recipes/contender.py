"""The requests with which one contender for a lock or a semaphore joins a line, waits and leaves.

Each contender creates a key below `NAME/` under its lease, and the keys' create revisions order the
*line*.  Its `Role` says which keys are its *rivals*, and it holds once fewer than `size` rivals are
ahead of it.  Rivals that leave it no slot are its *blockers*.  The *conflicts* are the ranges that
must be empty before it joins, so that a semaphore never has two sizes.

A contender that may wait calls `join` and `wait_for_turn`.  Otherwise it calls `try_once`, which
joins only if a slot seems free, because a key that is about to leave would make others fail.

A semaphore's first waiter watches all holders, and each other waiter watches the key before its
own.  When that key gets a slot, it is *marked* by a second put, which tells the waiter that it has
become the first.  The new holder and the leaving holder both try that, since either may be dead.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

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
from trioetcd.wire.errors import EtcdError, NoSpace, QuotaExceeded, TooManyOperations

HANDOVER_SECONDS = 0.5  # by which marking the next holder may delay the end of a block
MARK_RETRY_SECONDS = 5.0  # between a holder's attempts to write a mark that was refused
LEAVE_SECONDS = 1.0  # for which a line that keeps moving may delay a refusal
MAX_COMPARED_HOLDERS = 120  # of the 128 comparisons that etcd allows


class _Standing(NamedTuple):
    """What a transaction has found in the line."""

    own: KeyValue | None  # None if this contender is not in the line
    blockers: Sequence[KeyValue]  # empty if the rivals leave it a slot
    revision: int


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
                raise self._refusal(ahead[0])  # the deadline has passed
        own = await retry_forever(self._endpoints, lambda: self._kv.get(self.key))
        if own is None:
            raise LeaseLost(self._lease.id, KEY_IS_GONE, self.key)
        await self._occupy(own, has_waited=True)

    async def try_once(
        self, value: Value, deadline: float, on_refusal: Callable[[KeyValue], None]
    ) -> None:
        """Like `join` and `wait_for_turn`, for a contender that will not wait."""
        role, prefix = self._role, self._prefix
        found = await self._join_unless(role.rivals(prefix), value, deadline)
        if found.own is None and not found.blockers:  # a semaphore that is partly in use
            found = await self._join_unless(role.conflicts(prefix), value, deadline)
        # Several contenders may have joined for the last slot, and the losers leave again.  If that
        # is cut short, the key leaves with its lease.
        with trio.move_on_after(LEAVE_SECONDS), suppress(TooManyOperations):
            while found.own is not None and found.blockers:
                found = await self._leave_if_blocked(found)
        if found.own is None or found.blockers:
            on_refusal(found.blockers[-1])
            raise self._refusal(found.blockers[-1])
        self.token = found.own.create_revision
        await self._occupy(found.own, has_waited=found.revision > self.token)

    async def _join_unless(
        self, ranges: list[KeyRange], value: Value, deadline: float
    ) -> _Standing:
        """Create the key unless one of these ranges has a key.  Raises as `join` does."""
        conflicts = [txn.get_range(*keys, limit=1) for keys in self._role.conflicts(self._prefix)]
        with reporting_loss(self._lease, self.key):
            done, _ = await settle(
                self._kv,
                when=[txn.key(self.key).is_absent, *(txn.Key(*keys).is_absent for keys in ranges)],
                then=[txn.put(self.key, value, lease=self._lease), *self._reads()],
                otherwise=[*self._reads(), txn.txn(then=conflicts)],
                deadline=deadline,
            )
        found = self._standing(done)
        if found.own is None and (others := [kv for one in done.txns[0].listings for kv in one]):
            raise self._mismatch(others[0])
        return found

    async def _leave_if_blocked(self, before: _Standing) -> _Standing:
        """Delete the key, unless a holder has left.  In that case no late copy can succeed."""
        holders = before.blockers[:MAX_COMPARED_HOLDERS]
        done, _ = await settle(
            self._kv,
            when=[txn.key(kv.key).create_revision == kv.create_revision for kv in holders],
            then=[txn.delete(self.key)],
            otherwise=self._reads(),
        )
        return before._replace(own=None) if done.get(self.key) is None else self._standing(done)

    def _reads(self) -> list[txn.Operation]:
        """The operations whose results `_standing` needs.

        They read a semaphore's holders.  With a size of 1, the key never joins behind a rival, and
        a refusal names the nearest rival, as it does after a wait.
        """
        size = self._role.size
        read = partial(txn.get_range, limit=size, order_by="create", descending=size == 1)
        return [txn.get(self.key), *(read(*keys) for keys in self._role.rivals(self._prefix))]

    def _standing(self, done: txn.Txn) -> _Standing:
        own, rivals = done.get(self.key), [kv for one in done.listings[1:] for kv in one]
        return _Standing(own, self._role.blockers(rivals, own), done.revision)

    def _refusal(self, rival: KeyValue) -> NotAcquired:
        return NotAcquired(self._prefix[:-1], f"{shown(rival.key)} is ahead in the queue")

    async def _occupy(self, own: KeyValue, *, has_waited: bool) -> None:
        """Begin to hold.  No waiter watches for the mark of a key that has held from the start."""
        if self._role.uses_marks:
            self._lease._after_revoke = self._hand_over
            if has_waited:
                with reporting_loss(self._lease, self.key):
                    if not await self._mark(own):
                        self._endpoints.start_soon(partial(self._mark_later, own))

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

        The watch starts and resumes at a revision that is known already, because Go's etcd may omit
        a deletion at a watch's first revision after a compaction.
        """
        keys = set(wakeup.keys)
        start, end = (wakeup.keys[0], b"") if len(keys) == 1 else prefix_range(self._prefix)
        wanted = WatchRange(start, end, seen, puts=wakeup.on_mark, relist=True, starts_in_past=True)
        async with Watch(self._endpoints, wanted, is_patient=True) as watch:
            async for batch in watch:
                if batch.listing is not None:
                    return
                if batch.revision > seen and any(event.key in keys for event in batch):
                    return
                watch.next_revision = batch.revision

    async def _mark(self, holder: KeyValue) -> bool:
        """Wake the waiter behind a new holder, unless that has been done.

        Returns False if a full database or a quota has refused the mark.
        """
        if holder.version == 1:  # the mark makes it 2
            try:
                await settle(
                    self._kv,
                    when=[txn.key(holder.key).mod_revision == holder.mod_revision],
                    then=[txn.put(holder.key, holder.value, lease_id=holder.lease_id)],
                )
            except NoSpace, QuotaExceeded:
                return False
        return True

    async def _mark_later(self, own: KeyValue) -> None:
        """Repeat a refused mark, without which the line stands still until this holder leaves."""
        with suppress(EtcdError):
            while True:
                await trio.sleep(MARK_RETRY_SECONDS)
                if self._lease.is_lost or await self._mark(own):
                    return

    async def _hand_over(self, released: int) -> None:
        """Try to mark the key that has got this contender's slot at the revision `released`."""
        slots, size = self._prefix + self._role.tag, self._role.size
        with trio.move_on_after(HANDOVER_SECONDS), suppress(EtcdError):
            first = await self._kv.get_prefix(
                slots, limit=size, revision=released, order_by="create"
            )
            if first.more:
                await self._mark(first[-1])
