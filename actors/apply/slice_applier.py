"""Applies a slice of entries in one synchronous step, and reports what has changed.

A step changes everything that its entries change: keys, leases, alarms, members. Nothing is awaited
in it, so no other task sees the state between two entries. The components that depend on the state
(watch hub, lessor, raft, backend) get one notice per slice. Pure.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import NamedTuple, Protocol

from trioetcd.actors.apply.applier import Applier
from trioetcd.actors.apply.forwarded_proposals import ForwardedProposals
from trioetcd.actors.apply.local_proposals import LocalProposals
from trioetcd.actors.backend.buckets import CONF_STATE, META
from trioetcd.actors.cluster.member import conf_state_json
from trioetcd.actors.lease.table import LeaseChanges, LeaseID
from trioetcd.actors.mvcc.put_runs import SHORTEST_RUN
from trioetcd.actors.mvcc.step_limits import NeedsIncrementalRun
from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.types import (
    AnyConfChange,
    AppliedConfChanges,
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    ReplySlot,
    Result,
    Results,
    SnapshotMetadata,
    conf_change_of,
)
from trioetcd.wire.errors import EtcdError

NO_CHANGE = ConfChange(ConfChangeType.UPDATE_NODE, 0)  # raft applies this for a refused change
SWEEP_FROM = 256  # waiting calls, above which cancelled ones are removed


class AppliedProgress(NamedTuple):
    """Everything through the entry at `index` is applied; the store is at `revision`."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    term: int
    revision: int
    changes: AppliedConfChanges  # changes of configuration in this slice
    conf_state: ConfState  # the configuration after them


class ApplyListener(Protocol):
    """Is called after every slice with what was reached. Must not block."""

    def applied(self, reached: AppliedProgress) -> None: ...

    def leases_changed(self, changes: LeaseChanges) -> None: ...

    def store_replaced(self, index: int) -> None:
        """The state was replaced by that of the snapshot at this log index."""
        ...


class Members(Protocol):
    """The membership's method for changes of configuration."""

    def apply_change(self, change: AnyConfChange, index: int) -> AnyConfChange | EtcdError:
        """Change the membership; returns what raft must apply, or why nothing may change."""
        ...


class SliceApplier:
    """Applies entries in log order, answers their proposals, and calls that wait for an index."""

    def __init__(
        self,
        applier: Applier,
        members: Members,
        conf_state: ConfState,
        forwarded: ForwardedProposals,
        followers: ApplyListener,
        *,
        now: Callable[[], float],
        rows_changed: Callable[[], None],
        until_durable: Callable[[int], bool],
        on_slow_apply: Callable[[list[Entry], Results, float], None],
    ) -> None:
        """`rows_changed` is called after every slice, since there may be rows to store.

        `until_durable` waits until the entry at an index is on the log's disk; it returns False if
        it never will be.
        """
        self._applier = applier
        self._store = applier.store
        self._rows = applier.store.backend
        self._members = members
        self._configuration = Configuration.of(conf_state)
        self._conf_state = conf_state
        self.local_proposals = LocalProposals()
        self._forwarded = forwarded
        self._followers = followers
        self._now = now
        self._rows_changed = rows_changed
        self._until_durable = until_durable
        self._applied_slowly = on_slow_apply
        self.waiting: list[tuple[int, int, ReplySlot[None]]] = []  # a heap by log index
        self._sweep_at = SWEEP_FROM
        self._reported = self._store.revision, self._store.compact_revision
        self._is_lost = False  # the log has failed with entries that were applied

    def apply(self, entries: list[Entry]) -> list[Entry]:
        """Apply entries in one step, then report them.

        Returns the entries that are left if one of them needs more than a step; that one is the
        first.
        """
        apply = self._applier.apply
        changes: list[tuple[int, AnyConfChange]] = []
        results: Results = []
        others = 0
        if self._is_lost:
            return []
        self._rows.is_whole = False
        began = self._now()
        if len(entries) >= SHORTEST_RUN:
            results += self._applier.apply_leading_puts(entries)
        try:
            for entry in entries[len(results) :]:
                if entry.type:
                    others += 1
                    results.append(self._change_configuration(entry, changes))
                elif entry.data:
                    results.append(apply(entry.data, entry.index))
                else:
                    others += 1
                    results.append((0, b""))  # a new leader's empty entry
        except NeedsIncrementalRun:
            done = len(results)
            if done:
                self.report(entries[:done], results, changes, done - others, began)
            else:
                self._rows.is_whole = True
            return [] if self._is_lost else entries[done:]
        self.report(entries, results, changes, len(entries) - others, began)
        return []

    def report(
        self,
        entries: list[Entry],
        results: Results,
        changes: list[tuple[int, AnyConfChange]],
        requests: int,
        began: float,
    ) -> None:
        """Answer callers and notify listeners about applied entries.

        Callers are answered first, so that their responses are on the way while the rest is done.
        What they do then cannot arrive before this step is over and all listeners are notified.

        No caller may hear of entries that are not durable, and the backend must not store them
        either: if they never will be, its rows stay incomplete, readers that are under way see the
        state before them, and nothing more is applied.
        """
        applied = self._now()
        if not self._until_durable(entries[-1].index):
            self._is_lost = True
            self._store.withdraw(*self._reported)
            return
        self._reported = self._store.revision, self._store.compact_revision
        last, rows = entries[-1], self._rows
        rows.applied_index, rows.applied_term = last.index, last.term
        rows.is_whole = True
        if self.local_proposals.batches:
            self.local_proposals.answer(entries, results, self._now())
        if self._forwarded.groups:
            self._forwarded.answer(entries, results)
        if self._applier.times.note(requests, applied - began):
            self._applied_slowly(entries, results, applied - began)
        lease_changes = self._applier.leases.take_changes()
        if lease_changes is not None:
            self._followers.leases_changed(lease_changes)
        self._followers.applied(
            AppliedProgress(
                last.index, last.term, self._store.revision, tuple(changes), self._conf_state
            )
        )
        self._rows_changed()
        if self.waiting:
            self.answer_waiting(last.index)

    def _change_configuration(
        self, entry: Entry, changes: list[tuple[int, AnyConfChange]]
    ) -> Result:
        """Apply a change to the membership and the configuration; raft applies it afterwards."""
        outcome = self._members.apply_change(conf_change_of(entry), entry.index)
        if isinstance(outcome, EtcdError):
            changes.append((entry.index, NO_CHANGE))
            return outcome
        changes.append((entry.index, outcome))
        self._configuration = self._configuration.after(outcome)
        self._conf_state = self._configuration.conf_state()
        self._rows.put(META, CONF_STATE, conf_state_json(self._conf_state))
        return self._store.revision, b""

    def store_replaced(self, snapshot: SnapshotMetadata, before: set[LeaseID]) -> None:
        """Report that a leader's state has replaced this one, which had the leases `before`.

        Waiting proposals are refused with a timeout: their entries may be in the snapshot.
        """
        index, leases = snapshot.index, self._applier.leases
        self._reported = self._store.revision, self._store.compact_revision
        self._conf_state = snapshot.conf_state
        self._configuration = Configuration.of(self._conf_state)
        self.local_proposals.give_up()
        self._forwarded.give_up()
        self._followers.leases_changed(
            LeaseChanges(
                before,
                {lease_id: ttl for lease_id, ttl, _ in leases.leases()},
                {lease_id: left for lease_id, _, left in leases.leases() if left},
            )
        )
        self._followers.store_replaced(index)
        self._followers.applied(
            AppliedProgress(
                index, self._rows.applied_term, self._store.revision, (), self._conf_state
            )
        )
        self.answer_waiting(index)

    # -- Waiting for an index

    def wait(self, index: int, reply: ReplySlot[None]) -> None:
        """Answer `reply` once the entry at `index` is applied, and `answer_waiting` is called.

        Cancelled calls are removed when they may be the majority.
        """
        if len(self.waiting) >= self._sweep_at:
            self.waiting = [one for one in self.waiting if not one[2].done]
            heapq.heapify(self.waiting)
            self._sweep_at = max(SWEEP_FROM, 2 * len(self.waiting))
        heapq.heappush(self.waiting, (index, id(reply), reply))

    def answer_waiting(self, index: int) -> None:
        """Answer the calls that wait for entries up to `index`."""
        while self.waiting and self.waiting[0][0] <= index:
            _, _, reply = heapq.heappop(self.waiting)
            if not reply.done:
                reply.answer(None)
