"""The members of a cluster, and the legal steps from one configuration to the next.

A configuration changes when its entry is *applied*, not when it is appended (as in etcd, unlike
thesis §4.1). This is safe because the log holds at most one unapplied change: a leader appends the
next one only after it has applied the one before. So two members that can be elected are never more
than one step apart, and one step keeps quorums overlapping. A step adds or removes one voter
(§4.1), or goes through a joint configuration in which both majorities decide (§4.3).
Source: etcd-io/raft confchange/confchange.go; Raft thesis ch. 4.
"""

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, replace
from enum import Enum

from trioetcd.actors.raft.core.errors import ConfChangeRefused
from trioetcd.actors.raft.types import (
    NO_NODE,
    AnyConfChange,
    ConfChangeSingle,
    ConfChangeType,
    ConfState,
    NodeID,
)
from trioetcd.wire.replica_ids import is_replica_id

NO_MEMBERS: frozenset[NodeID] = frozenset()


@dataclass(frozen=True, slots=True)
class Configuration:
    """The voters and learners of a cluster.

    Invariant: learners are no voters; `learners_next` are voters of the outgoing half only; the
    last two fields are empty unless the configuration is joint.
    """

    voters: frozenset[NodeID] = NO_MEMBERS
    learners: frozenset[NodeID] = NO_MEMBERS
    # Voters of the old half, if the configuration is joint.
    outgoing: frozenset[NodeID] = NO_MEMBERS
    learners_next: frozenset[NodeID] = NO_MEMBERS  # they become learners when the old half is left
    auto_leave: bool = False

    @classmethod
    def of(cls, state: ConfState) -> Configuration:
        return cls(
            frozenset(state.voters),
            frozenset(state.learners),
            frozenset(state.voters_outgoing),
            frozenset(state.learners_next),
            state.auto_leave,
        )

    def conf_state(self) -> ConfState:
        return ConfState(
            tuple(sorted(self.voters)),
            tuple(sorted(self.learners)),
            tuple(sorted(self.outgoing)),
            tuple(sorted(self.learners_next)),
            self.auto_leave,
        )

    @property
    def joint(self) -> bool:
        return bool(self.outgoing)

    @property
    def members(self) -> list[NodeID]:
        """Ids of all members that receive entries, ascending."""
        return sorted(self.voters | self.outgoing | self.learners)

    def is_replica(self, node: NodeID) -> bool:
        return node in self.learners and is_replica_id(node)

    def is_voter(self, node: NodeID) -> bool:
        return node in self.voters or node in self.outgoing

    def is_alone(self, node: NodeID) -> bool:
        """Whether `node` is the only voter, and so a quorum by itself."""
        return len(self.voters) == 1 and node in self.voters and not self.outgoing

    def agreed_index(self, reached: Mapping[NodeID, int]) -> int:
        """The highest index that a quorum has reached."""
        index = agreed_index(self.voters, reached)
        return min(index, agreed_index(self.outgoing, reached)) if self.outgoing else index

    def vote_result(self, votes: Mapping[NodeID, bool]) -> Vote:
        return joint_vote(vote_result(self.voters, votes), vote_result(self.outgoing, votes))

    def after(self, change: AnyConfChange) -> Configuration:
        """Return the configuration once `change` is applied.

        Raises:
            ConfChangeRefused: it is no legal step from this configuration.
        """
        change = change.as_v2()
        if change.leaves_joint:
            return self._left_joint()
        if self.joint:
            raise ConfChangeRefused("the configuration is joint: it must be left first")
        if not change.enters_joint:
            return self._with(change.changes)  # a single change adds or removes at most one voter
        if not self.voters:
            raise ConfChangeRefused("a configuration without voters cannot become joint")
        joint = replace(self, outgoing=self.voters)._with(change.changes)
        return replace(joint, auto_leave=change.auto_leave)

    def _left_joint(self) -> Configuration:
        if not self.joint:
            raise ConfChangeRefused("the configuration is not joint: there is nothing to leave")
        return Configuration(self.voters, self.learners | self.learners_next)

    def _with(self, changes: Iterable[ConfChangeSingle]) -> Configuration:
        voters, learners = set(self.voters), set(self.learners)
        learners_next = set(self.learners_next)
        for kind, node in changes:
            if node == NO_NODE or kind is ConfChangeType.UPDATE_NODE:
                continue
            for where in (voters, learners, learners_next):
                where.discard(node)
            if kind is ConfChangeType.ADD_NODE:
                voters.add(node)
            elif kind is ConfChangeType.ADD_LEARNER:
                # A member that still votes in the outgoing half becomes a learner when that half is
                # left.
                (learners_next if node in self.outgoing else learners).add(node)
        if not voters:
            raise ConfChangeRefused("no voter would be left")
        return replace(
            self,
            voters=frozenset(voters),
            learners=frozenset(learners),
            learners_next=frozenset(learners_next),
        )


# Quorums. A joint configuration decides only what both of its halves decide, so each function looks
# at one set of voters. Source: Raft thesis §3.6, §4.3; etcd-io/raft quorum/{majority,joint}.go.

MAX_INDEX = (1 << 64) - 1  # an empty half agrees to any index of the other half


class Vote(Enum):
    """Result of an election so far."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


def agreed_index(voters: Set[NodeID], reached: Mapping[NodeID, int]) -> int:
    """The highest index that a majority has reached. A voter that is not in `reached` is at 0."""
    if not voters:
        return MAX_INDEX
    indexes = sorted([reached.get(voter, 0) for voter in voters])
    # n - (n // 2 + 1) voters may be behind the answer: they are the ones sorted before it.
    return indexes[(len(indexes) - 1) // 2]


def vote_result(voters: Set[NodeID], votes: Mapping[NodeID, bool]) -> Vote:
    """WON with a majority of grants, LOST when a majority is out of reach, else PENDING."""
    if not voters:
        return Vote.WON
    quorum = len(voters) // 2 + 1
    cast = [votes[voter] for voter in voters if voter in votes]
    granted = sum(cast)
    if granted >= quorum:
        return Vote.WON
    return Vote.LOST if len(voters) - (len(cast) - granted) < quorum else Vote.PENDING


def joint_vote(one: Vote, other: Vote) -> Vote:
    """Combine the votes of both halves of a joint configuration.

    The election is lost if either half is lost, and won if both are won.
    """
    if Vote.LOST in (one, other):
        return Vote.LOST
    return Vote.WON if one is other is Vote.WON else Vote.PENDING
