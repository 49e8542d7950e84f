"""Checks that a vote or an entry is on disk at the moment when a member relies on it.

A missing sync harms a client only if the power fails within milliseconds.  So this check searches
the bytes that would survive a power loss, and trusts neither raft nor the wal about them.

Nor may a crash leave files that need a recovery, which hides a bug until all members crash at once.
Source: Raft thesis §3.8; etcd's raftpb.Entry, raftpb.HardState and walpb.Snapshot.
"""

from collections.abc import Callable
from dataclasses import dataclass

from tests.sim.checks.violations import SelfInflictedDamage, UnsyncedState, Violation
from tests.sim.member import FaultyMember
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.core.ready import Ready
from trioetcd.actors.raft.types import Message, MessageType, NodeID
from trioetcd.wire.pb.varint import encode


@dataclass
class _Process:
    """What needs no further search in one boot of a member."""

    applied: int  # the highest ever; the log may have released the entries up to it
    found: dict[int, int | None]  # terms by index


class Durability:
    """Compares what members say and do with their synced logs."""

    def __init__(self, report: Callable[[Violation], None]) -> None:
        self._report = report
        self._processes: dict[Raft, _Process] = {}

    def check_step(self, member: FaultyMember, raft: Raft, ready: Ready | None) -> None:
        process = self._processes.setdefault(raft, _Process(0, {}))
        process.applied = max(process.applied, raft.log.applied)
        if (raft.abstainer or not raft.has_state) and not (member.logs_lost or member.flipped_bits):
            what = raft.abstainer.reason if raft.abstainer else "its database is damaged"
            self._report(SelfInflictedDamage(f"{member.name} recovers without a cause: {what}"))
        if raft.abstainer:
            return
        if raft.log.stable > raft.log.offset:  # a snapshot counts at once, since it is committed
            self._require_entries(member, raft, raft.log.stable, "counts")
        if ready is None:
            return
        if ready.committed:
            self._require_entries(member, raft, ready.committed[-1].index, "applies")
        for message in ready.messages:
            if message.term == raft.term:  # else its record may have been replaced before the write
                self._check_message(member, raft, message)
        if ready.soft and raft.leading_term:
            self._require_vote(member, raft.term, raft.id)

    def _check_message(self, member: FaultyMember, raft: Raft, message: Message) -> None:
        if message.type is MessageType.VOTE:
            self._require_vote(member, message.term, raft.id)
        elif message.type is MessageType.VOTE_REPLY and not message.reject:
            self._require_vote(member, message.term, message.to)
        elif message.type is MessageType.APPEND_REPLY and not message.reject:
            self._require_entries(member, raft, message.index, "acknowledges")

    def _require_vote(self, member: FaultyMember, term: int, candidate: NodeID) -> None:
        # HardState: term = 1, vote = 2.
        if not _is_synced(member, b"\x08%b\x10%b" % (encode(term), encode(candidate))):
            self._report(UnsyncedState(f"{member.name} votes in term {term} before the sync"))

    def _require_entries(self, member: FaultyMember, raft: Raft, last: int, use: str) -> None:
        """Search for the entries up to `last`, back to one that was found before."""
        process, log = self._processes[raft], raft.log
        if last < log.offset:
            return  # a snapshot has replaced them, and they are committed
        for index in range(last, max(process.applied, log.offset - 1), -1):
            term = log.term(index)
            if term is not None and process.found.get(index) == term:
                return
            if term is None or not any(_is_synced(member, one) for one in _records(index, term)):
                self._report(UnsyncedState(f"{member.name} {use} entry {index} before the sync"))
            process.found[index] = term


def _records(index: int, term: int) -> tuple[bytes, bytes]:
    """Fields of an entry (Term = 2, Index = 3), and of a snapshot (index = 1, term = 2) at it."""
    return (
        b"\x10%b\x18%b" % (encode(term), encode(index)),
        b"\x08%b\x10%b" % (encode(index), encode(term)),
    )


def _is_synced(member: FaultyMember, fields: bytes) -> bool:
    """Whether a segment has these bytes, and both they and its name would survive a power loss."""
    files = member.disk._durable.items()
    return any(path.endswith(".wal") and fields in file.synced for path, file in files)
