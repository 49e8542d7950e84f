"""Checks the rules of Raft after every step of every member.

A broken rule harms a client only if further faults follow at the right moments.  So the rules are
checked directly, across all members and their restarts.  The run continues after a broken rule,
because a lost write or a stale read is the better report.
Source: Raft thesis, figures 3.1 and 3.2, §3.6.2, §6.4.
"""

from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.sim.checks.violations import (
    Divergence,
    DoubleVote,
    ForgottenState,
    IncompleteLeader,
    TwoLeaders,
    UnsafeCommit,
    UnsafeRead,
    Violation,
)
from tests.sim.member import FaultyMember
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import Ready
from trioetcd.actors.raft.types import Message, MessageType, NodeID


@dataclass
class _Promises:
    """What a member has told others, and must therefore remember after a restart."""

    votes: dict[int, NodeID] = field(default_factory=dict)  # by term
    entry: tuple[int, int] = (0, 0)  # term and index of the last entry that it has acknowledged


@dataclass
class _Process:
    """One boot of a member, as of its previous step."""

    name: str
    promises: _Promises
    committed: int
    voters: frozenset[NodeID]


class RaftRules:
    """What all members have promised, stored and committed."""

    def __init__(self, report: Callable[[Violation], None]) -> None:
        self._report = report
        self._processes: dict[Raft, _Process] = {}
        # By member and `logs_lost`: a member cannot keep the promises of a log that was destroyed.
        self._promises: dict[tuple[FaultyMember, int], _Promises] = defaultdict(_Promises)
        self._reads: dict[tuple[Raft, int], int] = {}  # the lowest correct read index, by token
        self._stored: Counter[tuple[NodeID, int]] = Counter()  # last index, by member and term
        self._leaders: dict[int, NodeID] = {}  # by term
        self._terms: dict[int, int] = {}  # of committed entries, by index
        self._committed = 0

    def note_read(self, raft: Raft, token: int) -> None:
        self._reads[raft, token] = self._committed

    def check_step(self, member: FaultyMember, raft: Raft, ready: Ready | None) -> None:
        if raft not in self._processes:
            self._note_boot(raft, member)
        process, log = self._processes[raft], raft.log
        stored = raft.id, log.term(log.stable)
        self._stored[stored] = max(self._stored[stored], log.stable)
        if log.committed > process.committed:
            self._check_commit(raft, process)
        process.committed, process.voters = log.committed, raft.configuration.voters
        if ready is None:
            return
        if ready.soft and raft.leader:
            self._check_leader(raft)
        for message in ready.messages:
            self._note_promise(raft, message)
        for token, index in ready.read_states:
            if index < (lowest := self._reads.pop((raft, token), 0)):
                self._broken(UnsafeRead, raft, f"reads at entry {index} after {lowest} committed")

    def _note_boot(self, raft: Raft, member: FaultyMember) -> None:
        promises = self._promises[member, member.logs_lost]
        self._processes[raft] = _Process(
            member.name, promises, raft.log.committed, raft.configuration.voters
        )
        self._committed = max(self._committed, raft.log.committed)
        # A wiped member that has bootstrapped again gives up its new log when it meets its cluster.
        if not (raft.abstainer and member.logs_lost):
            self._check_restart(raft)

    def _note_promise(self, raft: Raft, message: Message) -> None:
        if message.type is MessageType.VOTE:
            self._note_vote(raft, message.term, raft.id)
        elif message.type is MessageType.VOTE_REPLY and not message.reject:
            self._note_vote(raft, message.term, message.to)
        elif message.type is MessageType.APPEND_REPLY and not message.reject and message.index:
            self._processes[raft].promises.entry = message.term, message.index

    def _note_vote(self, raft: Raft, term: int, candidate: NodeID) -> None:
        first = self._processes[raft].promises.votes.setdefault(term, candidate)
        if first != candidate:
            self._broken(DoubleVote, raft, f"votes for {first:x} and {candidate:x} in term {term}")

    def _check_restart(self, raft: Raft) -> None:
        promises = self._processes[raft].promises
        for term, candidate in promises.votes.items():
            if raft.term < term or (raft.term == term and raft.vote != candidate):
                self._broken(ForgottenState, raft, f"restarts without its vote of term {term}")
        term, index = promises.entry
        if (raft.term, raft.log.last_index) < (term, index):  # a later leader may truncate the log
            self._broken(ForgottenState, raft, f"restarts without the acknowledged entry {index}")

    def _check_leader(self, raft: Raft) -> None:
        if (first := self._leaders.setdefault(raft.term, raft.leader)) != raft.leader:
            leaders = f"{raft.leader:x} for the leader of term {raft.term}, others {first:x}"
            self._broken(TwoLeaders, raft, f"takes {leaders}")
        if raft.leading_term < max(self._leaders):
            return  # it follows, or its votes were delayed and it cannot commit anything
        for index, term in self._terms.items():
            if index > raft.log.offset and raft.log.term(index) != term:
                self._broken(IncompleteLeader, raft, f"leads without the committed entry {index}")

    def _check_commit(self, raft: Raft, process: _Process) -> None:
        log = raft.log
        for index in range(max(process.committed + 1, log.offset), log.committed + 1):
            if self._terms.setdefault(index, log.term(index)) != log.term(index):
                self._broken(Divergence, raft, f"commits another entry {index} than others did")
        if log.committed <= self._committed:
            return
        index = self._committed = log.committed
        term = log.term(index)
        if raft.leading_term not in (0, term):
            self._broken(UnsafeCommit, raft, f"commits entry {index} of an earlier term by itself")
        # The voters may have changed in this step, before or after the commit.
        if not any(
            2 * sum(self._stored[voter, term] >= index for voter in voters) > len(voters)
            for voters in (process.voters, raft.configuration.voters)
        ):
            self._broken(UnsafeCommit, raft, f"commits entry {index}, which no majority has synced")

    def _broken(self, kind: type[Violation], raft: Raft, what: str) -> None:
        self._report(kind(f"{self._processes[raft].name} {what}"))
