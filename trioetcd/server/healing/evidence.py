"""What a member has found out about other machines, and has to remember across restarts.

For example, A has lost its disk and has bootstrapped an empty cluster.  B, of the real cluster,
connects, so A refuses clients.  If both reboot and A starts first, A must not serve its empty
store again.  So such findings are saved in the file `member/identity`, each with its effect:

    is_twin           This data directory is a copy of a member that runs elsewhere, a *twin*.  The
                      member says so to its peers, which keep it out.
    twins             Other processes are such copies.  They stay refused if the original is down.
    left_histories    This member was restored from a backup.  It refuses the peers that still have
                      the data from before the restore.
    diverged          A peer knows voters that this member's cluster never had.  It stays refused.
    real_cluster      The cluster in which this member belongs has writes that this member lacks.
                      The member refuses clients.
    peers_with_data   This member is empty, but a peer has data.  It bootstraps no new cluster.
    is_outvoted       A majority of the voters has other keys.  The member refuses clients.

Neither a restart nor the other machine's silence ends a finding.  Only a later finding does
(`decision/records.py`), or an operator who deletes the file, starts the member with
`--force-new-cluster`, or restores or empties the data directory.

A force that drops the log leaves `dropped_log`, which shows the former members that have more.

Pure.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from trioetcd.actors.raft.types import NodeID


class RealCluster(NamedTuple):
    """This member's own cluster, which has writes that this member and its quorum lack."""

    # The rule that has found this out.  `older-history`: this member has bootstrapped again.
    # `outgrown`: it runs on a copy of its files from before the cluster got more voters.
    rule: str
    witness: NodeID  # the member of that cluster which this member has met
    witness_urls: tuple[str, ...]
    voters: Mapping[NodeID, tuple[str, ...]]  # with their peer URLs


class PeersWithData(NamedTuple):
    """What keeps a member without data from bootstrapping a new cluster."""

    new_cluster: int  # the id that the settings would give to that cluster
    urls: tuple[str, ...]


class DroppedLog(NamedTuple):
    """How far the log had come that `--force-new-cluster` has dropped."""

    commit: int
    last_index: int  # before the entries of the force
    last_term: int
    end: int  # the index after which the new log begins

    def may_lack(self, index: int, their_last_term: int) -> bool:
        """Whether it may have lacked an entry up to `end` that another member has committed.

        A log has all that its last leader's predecessors have committed (Raft thesis §3.6).  But a
        later leader may have replaced the entries that were not known to be committed.
        """
        is_outdated = their_last_term > self.last_term
        return (self.commit if is_outdated else self.last_index) < index <= self.end


@dataclass(frozen=True)
class Evidence:
    """The findings that the module's docstring lists.  Their names are the keys in the file."""

    is_twin: bool = False
    # For each twin that does not admit to being one: its process's random ID, or its URLs' digest.
    twins: tuple[int, ...] = ()
    # For each cluster from before a restore: the digest of the first request in its log.
    left_histories: tuple[int, ...] = ()
    # The voters that each such peer knew, even after a linearizable read had updated this member.
    diverged: Mapping[NodeID, frozenset[NodeID]] = field(default_factory=dict)
    real_cluster: RealCluster | None = None
    peers_with_data: PeersWithData | None = None
    is_outvoted: bool = False  # set and cleared by `integrity/majority.py`
    dropped_log: DroppedLog | None = None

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
            DroppedLog(*fields["dropped_log"]) if "dropped_log" in fields else None,
        )
