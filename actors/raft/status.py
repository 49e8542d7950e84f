"""The part of raft's state that other tasks may read at any time."""

import math
from dataclasses import dataclass

from trioetcd.actors.raft.types import NodeID, Role


@dataclass
class RaftStatus:
    """Written only in raft's steps."""

    node_id: NodeID
    term: int = 0
    leader: NodeID = 0
    role: Role = Role.FOLLOWER
    leading_term: int = 0  # `term` while this member leads, else 0
    commit_index: int = 0
    unapplied: int = 0  # entries in the log that are not applied yet
    reads_open: bool = False  # local reads are linearizable without a read index
    leader_heard_at: float = -math.inf  # when the latest message of a leader arrived
    current_at: float = -math.inf  # of a replica: it has applied all that was committed by then
    leader_changes: int = 0
    proposals_failed: int = 0
    late_heartbeats: int = 0  # heartbeats that this leader sent at least one interval late

    @property
    def is_leader(self) -> bool:
        return self.role is Role.LEADER
