"""Read indexes of a replica, from a quorum of followers, so that its reads cost the leader nothing.

The highest last index that a quorum reports after a read has arrived is a read index;
docs/internals/replication.md says why.  Followers may be down, or slower than the leader.  So both
are asked until the followers have responded first, and again after a request that had no result.
Source: Arora et al., "Leader or Majority: Why have one when you can have both?", HotCloud 2017.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.core.context import RaftContext
from trioetcd.actors.raft.types import LAST_INDEX, NO_NODE, Message, MessageType, NodeID


@dataclass(slots=True)
class _Request:
    token: int
    configuration: Configuration
    index: int  # the highest so far
    responded: dict[NodeID, int] = field(default_factory=dict)  # 1 for each, see `agreed_index`

    @property
    def has_quorum(self) -> bool:
        return self.configuration.agreed_index(self.responded) == 1


class ReplicaReads:
    """The latest request of a replica for a read index; it serves the earlier readers, too."""

    def __init__(self, raft: RaftContext) -> None:
        self._raft = raft
        self._request: _Request | None = None
        self._needs_leader = True

    def ask(self, token: int) -> None:
        """The leader must be known."""
        raft = self._raft
        self._needs_leader |= self._request is not None
        self._request = _Request(token, raft.configuration, raft.log.committed)
        followers = sorted(raft.configuration.voters - {raft.leader})
        if 2 * len(followers) <= len(raft.configuration.voters):
            followers, self._needs_leader = [], True
        for follower in followers:
            raft.send(
                Message(
                    MessageType.READ_INDEX, follower, term=raft.term, hint=LAST_INDEX, context=token
                )
            )
        if self._needs_leader:
            self._ask_leader(token)

    def responded(self, message: Message) -> None:
        """Handle a READ_INDEX_REPLY: a follower's last index, or the leader's read index."""
        request = self._request
        if request is None or request.token != message.context:
            return
        if message.hint != LAST_INDEX:
            self._request = None
        elif not request.has_quorum:
            request.responded[message.sender] = 1
            request.index = max(request.index, message.index)
            self._needs_leader &= not request.has_quorum
            self.applied()

    def applied(self) -> None:
        """Answer the request once its index is applied."""
        raft, request = self._raft, self._request
        if request is None or request.index > raft.log.applied or not request.has_quorum:
            return
        self._request = None
        if request.configuration is raft.configuration:
            raft.answer_read(request.token, request.index)
        else:
            self._ask_leader(request.token)

    def unreachable(self) -> None:
        """Leave the request to the leader: a member will not respond, or must not be believed."""
        if self._request is not None and not self._needs_leader:
            self._ask_leader(self._request.token)
        self._request, self._needs_leader = None, True

    def _ask_leader(self, token: int) -> None:
        raft = self._raft
        if raft.leader != NO_NODE:
            raft.send(Message(MessageType.READ_INDEX, raft.leader, term=raft.term, context=token))
