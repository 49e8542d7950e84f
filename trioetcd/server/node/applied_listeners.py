"""Notifies the actors that follow the state machine, after each slice of applied entries."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from trioetcd.actors.apply.actor import AppliedProgress
from trioetcd.actors.lease.actor import Lessor
from trioetcd.actors.lease.table import LeaseChanges
from trioetcd.actors.mvcc.revision_times import RevisionTimes
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.actor import RaftActor
from trioetcd.actors.raft.types import Entry, Results, SnapshotMetadata
from trioetcd.actors.snapshot.actor import Snapshotter
from trioetcd.actors.watch.actor import WatchHub
from trioetcd.server.api.observe.slow_requests import SlowRequestLog
from trioetcd.wire.support.log import Log


@dataclass(eq=False)
class AppliedListeners:
    """The apply actor's `ApplyListener`: sends each of these actors at most one notice a slice."""

    raft: RaftActor
    snapshotter: Snapshotter
    lessor: Lessor
    hub: WatchHub
    store: Store
    revision_times: RevisionTimes
    unix_seconds: Callable[[], float]
    slow: SlowRequestLog
    log: Log
    _revision: int = 0

    def applied(self, progress: AppliedProgress) -> None:
        index, term, revision, changes, conf_state, entries, results = progress
        self.snapshotter.applied(index, term, conf_state)
        if revision != self._revision:
            self._revision = revision
            self.revision_times.note(self.unix_seconds(), revision)
            if self.store.feed.is_active:  # else there are no watchers
                self.hub.revision_exists()
        # Last, so that raft's inline step runs first: it responds to the writers.
        self.raft.applied(index, changes, entries, results)

    def applied_slowly(self, entries: list[Entry], results: Results, seconds: float) -> None:
        self.slow.applied(entries, results, seconds)

    def leases_changed(self, changes: LeaseChanges) -> None:
        self.lessor.changed(changes)

    def installing(self, snapshot: SnapshotMetadata) -> None:
        self.log.info("applying snapshot", **self._fields(snapshot))

    def installed(self, snapshot: SnapshotMetadata) -> None:
        self.snapshotter.snapshot_saved(snapshot.index)
        self.hub.store_replaced(self.store)
        self.log.info("applied snapshot", **self._fields(snapshot))

    def _fields(self, snapshot: SnapshotMetadata) -> dict[str, object]:
        return {
            "current_snapshot_index": self.snapshotter.last_index,
            "current_applied_index": self.store.backend.applied_index,
            "incoming_leader_snapshot_index": snapshot.index,
            "incoming_leader_snapshot_term": snapshot.term,
        }
