"""Observer of the members' state during a simulation.

It notes what a member has applied before a compaction removes it, and compares it with what others
applied at that revision (state machine safety).  It also checks that a term has one leader
(election safety).
Source: Raft thesis §3.2 (figure 3.2: Election Safety, State Machine Safety).
"""

from collections.abc import Sequence
from itertools import groupby
from unittest.mock import patch

import trio

from tests.sim.checks.history import Event
from tests.sim.checks.serializability import FIRST_REVISION
from tests.sim.checks.violations import Divergence, TwoLeaders, Violation
from tests.sim.member import FaultyMember
from trioetcd.actors.mvcc.change_feed import Event as StoredEvent
from trioetcd.actors.mvcc.store import Store
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.pb import mvccpb

MAX_EVENTS = 1 << 20  # read at once: all there are
MAX_BYTES = 1 << 40  # of them


class Observer:
    """Invariant: `log` has the changes of all revisions up to `revision`."""

    def __init__(self, members: Sequence[FaultyMember]) -> None:
        self._members = members
        self._leaders: dict[int, str] = {}  # by term
        self._seen: dict[str, tuple[RunningNode, int]] = {}  # of each member: up to which revision
        self.log: dict[int, tuple[Event, ...]] = {}
        self.revision = FIRST_REVISION

    async def run(self, interval: float) -> None:
        """Look every `interval` seconds, and before each compaction.  Raises Violation."""
        apply_compaction = Store.apply_compaction

        def look_and_compact(store: Store, request):
            for member in self._members:
                if member.node is not None and member.node.parts.store is store:
                    self._note_events(member.name, member.node)
            return apply_compaction(store, request)

        with patch.object(Store, "apply_compaction", look_and_compact):
            while True:
                self.look()
                await trio.sleep(interval)

    def look(self) -> None:
        """Raises Violation."""
        for member in self._members:
            if member.node is not None:
                self._note_leader(member.name, member.node)
                self._note_events(member.name, member.node)

    def stop(self) -> None:
        """Stop looking, because members return to earlier states on purpose."""
        self._members = ()

    @property
    def elections(self) -> int:
        """The number of terms in which a leader was seen."""
        return len(self._leaders)

    def events_at(self, revision: int) -> dict[bytes, Event]:
        """The last put of each key that existed at a revision."""
        last = {event.key: event for at in self.log if at <= revision for event in self.log[at]}
        return {key: event for key, event in last.items() if event.value is not None}

    def _note_leader(self, name: str, node: RunningNode) -> None:
        status = node.parts.raft.status
        if status.is_leader and self._leaders.setdefault(status.term, name) != name:
            raise TwoLeaders(
                f"{self._leaders[status.term]} and {name} both lead in term {status.term}"
            )

    def _note_events(self, name: str, node: RunningNode) -> None:
        store = node.parts.store
        if node.parts.repair.damage:
            self._seen.pop(name, None)  # it may continue from an earlier revision
            return
        known, seen = self._seen.get(name, (node, 0))
        if known is not node:
            seen = 0  # it has booted since, and may have lost what it had
        seen = max(seen, store.compact_revision, FIRST_REVISION)
        if store.revision < seen:
            raise Violation(f"{name} was at {seen} and is at {store.revision}")
        if store.revision > seen:
            stored = store.events(seen + 1, store.revision, MAX_EVENTS, max_bytes=MAX_BYTES)
            found = [_event(one) for one in stored]
            self._compare(name, found)
        self._seen[name] = node, store.revision

    def _compare(self, name: str, found: Sequence[Event]) -> None:
        for revision, group in groupby(found, key=lambda event: event.revision):
            changes = tuple(group)
            if revision == self.revision + 1:
                self.log[revision] = changes
                self.revision = revision
            elif self.log.get(revision) != changes:
                raise Divergence(f"{name} applied {changes}, others {self.log.get(revision)}")


def _event(stored: StoredEvent) -> Event:
    if stored.dead:
        return Event(stored.main, stored.key, None)
    kv = mvccpb.KeyValue.FromString(stored.keyvalue)
    return Event(stored.main, kv.key, kv.value, kv.create_revision, kv.version, kv.lease)
