"""The checks that run throughout a simulation, and the choice of the violation to report."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any
from unittest.mock import patch

import trio

from tests.sim.checks.acknowledgements import Acknowledgements
from tests.sim.checks.comparison import expecting_same_data
from tests.sim.checks.durability import Durability
from tests.sim.checks.log_matching import LogMatching
from tests.sim.checks.quorums import Quorums
from tests.sim.checks.raft_rules import RaftRules
from tests.sim.checks.serializability import check_time
from tests.sim.checks.violations import Divergence, Stall, UnsafeStep, Violation
from tests.sim.cluster import Cluster
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import Ready
from trioetcd.server.node.components import Components

# A run continues after a finding, to show its consequences.  But members whose committed entries
# differ can exchange messages so quickly that the simulated time hardly passes.
MAX_STEPS_AFTER_FINDING = 50_000  # of Raft


class Auditor:
    """Checks acknowledged writes, the rules of Raft, and the state after entries and restarts."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.acknowledgements = Acknowledgements(cluster)
        self.finding: Violation | None = None  # inside a member; see `_note`
        self._states: dict[int, dict[str, object]] = {}  # by applied index
        cluster.notes.on_result = self.acknowledgements.add

    @contextmanager
    def looking_inside(self) -> Iterator[None]:
        """Check the members' steps during the block, and raise the first finding at its end."""
        applied, build = Raft.applied, Components.__init__

        def build_and_compare(parts: Components, *arguments: Any, **keywords: Any) -> None:
            build(parts, *arguments, **keywords)
            if parts.rows.applied_index and not parts.backend.damage:
                self._compare_state(f"the restarted {parts.settings.name}", parts)

        def compare_and_continue(raft: Raft, index: int) -> None:
            for member in self._cluster.members:
                if member.is_intact and member.node.parts.core is raft:
                    self._compare_state(member.name, member.node.parts)
            applied(raft, index)

        with (
            trio.CancelScope() as block,
            self._checking_steps(block),
            expecting_same_data(self._note, self._has_altered_rows),
            patch.object(Raft, "applied", compare_and_continue),
            patch.object(Components, "__init__", build_and_compare),
        ):
            yield
        if self.finding is not None:
            raise self.finding

    @contextmanager
    def _checking_steps(self, block: trio.CancelScope) -> Iterator[None]:
        """Check all steps of raft in the block, except those with which a killed process ends."""
        rules, quorums = RaftRules(self._note), Quorums(self._note)
        checks = rules, quorums, LogMatching(self._note), Durability(self._note)
        ready, read_index = Raft.ready, Raft.read_index
        steps_after_finding = count()

        def checked_ready(raft: Raft) -> Ready | None:
            result = ready(raft)
            for member in self._cluster.members:
                if member.is_current:
                    for check in checks:
                        check.check_step(member, raft, result)
            if self.finding is not None and next(steps_after_finding) == MAX_STEPS_AFTER_FINDING:
                block.cancel()
            return result

        def noted_read_index(raft: Raft, now: float) -> int:
            token = read_index(raft, now)
            rules.note_read(raft, token)
            quorums.note_read(raft, token)
            return token

        with patch.multiple(Raft, ready=checked_ready, read_index=noted_read_index):
            yield

    def explain(self, error: Exception) -> Exception:
        """Return the violation of safety that came before a stall or a crash, or else the error."""
        if isinstance(error, Violation) and not isinstance(error, Stall):
            return error
        try:
            check_time(self._cluster.notes.operations)
        except Violation as violation:
            return violation
        return self.finding or error

    def _has_altered_rows(self, peer: int) -> bool:
        altered = [one for one in self._cluster.members if one.altered_as is not None]
        return any(one.altered_as == peer or one.is_current for one in altered)

    def _note(self, violation: Violation) -> None:
        """Keep the first finding, but prefer the consequence of an unsafe step to the step."""
        is_graver = isinstance(self.finding, UnsafeStep) and not isinstance(violation, UnsafeStep)
        if self.finding is None or is_graver:
            self.finding = violation
            self._cluster.trace.note("auditor", repr(violation))

    def _compare_state(self, name: str, parts: Components) -> None:
        if not parts.rows.is_whole or parts.mvcc.is_installing:
            return
        index, state = parts.rows.applied_index, _state_of(parts)
        for part, expected in self._states.setdefault(index, state).items():
            if state[part] != expected:
                found = f"{name} has the {part} {state[part]} after entry {index}"
                self._note(Divergence(f"{found}, others {expected}"))


def _state_of(parts: Components) -> dict[str, object]:
    """The replicated state apart from the keys, which the observer compares."""
    leases = parts.state.leases
    return {
        "revision": parts.store.revision,
        "compacted revision": parts.store.compact_revision,
        "leases": {lease: (*ttls, leases.keys_of(lease)) for lease, *ttls in leases.leases()},
        "voters": sorted(voter.id for voter in parts.membership.voters),
        "auth revision": parts.auth.revision,
    }
