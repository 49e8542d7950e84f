"""The claiming protocol, which `get`, `take` and `run_worker` share.

A consumer alternates between two transactions.  The first sends the outcomes of its jobs, updates
its ticket and reads a view.  The second claims the items that the view assigns to this consumer,
and removes the ticket.  If there are no such items, the consumer waits in the line.  A worker with
short jobs lets the second transaction do the work of the next first one, too.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from math import inf

import trio

from trioetcd.client import op
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import LeaseLost, NotAcquired, log, shown
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.claim_request import ClaimRequest, movable
from trioetcd.client.recipes.queue.claims import Claim, Job
from trioetcd.client.recipes.queue.failures import Failures, RetryPolicy, is_unclaimed
from trioetcd.client.recipes.queue.keys import (
    SEQUENCE,
    Item,
    QueueKeys,
    attempt_key,
)
from trioetcd.client.recipes.queue.late_claims import LateClaims
from trioetcd.client.recipes.queue.line import Ticket
from trioetcd.client.recipes.queue.memory import QueueMemory
from trioetcd.client.recipes.queue.outcomes import Outcomes
from trioetcd.client.recipes.queue.refusals import (
    asks_too_much,
    is_too_large,
    release_reserve,
)
from trioetcd.client.recipes.queue.search import QueueSearch, View
from trioetcd.client.txn import Condition, Key
from trioetcd.client.values import KeyValue, Listing, prefix_end
from trioetcd.wire.errors import (
    EtcdError,
    LeaseNotFound,
    PermissionDenied,
    QuotaExceeded,
)
from trioetcd.wire.grpc.client.failures import classify

CLAIM_BATCH = 13  # items; a claim and an acknowledgement take up to 9 of etcd's 128 operations
CONTENTION_SECONDS = 5.0  # after meeting other workers, in which a client lines up before it claims
FULL_QUOTA_SECONDS = 1.0  # between claims that a quota refuses, unless a job ends earlier
LATE_CLAIM_SECONDS = 1.0  # between looks while a claim may still arrive, which no watch would show
CLEANUP_SECONDS = 2.0  # for the last writes of a cancelled call; otherwise the leases expire


class Consumer:
    """One call of `get` or `take`, or one worker.  One task at a time may look for items.

    `deadline`, in Trio's clock, limits the wait for items and for servers.
    """

    _view: View  # the latest

    def __init__(
        self,
        client: BaseClient,
        keys: QueueKeys,
        memory: QueueMemory,
        policy: RetryPolicy,
        deadline: float = inf,
    ) -> None:
        self.outcomes = Outcomes(client, keys)
        self.late_claims = LateClaims()
        # The threads of jobs that are claimed together would start in any order.
        self.batch_size = 1 if policy.is_ordered else CLAIM_BATCH
        self._client = client
        self._keys = keys
        self._memory = memory
        self._policy = policy
        self._deadline = deadline
        self._ticket = Ticket(client, keys, memory)
        self._search = QueueSearch(client, keys, memory, is_ordered=policy.is_ordered)
        self._next_due = inf
        self._has_next_view = False  # a claim has looked ahead
        self._missed: Sequence[Item] = ()  # by a failed claim, until the next view
        self._outage_rounds = 0
        self._has_written = False  # in a way that may have left the queue unused
        # After a refusal, the consumer claims one item, without a ticket, and from the reserve.
        self._is_frugal = False
        self._awaits_space = False  # even that was refused, because another job has the reserve

    # -- Finding items

    async def next_item(self, *, counts_attempts: bool = True) -> Item:
        """Wait until an item is assigned to this consumer, also through an outage.

        Raises:
            NotAcquired: the deadline has passed.
        """
        while True:
            try:
                is_last_try = trio.current_time() >= self._deadline
                if items := await self.look(1, counts_attempts=counts_attempts):
                    return items[0]
                if is_last_try:
                    break
                with trio.CancelScope(deadline=self._deadline):
                    await self.wait()
            except EtcdError as error:
                await self.pause_after(error)
        raise NotAcquired(self._keys.name, "the queue has no available items")

    async def pause_after(self, error: EtcdError) -> None:
        """Pause if the error is due to an outage that should be waited out, or else raise it."""
        passes = isinstance(error, LeaseLost | LeaseNotFound) or classify(error).is_transient
        has_time = self._memory.has_responded and trio.current_time() < self._deadline
        if not passes or not has_time:
            raise error
        endpoints = self._client._endpoints
        await trio.sleep(endpoints.retry.pause(self._outage_rounds, endpoints.rng))
        self._outage_rounds += 1

    async def look(self, wanted: int, *, counts_attempts: bool = True) -> list[Item]:
        """Return up to `wanted` items to claim.  If there are none, the caller should `wait`."""
        if self._awaits_space:
            return []
        items = await self._items_seen_ahead(wanted) or await self._find(wanted, counts_attempts)
        if items:
            await self._ticket.renew_if_advancing(self._view)
        return items

    async def _find(self, wanted: int, counts_attempts: bool) -> list[Item]:
        failures = self._failures(self._deadline)
        lines_up = self._ticket.may_exist or trio.current_time() < self._memory.contended_until
        while True:
            view = await self._read_view(wanted if lines_up else 0)
            if self._hand_back_late_claims():
                continue
            if counts_attempts and await failures.settle_abandoned(view):
                self._has_written = True
                continue
            if (items := await self._assigned_items(wanted)) is None:
                continue
            if counts_attempts and (dead := [item for item in items if item.fatal_error]):
                await failures.settle_dead(dead[0], view)
                continue
            lines_up = lines_up or (not items and trio.current_time() < self._deadline)
            # Only a ticket that waits depends on the first worker's lease.
            has_place = self._ticket.asks_for(wanted) if items else self._ticket.is_current(wanted)
            if has_place or not lines_up or self._is_frugal:
                return items
            try:
                await self._ticket.find_lease()
            except EtcdError as error:
                self._become_frugal(error)

    async def wait(self) -> None:
        """Wait until another `look` may find items."""
        # Workers that wait for space take no tickets, whose removal would wake the others.
        self._is_frugal, self._awaits_space = self._awaits_space, False
        with trio.move_on_after(LATE_CLAIM_SECONDS if self.late_claims else inf):
            await self._ticket.wait(self._view.revision, self._next_due)

    async def _read_view(self, wanted: int) -> View:
        """Send the outcomes, make the ticket ask for `wanted` items, and read a view."""
        while True:
            had_ticket = self._ticket.may_exist
            writes = self._ticket.writes(0 if self._is_frugal else wanted)
            deadline = self._deadline if self._memory.has_responded else -inf
            try:
                done = await self.outcomes.send([*writes, *self._search.reads()], deadline)
                break
            except LeaseNotFound:
                self._ticket.forget_lease()
            except EtcdError as error:
                self._become_frugal(error)
                self._ticket.may_exist = had_ticket
        return self._observe(done.listings, done.revision)

    def _observe(self, listings: Sequence[Listing], revision: int) -> View:
        view = self._view = View(self._keys, listings, revision)
        self._ticket.observe(view)
        self._memory.has_rivals |= not all(view.shows_free(item.key) for item in self._missed)
        self._missed = ()
        self.outcomes.restores_reserve = not view.has_reserve and view.length > 1
        self._memory.has_responded, self._outage_rounds = True, 0
        return view

    def _hand_back_late_claims(self) -> bool:
        """Return whether the view shows any.  The next view is then read after their release."""
        arrived = self.late_claims.take_arrived(self._view)
        for claim in arrived:
            self.outcomes.hand_back(claim)
        return bool(arrived)

    async def _items_seen_ahead(self, wanted: int) -> list[Item] | None:
        """The items from the view that the last claim has read, if nothing else needs a request."""
        has_view, self._has_next_view = self._has_next_view, False
        if not has_view or self._view.failures or self._memory.unrecorded:
            return None
        if self._hand_back_late_claims():
            return None
        if self._ticket.may_exist and not self._ticket.asks_for(wanted):
            return None
        return await self._assigned_items(wanted) if len(self.outcomes) <= CLAIM_BATCH else None

    async def _assigned_items(self, wanted: int) -> list[Item] | None:
        """The available items after those of the workers ahead; None if that takes a new view."""
        ahead, now = self._ticket.items_ahead, trio.current_time()
        wanted = 1 if self._is_frugal else wanted
        if (found := await self._search.available(self._view, ahead + wanted)) is None:
            return None
        self._next_due = found.next_due
        if ahead and found.items[ahead:] and not self._policy.is_ordered:
            self._note_contention()
            # A sole consumer keeps the order, even behind a ticket that a crash has left.
            return found.items[ahead:] if self._memory.has_rivals else found.items[:wanted]
        # A caller that cannot wait competes with the workers ahead, which may be dead.
        return found.items[:wanted] if not ahead or now >= self._deadline else []

    def _note_contention(self) -> None:
        self._memory.contended_until = trio.current_time() + CONTENTION_SECONDS

    def _become_frugal(self, error: EtcdError) -> None:
        """Raises the error if asking for less cannot help."""
        if self._is_frugal or not asks_too_much(error):
            raise error
        self._is_frugal = True

    # -- Taking items

    async def remove(self, item: Item) -> bytes | None:
        """Remove an item and return its value, or None if another worker was faster.

        The write is not repeated, because nothing would show which worker has removed the item.
        """
        keys, view, when = self._keys, self._view, self._are_next([item])
        then = [op.delete(item.key, previous=True), *self._ticket.writes(0)]
        if item.key in view.records:
            then.append(op.delete(attempt_key(item.key)))
        cleanup = [op.delete(one) for one in keys.id_keys(item.key)]
        if view.has_reserve and view.length == 1:
            is_last = op.keys(keys.items).mod_revision == item.mod_revision
            cleanup.append(op.txn([is_last], [release_reserve(keys)]))
        try:
            done = await self._client.txn(when, then + cleanup)
        except PermissionDenied:  # a role that only uses `get` need not write the other prefixes
            done = await self._client.txn(when, then)
        self._note_result([item], done.succeeded)
        return done.deletes[0].previous[0].value if done.succeeded else None

    async def claim(
        self, items: Sequence[Item], lease: Lease, *, looks_ahead: bool = False
    ) -> list[tuple[Claim, Job]]:
        """Claim all of the items, or none.  In that case, the caller should `look` again.

        With `looks_ahead`, the consumer stays in the line, and reads the view for its next `look`.
        The caller must then `look` or `leave` promptly, because other workers leave items for it.
        """
        looks_ahead = looks_ahead and not self._is_frugal
        try:
            moved = await movable(self._client, items, self._view)
            try:
                return await self._claim(items, moved, lease, looks_ahead)
            except EtcdError as error:
                if len(items) > 1 or not is_too_large(error):
                    raise
            return await self._claim(items, {}, lease, looks_ahead)
        except EtcdError as error:
            if looks_ahead and isinstance(error, LeaseNotFound):
                self._ticket.forget_lease()
            elif self._is_frugal and isinstance(error, QuotaExceeded) and await self._is_shared():
                self._awaits_space, self._next_due = True, wall_clock() + FULL_QUOTA_SECONDS
            else:
                self._become_frugal(error)
            return []

    async def _is_shared(self) -> bool:
        """Whether other claims or tickets, before or after a refusal, may have taken the space."""
        return any(view.held or view.line for view in (self._view, await self._read_view(0)))

    async def _claim(
        self, items: Sequence[Item], moved: dict[bytes, KeyValue], lease: Lease, looks_ahead: bool
    ) -> list[tuple[Claim, Job]]:
        request = ClaimRequest(items, moved, lease, self._are_next(items))
        finished = self.outcomes.lend(0 if self._is_frugal else CLAIM_BATCH)
        for acknowledgement in finished:
            request.when.append(acknowledgement.condition())
            request.then += acknowledgement.removals()
        if self._is_frugal:
            request.then.append(release_reserve(self._keys))
            self.outcomes.restores_reserve = True
        if looks_ahead:
            request.then += self._ticket.move_to_end()
            request.reads += self._search.reads()
        else:
            request.then += self._ticket.writes(0)
        try:
            with self.outcomes.handing_back_if_unknown(request.claims):
                done = await request.send(self._client, self._deadline)
        finally:
            if request.may_arrive_late:
                self.late_claims.add(request.claims, items)
        self._has_written = True
        self._note_result(items, done.succeeded)
        if not done.succeeded:
            return []
        self.outcomes.confirm(finished)
        if looks_ahead:
            self._observe(request.other_listings(done), done.revision)
            self._has_next_view = True
        return request.jobs(done)

    def _are_next(self, items: Sequence[Item]) -> list[Condition]:
        """The conditions that the items are still free, and that no other has moved before them."""
        keys, view = self._keys, self._view
        when = [op.key(item.key).mod_revision == item.mod_revision for item in items]
        when += [condition for item in items for condition in is_unclaimed(item.key, view)]
        unchanged = []
        if self._policy.is_ordered:  # the records, in which a failure would show
            after_tickets = Key(prefix_end(keys.tickets), prefix_end(keys.claims))
            unchanged += [Key(keys.claims, keys.tickets), after_tickets]
        if items[-1].priority:  # the more urgent items
            unchanged.append(Key(keys.items, keys.items + b"%05d" % items[-1].priority))
        return when + [one.mod_revision < view.revision + 1 for one in unchanged]

    def _note_result(self, items: Sequence[Item], are_taken: bool) -> None:
        if not are_taken:
            self._note_contention()
            self._missed = items
            return
        self._is_frugal = False
        self._ticket.note_removal()
        self.late_claims.forget([item.key for item in items])
        for item in items:
            self._memory.unrecorded.pop(item.key.removeprefix(self._keys.items), None)
            _warn_if_foreign(self._keys.name, item)

    # -- Ending

    async def fail(self, claim: Claim, job: Job, error: BaseException) -> None:
        """Settle the attempt of a job that has raised, also through an outage."""
        await self._failures(inf).settle_own(job.key, job.token, claim.attempt, error)
        self._has_written = True

    def _failures(self, deadline: float) -> Failures:
        return Failures(self._client, self._keys, self._memory, self._policy, deadline)

    async def leave(self) -> None:
        """Send the outcomes and leave the line.  The last worker of an empty queue cleans up."""
        self._has_next_view = False
        if not (self.outcomes or self._ticket.may_exist or self._has_written):
            return
        keys, was_waiting = self._keys, self._ticket.may_exist
        prefixes = keys.items, keys.tickets, keys.reserve
        reads = [op.get_prefix(prefix, limit=1, keys_only=True) for prefix in prefixes]
        done = await self.outcomes.send([*self._ticket.writes(0), *reads], inf)
        self._ticket.note_removal()
        self._has_written = False
        items, tickets, reserve = done.listings
        with trio.move_on_after(CLEANUP_SECONDS), suppress(EtcdError):
            if reserve and not items and not tickets:
                await self._client.txn([op.keys(keys.items).is_absent], [release_reserve(keys)])
            if was_waiting and not tickets:
                await self._ticket.revoke_lease()

    async def leave_quickly(self) -> None:
        """Like `leave`, for a caller that may be cancelled.  It gives up without an error."""
        with trio.move_on_after(CLEANUP_SECONDS, shield=True), suppress(EtcdError):
            await self.leave()


def _warn_if_foreign(queue: bytes, item: Item) -> None:
    """Warn if the key seems to belong to another recipe."""
    folder, _, name = item.original_key.rpartition(b"/")
    if name.startswith(SEQUENCE) and folder != queue:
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
        *(shown(queue), what, shown(folder)),
    )
