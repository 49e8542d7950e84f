"""State of a member's raft that other components may read at any time."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

from trioetcd.actors.raft.types import NodeID, Role


def _nothing(*_: object) -> None:
    """Default of the hooks."""


@dataclass
class RaftStatus:
    """Written by the driver after each step."""

    node_id: NodeID
    term: int = 0
    leader: NodeID = 0
    role: Role = Role.FOLLOWER
    leading_term: int = 0  # `term` while this member leads, else 0
    commit_index: int = 0
    reads_open: bool = False  # local reads are linearizable without a read index
    awaits_applied: bool = False  # raft must hear at once what is applied
    leader_changes: int = 0
    proposals_failed: int = 0
    late_heartbeats: int = 0  # heartbeats that this leader sent at least one interval late
    # Trio time after which a leader that has made no step counts as stalled
    stalled_from: float = math.inf
    on_stall: Callable[[float], None] = _nothing  # called with the seconds since `stalled_from`
    on_change: Callable[[], None] = _nothing  # called after a change of term, leader or role

    @property
    def is_leader(self) -> bool:
        return self.role is Role.LEADER

    def note_stall(self, now: float) -> None:
        """This leader makes its first step since `stalled_from`."""
        self.late_heartbeats += 1
        self.on_stall(now - self.stalled_from)
