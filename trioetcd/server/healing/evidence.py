"""What a member has found out about other machines, and could not find out again without them.

A verdict needs the other machine to be running.  But machines reboot, and a member that forgot its
verdict meanwhile would accept writes that its cluster never gets.  So the evidence is kept in
`member/identity`.  Neither silence nor a restart ends it, but only better evidence, or an operator
who deletes that file, or forces, restores or empties the directory.  `decision/records.py` says
when it changes.

Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from trioetcd.actors.raft.types import NodeID


class RealCluster(NamedTuple):
    """This member's own cluster, which has writes that this member and its quorum lack."""

    rule: str  # `older-history` or `outgrown`
    witness: NodeID  # the member of that cluster which this member has met
    witness_urls: tuple[str, ...]
    voters: Mapping[NodeID, tuple[str, ...]]  # with their peer URLs


class PeersWithData(NamedTuple):
    """What keeps a member without data from bootstrapping a new cluster."""

    new_cluster: int  # the id that the settings would give to that cluster
    urls: tuple[str, ...]


@dataclass(frozen=True)
class Evidence:
    # A member of its cluster has found another process at this member's listed URL.
    is_twin: bool = False
    # The twins that this member has refused, and that do not say so themselves; see `Peer.marks`.
    twins: tuple[int, ...] = ()
    # The first requests of the histories that this member has left by a restore.
    left_histories: tuple[int, ...] = ()
    # The peers that still knew more voters after a linearizable read here, with those voters.
    diverged: Mapping[NodeID, frozenset[NodeID]] = field(default_factory=dict)
    real_cluster: RealCluster | None = None
    peers_with_data: PeersWithData | None = None
    # A majority of the voters has other keys; `node/duties/majority.py` says when this changes.
    is_outvoted: bool = False

    def to_json(self) -> dict[str, object]:
        """Only the fields that are set, so that the file usually fits into one sector."""
        real = self.real_cluster
        fields = vars(self) | {
            "diverged": [(peer, sorted(voters)) for peer, voters in self.diverged.items()],
            "real_cluster": real and (*real[:-1], list(real.voters.items())),
        }
        return {name: value for name, value in fields.items() if value}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Evidence:
        real = peers = None
        if "real_cluster" in fields:
            rule, witness, urls, voters = fields["real_cluster"]
            real = RealCluster(rule, witness, tuple(urls), {one: tuple(at) for one, at in voters})
        if "peers_with_data" in fields:
            new_cluster, urls = fields["peers_with_data"]
            peers = PeersWithData(new_cluster, tuple(urls))
        return cls(
            fields.get("is_twin", False),
            tuple(fields.get("twins", ())),
            tuple(fields.get("left_histories", ())),
            {peer: frozenset(voters) for peer, voters in fields.get("diverged", ())},
            real,
            peers,
            fields.get("is_outvoted", False),
        )
