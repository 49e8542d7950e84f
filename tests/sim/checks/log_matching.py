"""Checks that logs agree wherever members say that they do.

A wrong entry reaches a client only if it is still there when the commit index passes it.
Source: Raft thesis, figure 3.2 (Log Matching), §3.5.
"""

from collections import defaultdict
from collections.abc import Callable

from tests.sim.checks.violations import LogMismatch, Violation
from tests.sim.member import FaultyMember
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import Ready
from trioetcd.actors.raft.types import Entry, Message, MessageType


class LogMatching:
    """Remembers every entry that any member has written, and each leader's log."""

    def __init__(self, report: Callable[[Violation], None]) -> None:
        self._report = report
        # By index and term: the entry, and the term of the entry before it.
        self._entries: dict[tuple[int, int], tuple[Entry, int | None]] = {}
        self._leaders: dict[int, Raft] = {}  # by term
        # By a leader's term: the terms of its entries by index.  They outlast the leader.
        self._leader_logs: dict[int, dict[int, int | None]] = defaultdict(dict)
        self._ends: dict[Raft, tuple[int, int]] = {}  # the last index and term at the previous step

    def check_step(self, member: FaultyMember, raft: Raft, ready: Ready | None) -> None:
        self._check_end_stays(member, raft)
        if ready is None:
            return
        if raft.leading_term:
            self._note_leader(raft)
        for entry in ready.write.entries if ready.write else ():
            written = entry, raft.log.term(entry.index - 1)
            if self._entries.setdefault((entry.index, entry.term), written) != written:
                self._broken(member, f"has another log up to entry {entry.index} than its author")
        for message in ready.messages:
            if message.type is MessageType.APPEND_REPLY and not message.reject:
                self._check_acknowledgement(member, raft, message)
        if ready.committed and (index := ready.committed[-1].index) > raft.log.committed:
            self._broken(member, f"applies entry {index}, which is not committed")

    def _note_leader(self, raft: Raft) -> None:
        self._leaders[raft.term] = raft
        log, terms = raft.log, self._leader_logs[raft.term]
        for index in range(max(next(reversed(terms), 0), log.offset), log.last_index + 1):
            terms[index] = log.term(index)

    def _check_end_stays(self, member: FaultyMember, raft: Raft) -> None:
        """An old message must not shorten a log that matches the leader's."""
        index, term = self._ends.get(raft, (0, 0))
        self._ends[raft] = raft.log.last_index, raft.log.last_term
        leader = self._leader_of(raft)
        if leader and leader.log.term(index) == term and raft.log.last_index < index:
            self._broken(member, f"drops entry {index}, which its leader has")

    def _check_acknowledgement(self, member: FaultyMember, raft: Raft, reply: Message) -> None:
        """The acknowledged entry must be in both logs, even if the leader has been deposed."""
        index, terms = reply.index, self._leader_logs[reply.term]
        if index > next(reversed(terms), 0):
            self._broken(member, f"acknowledges entry {index}, which its leader has never had")
        # Compacted entries are committed, and a later leader may have replaced the others.
        is_comparable = index in terms and index >= raft.log.offset and reply.term == raft.term
        if is_comparable and raft.log.term(index) != terms[index]:
            self._broken(member, f"acknowledges another entry {index} than its leader has")

    def _leader_of(self, raft: Raft) -> Raft | None:
        """The leader of a member's term, unless it has left that term, and its log may shrink."""
        leader = self._leaders.get(raft.term)
        return leader if leader and leader.term == raft.term else None

    def _broken(self, member: FaultyMember, what: str) -> None:
        self._report(LogMismatch(f"{member.name} {what}"))
