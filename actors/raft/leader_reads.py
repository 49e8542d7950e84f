"""Answers a leader's requests for a read index, its own and its followers'.

An answer is the commit index, with proof that this member still leads (`read_rounds`).
Source: Raft thesis §6.4; etcd-io/raft raft.go (responseToReadIndexReq).
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from trioetcd.actors.raft.errors import TooManyReads
from trioetcd.actors.raft.read_rounds import ReadRounds, WaitingRead
from trioetcd.actors.raft.replication import Replication
from trioetcd.actors.raft.types import Message, MessageType, NodeID

if TYPE_CHECKING:
    from trioetcd.actors.raft.raft import Raft


class LeaderReads:
    """The reads of one leadership."""

    def __init__(self, raft: Raft, replication: Replication) -> None:
        self._raft = raft
        self._replication = replication
        self.rounds = ReadRounds(raft.id, raft.config.max_waiting_reads)

    def requested(self, message: Message) -> None:
        """Handle a follower's request.

        If it has this term, the follower had not voted for another leader when the read came in. In
        a cluster of three that makes a quorum, as an answered heartbeat does.
        """
        read, progress = WaitingRead(message.sender, message.context), self._replication.progress
        is_proof = message.term == self._raft.term and progress[message.sender].makes_quorum
        if is_proof and self._has_committed_in_term():
            self._answer(read, self._raft.log.committed)
        else:
            with suppress(TooManyReads):  # the follower will ask again
                self.rounds.add(*read)

    def open_round(self) -> None:
        """Send heartbeats for the gathered reads, unless the commit index may be outdated."""
        if self._has_committed_in_term():
            self.rounds.open(self._raft.log.committed)
            self._replication.send_heartbeats(self.rounds.context)
            self._answer_confirmed()

    def returned(self, node: NodeID, number: int) -> None:
        """`node` has answered a heartbeat of this round."""
        self.rounds.returned(node, number)
        self._answer_confirmed()

    def _has_committed_in_term(self) -> bool:
        return self._raft.log.term(self._raft.log.committed) == self._raft.term

    def _answer_confirmed(self) -> None:
        for read, index in self.rounds.confirmed(self._raft.configuration):
            self._answer(read, index)

    def _answer(self, read: WaitingRead, index: int) -> None:
        raft, (asker, token) = self._raft, read
        if asker == raft.id:
            raft.answer_read(token, index)
        else:
            self._replication.expect_commit(asker, index)
            reply = MessageType.READ_INDEX_REPLY
            raft.send(Message(reply, asker, term=raft.term, index=index, context=token))
