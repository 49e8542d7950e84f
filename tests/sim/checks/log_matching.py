"""Checks that logs agree wherever members say that they do.

A wrong entry reaches a client only if it is still there when the commit index passes it.
Source: Raft thesis, figure 3.2 (Log Matching), §3.5.
"""

from __future__ import annotations

from collections.abc import Callable

from tests.sim.checks.violations import LogMismatch, Violation
from tests.sim.member import FaultyMember
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import Ready
from trioetcd.actors.raft.types import Entry, Message, MessageType


class LogMatching:
    """Remembers every entry that any member has written, and each leader."""

    def __init__(self, report: Callable[[Violation], None]) -> None:
        self._report = report
        # By index and term: the entry, and the term of the entry before it.
        self._entries: dict[tuple[int, int], tuple[Entry, int | None]] = {}
        self._leaders: dict[int, Raft] = {}  # by term
        self._ends: dict[Raft, tuple[int, int]] = {}  # the last index and term at the previous step

    def check_step(self, member: FaultyMember, raft: Raft, ready: Ready | None) -> None:
        self._check_end_stays(member, raft)
        if ready is None:
            return
        if raft.leading_term:
            self._leaders[raft.term] = raft
        for entry in ready.write.entries if ready.write else ():
            written = entry, raft.log.term(entry.index - 1)
            if self._entries.setdefault((entry.index, entry.term), written) != written:
                self._broken(member, f"has another log up to entry {entry.index} than its author")
        for message in ready.messages:
            if message.type is MessageType.APPEND_REPLY and not message.reject:
                self._check_acknowledgement(member, raft, message)
        if ready.committed and (index := ready.committed[-1].index) > raft.log.committed:
            self._broken(member, f"applies entry {index}, which is not committed")

    def _check_end_stays(self, member: FaultyMember, raft: Raft) -> None:
        """An old message must not shorten a log that matches the leader's."""
        index, term = self._ends.get(raft, (0, 0))
        self._ends[raft] = raft.log.last_index, raft.log.last_term
        leader = self._leader_of(raft)
        if leader and leader.log.term(index) == term and raft.log.last_index < index:
            self._broken(member, f"drops entry {index}, which its leader has")

    def _check_acknowledgement(self, member: FaultyMember, raft: Raft, reply: Message) -> None:
        leader, index = self._leader_of(raft), reply.index
        if leader is None or reply.term != raft.term:
            return
        is_compacted = index < max(leader.log.offset, raft.log.offset)
        if not is_compacted and raft.log.term(index) != leader.log.term(index):
            self._broken(member, f"acknowledges another entry {index} than its leader has")

    def _leader_of(self, raft: Raft) -> Raft | None:
        """The leader of a member's term, unless it has left that term, and its log may shrink."""
        leader = self._leaders.get(raft.term)
        return leader if leader and leader.term == raft.term else None

    def _broken(self, member: FaultyMember, what: str) -> None:
        self._report(LogMismatch(f"{member.name} {what}"))
