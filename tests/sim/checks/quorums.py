"""Checks that each election, read and change of the membership has the quorum that it needs.

Without one, a client is harmed only if another leader is at work at that very moment.
Source: Raft thesis §3.4, §3.6.1, §4.1, §6.4.
"""

from collections import defaultdict
from collections.abc import Callable, Set
from itertools import count
from typing import NamedTuple

from tests.sim.checks.violations import (
    OverlappingChanges,
    UnconfirmedRead,
    UnsafeElection,
    Violation,
)
from tests.sim.member import FaultyMember
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import Ready
from trioetcd.actors.raft.types import LAST_INDEX, Entry, Message, MessageType, NodeID


class _State(NamedTuple):
    """A member after one of its steps."""

    voters: frozenset[NodeID]
    vote: tuple[int, NodeID]  # term and candidate
    end: tuple[int, int]  # term and index of its last entry
    abstains: bool

    @classmethod
    def of(cls, raft: Raft) -> _State:
        end = raft.log.last_term, raft.log.last_index
        return cls(raft.configuration.voters, (raft.term, raft.vote), end, bool(raft.abstainer))


class Quorums:
    """Counts the votes and the responses to heartbeats that members have really sent.

    A step may handle several messages, so each rule may hold for the state before or after it.
    """

    def __init__(self, report: Callable[[Violation], None]) -> None:
        self._report = report
        self._states: dict[Raft, _State] = {}
        self._moments = count()
        # By term and candidate:
        self._ends: dict[tuple[int, NodeID], tuple[int, int]] = {}
        self._votes: dict[tuple[int, NodeID], set[NodeID]] = defaultdict(set)
        self._reads: dict[tuple[NodeID, int], int] = {}  # when they began, by member and token
        self._responses: dict[int, dict[NodeID, int]] = defaultdict(dict)  # the latest, by term

    def note_read(self, raft: Raft, token: int) -> None:
        self._reads[raft.id, token] = next(self._moments)

    def check_step(self, member: FaultyMember, raft: Raft, ready: Ready | None) -> None:
        after = _State.of(raft)
        before, self._states[raft] = self._states.get(raft, after), after
        if after.vote != before.vote and not before.abstains:  # a healing sets a vote, too
            self._check_vote(member, before, after, raft.id)
        if len(after.voters) > 1 and member.node and member.node.parts.raft.status.reads_open:
            self._report(UnconfirmedRead(f"{member.name} reads as if it were the only voter"))
        if ready is None:
            return
        for message in ready.messages:
            self._note(raft, message)
        if not raft.leading_term:
            return

        def is_majority(supporters: Set[NodeID]) -> bool:
            return any(
                2 * len(state.voters & {raft.id, *supporters}) > len(state.voters)
                for state in (before, after)
            )

        if ready.soft and not is_majority(self._votes[raft.term, raft.id]):
            self._report(UnsafeElection(f"{member.name} leads term {raft.term} without a majority"))
        for read in _answered_reads(raft, ready):
            if read in self._reads and not is_majority(self._witnesses(raft.term, read)):
                self._report(UnconfirmedRead(f"{member.name} answers a read without a majority"))
        for entry in ready.write.entries if ready.write else ():
            if entry.type:
                self._check_change(member, raft, entry)

    def _note(self, raft: Raft, message: Message) -> None:
        if message.type is MessageType.VOTE_REPLY and not message.reject:
            self._votes[message.term, message.to].add(raft.id)
        elif message.type is MessageType.HEARTBEAT_REPLY:
            self._responses[message.term][raft.id] = next(self._moments)

    def _check_vote(self, member: FaultyMember, before: _State, after: _State, own: NodeID) -> None:
        term, candidate = after.vote
        end = min(before.end, after.end)
        if before.vote[0] == term and before.vote[1]:
            self._report(UnsafeElection(f"{member.name} takes back its vote of term {term}"))
        elif candidate == own:
            self._ends[after.vote] = max(before.end, after.end)
        elif self._ends.get(after.vote, end) < end:
            self._report(UnsafeElection(f"{member.name} votes for an older log in term {term}"))

    def _witnesses(self, term: int, read: tuple[NodeID, int]) -> set[NodeID]:
        """The members that have shown, since a read began, that they are still in this term."""
        began, (requester, _) = self._reads.pop(read), read
        return {requester, *(node for node, at in self._responses[term].items() if at > began)}

    def _check_change(self, member: FaultyMember, raft: Raft, change: Entry) -> None:
        earlier = (one for one in raft.log.entries() if one.type and one.index < change.index)
        if change.term == raft.term and any(one.index > raft.log.committed for one in earlier):
            what = f"appends the change {change.index} before the previous one is committed"
            self._report(OverlappingChanges(f"{member.name} {what}"))


def _answered_reads(leader: Raft, ready: Ready) -> list[tuple[NodeID, int]]:
    """The requester and the token of each read that gets its index in this step."""
    return [(leader.id, token) for token, _ in ready.read_states] + [
        (message.to, message.context)
        for message in ready.messages
        if message.type is MessageType.READ_INDEX_REPLY and message.hint != LAST_INDEX
    ]
