"""Read indexes of a replica, from a quorum of followers, so that its reads cost the leader nothing.

The highest last index that a quorum reports after a read has arrived is a read index;
docs/internals/replication.md says why.  Several requests can be open at once, and the result of a
request also serves the readers of all earlier requests.

Followers may be down, or slower than the leader.  So each request is a *race* between the followers
and the leader until the followers win one, which also measures their round trip.  A later request
goes to the leader only if it becomes overdue.  If it still lacks a quorum then, the races resume.
Otherwise it waits for entries that may never be committed, and the followers are not to blame.
Source: Arora et al., "Leader or Majority: Why have one when you can have both?", HotCloud 2017.
"""

import math
from collections import deque
from dataclasses import dataclass, field

from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.core.context import RaftContext
from trioetcd.actors.raft.types import LAST_INDEX, NO_NODE, Message, MessageType, NodeID

OVERDUE_SECONDS = 0.05  # that a request may take longer than the followers' round trip
MAX_REQUESTS = 64  # that are open; the oldest one leaves its readers to the later ones


@dataclass(slots=True)
class _Request:
    token: int
    configuration: Configuration  # when it was sent; the quorum is counted in this one
    index: int  # the highest last index that was reported, and at least the commit index here
    sent_at: float
    is_race: bool
    overdue_at: float = math.inf  # infinite once the leader has this request or a later one
    # 1 for each follower that has responded, so that `agreed_index` is 1 once they are a quorum.
    responded: dict[NodeID, int] = field(default_factory=dict)

    @property
    def has_quorum(self) -> bool:
        return self.configuration.agreed_index(self.responded) == 1


class ReplicaReads:
    """The open requests of a replica for a read index."""

    def __init__(self, raft: RaftContext) -> None:
        self._raft = raft
        self._requests: deque[_Request] = deque(maxlen=MAX_REQUESTS)  # oldest first
        # The followers' shortest round trip since they have won a race. None while requests race.
        self._round_trip: float | None = None

    @property
    def deadline(self) -> float:
        """When `wake` is due."""
        return min(one.overdue_at for one in self._requests) if self._requests else math.inf

    def ask(self, token: int, now: float) -> None:
        """Request a read index.  The leader must be known."""
        raft = self._raft
        followers = sorted(raft.configuration.voters - {raft.leader})
        if 2 * len(followers) <= len(raft.configuration.voters):
            followers, self._round_trip = [], None  # they are no quorum: only the leader is asked
        for follower in followers:
            raft.send(
                Message(
                    MessageType.READ_INDEX, follower, term=raft.term, hint=LAST_INDEX, context=token
                )
            )
        request = _Request(
            token, raft.configuration, raft.log.committed, now, is_race=self._round_trip is None
        )
        self._requests.append(request)
        if self._round_trip is None:
            self._ask_leader(token)
        else:
            request.overdue_at = now + self._round_trip + OVERDUE_SECONDS

    def responded(self, message: Message, now: float) -> None:
        """Handle a READ_INDEX_REPLY: a follower's last index, or the leader's read index."""
        request = next((one for one in self._requests if one.token == message.context), None)
        if request is None:
            return
        if message.hint != LAST_INDEX:
            self._close_through(request)
        elif not request.has_quorum:
            request.responded[message.sender] = 1
            request.index = max(request.index, message.index)
            if request.has_quorum:
                self._note_round_trip(request, now)
                self.applied()

    def applied(self) -> None:
        """Answer the requests whose index is applied."""
        raft = self._raft
        for request in list(self._requests):
            if request.index > raft.log.applied or not request.has_quorum:
                continue
            self._close_through(request)
            if request.configuration is raft.configuration:
                raft.answer_read(request.token, request.index)
            else:  # the voters have changed, so the old quorum may have missed committed entries
                self._ask_leader(request.token)

    def wake(self, now: float) -> None:
        """Ask the leader, once for all open requests, if one of them is overdue."""
        overdue = [one for one in self._requests if one.overdue_at <= now]
        if not all(one.has_quorum for one in overdue):
            self._round_trip = None
        if overdue:
            self._ask_leader(self._requests[-1].token)

    def unreachable(self) -> None:
        """Leave all requests to the leader: a member will not respond, or must not be believed."""
        if self.deadline < math.inf:
            self._ask_leader(self._requests[-1].token)
        self._requests.clear()
        self._round_trip = None

    def _note_round_trip(self, request: _Request, now: float) -> None:
        """Only a race can lengthen the round trip, so followers that slow down must win again."""
        if self._round_trip is not None:
            self._round_trip = min(self._round_trip, now - request.sent_at)
        elif request.is_race:
            self._round_trip = now - request.sent_at

    def _close_through(self, request: _Request) -> None:
        while self._requests and self._requests[0].token <= request.token:
            self._requests.popleft()

    def _ask_leader(self, token: int) -> None:
        raft = self._raft
        for request in self._requests:
            if request.token <= token:
                request.overdue_at = math.inf
        if raft.leader != NO_NODE:
            raft.send(Message(MessageType.READ_INDEX, raft.leader, term=raft.term, context=token))
