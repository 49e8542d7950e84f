"""Linearizable reads without a log entry: rounds of heartbeats prove that the leader still leads.

A read may be answered from any state that includes everything committed when it was asked. The
leader's commit index is such a state if it leads *after* the read came in. A quorum that answers a
heartbeat sent after that proves it. So reads gather until a round is opened. A round takes the
commit index, sends its number with every heartbeat from then on, and is confirmed when a quorum has
returned that number or a later one. A read that comes in while a round is under way waits for the
next: an earlier round proves nothing about it. In a cluster of three a follower's own request
replaces a round; see `LeaderReads.requested`.
Source: Raft thesis §6.4; etcd-io/raft read_only.go.
"""

from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.core.context import RaftContext
from trioetcd.actors.raft.core.errors import TooManyReads
from trioetcd.actors.raft.core.replication import Replication
from trioetcd.actors.raft.types import Message, MessageType, NodeID


class WaitingRead(NamedTuple):
    """A read that waits for its round."""

    requester: NodeID
    token: int  # chosen by the requester


@dataclass(slots=True)
class _Round:
    number: int
    index: int
    reads: list[WaitingRead]


class ReadRounds:
    """The reads of one leadership. Round numbers ascend and are never used twice within it."""

    def __init__(self, node: NodeID, max_reads: int) -> None:
        self._node = node
        self._max_reads = max_reads
        self.gathering: list[WaitingRead] = []  # reads for the next round
        self._open: deque[_Round] = deque()
        self._open_reads = 0
        self._last_number = 0
        self._returned: dict[NodeID, int] = {}  # the highest number each member has returned

    @property
    def context(self) -> int:
        """Number that a heartbeat sent now must carry: the newest open round, or 0."""
        return self._last_number if self._open else 0

    def add(self, requester: NodeID, token: int) -> None:
        """Add a read to the next round.

        Raises:
            TooManyReads: `Config.max_waiting_reads` reads are waiting.
        """
        if len(self.gathering) + self._open_reads >= self._max_reads:
            raise TooManyReads(f"{self._max_reads} reads are waiting")
        self.gathering.append(WaitingRead(requester, token))

    def open(self, commit_index: int) -> None:
        """Start a round for all gathered reads; heartbeats must be sent after this."""
        self._last_number += 1
        self._open.append(_Round(self._last_number, commit_index, self.gathering))
        self._open_reads += len(self.gathering)
        self.gathering = []
        self._returned[self._node] = self._last_number

    def returned(self, node: NodeID, number: int) -> None:
        """`node` answered a heartbeat that carried `number`."""
        if self._returned.get(node, 0) < number <= self._last_number:
            self._returned[node] = number

    def confirmed(self, configuration: Configuration) -> list[tuple[WaitingRead, int]]:
        """Remove the reads that may be answered and return them, each with its index."""
        if not self._open:
            return []
        proven = configuration.agreed_index(self._returned)
        reads = []
        while self._open and self._open[0].number <= proven:
            finished = self._open.popleft()
            self._open_reads -= len(finished.reads)
            reads += [(read, finished.index) for read in finished.reads]
        return reads


class LeaderReads:
    """Responds to requests for a read index, the leader's own and its followers'.

    Source: etcd-io/raft raft.go (responseToReadIndexReq).
    """

    def __init__(self, raft: RaftContext, replication: Replication) -> None:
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
        raft, (requester, token) = self._raft, read
        if requester == raft.id:
            raft.answer_read(token, index)
        else:
            reply = MessageType.READ_INDEX_REPLY
            raft.send(Message(reply, requester, term=raft.term, index=index, context=token))
