"""Writes of the log, and the messages that may be sent only once they are durable.

After a crash a member is in the state that its disk has, so no message may depend on what a crash
could undo. Acknowledgements, votes and requests for votes are therefore held until the newest write
at that time is durable; together with the writes before it, it contains all that they depend on.
(Requests for votes, too: a candidate that lost its term in a crash would campaign in that term
again, perhaps with a shorter log, and count votes that were granted to the longer one.)
Source: Raft thesis §3.8; etcd-io/raft doc.go and raft.go (msgsAfterAppend).
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from trioetcd.actors.raft.log import Log
from trioetcd.actors.raft.ready import Write
from trioetcd.actors.raft.types import HardState, Message, NodeID, Snapshot
from trioetcd.wire.support.invariant import invariant


class _HeldMessages(NamedTuple):
    """Messages that wait for the write with this receipt."""

    receipt: int
    messages: list[Message]


class LogWrites:
    """The writes of one member, in order; several may be under way.

    Invariant: messages are released in the order in which they were held.
    """

    def __init__(self, hard_state: HardState) -> None:
        self._last: HardState = hard_state  # the hard state that was written last
        self._last_receipt = 0
        self._durable_receipt = 0
        self._unwritten: list[Message] = []  # messages that will be held for the next write
        self._held: deque[_HeldMessages] = deque()

    def send_after_write(self, message: Message) -> None:
        """Hold `message` until everything decided so far is on disk."""
        self._unwritten.append(message)

    def begin(
        self, log: Log, last: int, term: int, vote: NodeID, snapshot: Snapshot | None
    ) -> tuple[Write | None, list[Message]]:
        """Return the next write, if there is one, and the held messages that depend on no write.

        Entries after `last` do not need a write of their own yet.
        """
        last_term, last_vote, last_commit = self._last
        write = None
        voted = term != last_term or vote != last_vote
        # A new commit index alone waits for the next write, unless a change of configuration
        # depends on it.
        if voted or log.in_progress < last or snapshot or log.committed_change > last_commit:
            hard_state = None
            if voted or log.committed != last_commit:
                hard_state = self._last = HardState(term, vote, log.committed)
            self._last_receipt += 1
            entries = log.begin_write(self._last_receipt)
            write = Write(self._last_receipt, snapshot, entries, hard_state)
        return write, self._tie() if self._unwritten else []

    def _tie(self) -> list[Message]:
        """Hold the new messages for the newest write, or return them if all writes are durable."""
        messages, self._unwritten = self._unwritten, []
        if self._durable_receipt == self._last_receipt:
            return messages
        self._held.append(_HeldMessages(self._last_receipt, messages))
        return []

    def finish(self, log: Log, receipt: int) -> list[Message]:
        """Record that the writes up to `receipt` are durable; returns the released messages."""
        invariant(receipt <= self._last_receipt, "only what was asked for is written")
        self._durable_receipt = max(self._durable_receipt, receipt)
        log.end_writes(receipt)
        free: list[Message] = []
        while self._held and self._held[0].receipt <= receipt:
            free += self._held.popleft().messages
        return free
