"""Counters of messages, bytes and snapshots to and from each other member.

They are separate from the links, which are replaced when a member's URLs change.
Source: etcd server/etcdserver/api/rafthttp/metrics.go.
"""

from dataclasses import dataclass, field

from trioetcd.actors.raft.types import NodeID
from trioetcd.wire.support.timing import Histogram, doubling

MAX_KNOWN = 256  # members with counters of their own; later ones share those of member 0
_OTHERS: NodeID = 0


@dataclass(slots=True)
class SnapshotTraffic:
    """Snapshots in one direction."""

    succeeded: int = 0
    failed: int = 0
    under_way: int = 0
    durations: Histogram = field(default_factory=lambda: Histogram(doubling(0.1, 10)))


@dataclass(slots=True)
class Traffic:
    """Traffic with one member.  Bytes are those of raft's messages."""

    sent_bytes: int = 0
    sent_failures: int = 0
    received_bytes: int = 0
    received_failures: int = 0
    disconnections: int = 0
    round_trips: Histogram = field(default_factory=lambda: Histogram(doubling(0.0001, 16)))
    snapshots_sent: SnapshotTraffic = field(default_factory=SnapshotTraffic)
    snapshots_received: SnapshotTraffic = field(default_factory=SnapshotTraffic)


class TrafficBook:
    """Traffic by member."""

    def __init__(self) -> None:
        self.members: dict[NodeID, Traffic] = {}

    def of(self, member: NodeID) -> Traffic:
        found = self.members.get(member)
        if found is None:
            if len(self.members) >= MAX_KNOWN:
                member = _OTHERS
            found = self.members.setdefault(member, Traffic())
        return found
