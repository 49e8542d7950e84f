"""Elections: the candidate that requests votes, and the voter that grants or rejects them."""

import math
from collections.abc import Sequence

from trioetcd.actors.raft.core.configuration import Vote
from trioetcd.actors.raft.core.context import RaftContext
from trioetcd.actors.raft.core.errors import NoLeader, TransferRefused
from trioetcd.actors.raft.core.follower import Follower
from trioetcd.actors.raft.core.vote_requests import request_votes
from trioetcd.actors.raft.types import (
    LEADER_MESSAGES,
    NO_NODE,
    PROPOSALS,
    TRANSFER,
    AnyConfChange,
    Message,
    MessageType,
    NodeID,
    Role,
)

# Election timeouts that a candidate waits for its own vote to be durable. Starting a new term
# earlier would only queue another write behind that one.
OWN_VOTE_TIMEOUTS = 5


class Candidate:
    """A candidate, or the pre-candidate that first asks whether it would win.

    A pre-candidate asks for votes in the next term and changes neither its term nor its vote. The
    real election begins only when a quorum would grant it.
    Source: Raft thesis §3.4, §9.6; etcd-io/raft raft.go (campaign, stepCandidate).
    """

    def __init__(self, raft: RaftContext, now: float, role: Role) -> None:
        self.role = role
        self._raft = raft
        self._votes: dict[NodeID, bool] = {}
        self._timeout = raft.random_timeout()
        # The other members are asked once the candidate's own vote is on disk, and only then does
        # their time to answer begin.
        waits = 1 if role is Role.PRE_CANDIDATE else OWN_VOTE_TIMEOUTS
        self._retry_at = now + waits * self._timeout

    # Time

    @property
    def deadline(self) -> float:
        return self._retry_at if self._raft.may_campaign else math.inf

    def wake(self, now: float) -> None:
        """Start a new election: this one was not won within its random timeout."""
        self._raft.campaign(now)

    def in_lease(self, now: float) -> bool:
        return False

    # Asking

    def ask_for_votes(self, now: float, *, transfer: bool = False) -> None:
        """Ask the other voters, and vote for this member."""
        raft = self._raft
        pre = self.role is Role.PRE_CANDIDATE
        request_votes(raft, pre=pre, transfer=transfer)
        if pre:
            self._count(raft.id, True, now)
        else:
            # The candidate's own vote is counted when it is on disk, like any other.
            raft.send_after_write(Message(MessageType.VOTE_REPLY, raft.id, term=raft.term))

    def _count(self, voter: NodeID, granted: bool, now: float) -> None:
        """Count a vote and change role if that decides the election; etcd-io/raft `poll`."""
        raft = self._raft
        self._votes.setdefault(voter, granted)
        match raft.configuration.vote_result(self._votes):
            case Vote.WON if self.role is Role.PRE_CANDIDATE:
                raft.terms.become_candidate(now)
            case Vote.WON:
                raft.terms.become_leader(now)
            case Vote.LOST:
                raft.terms.become_follower(raft.term, raft.leader, now)

    # Requests. All are refused, because there is no leader.

    def propose(self, datas: Sequence[bytes]) -> int:
        raise NoLeader(f"an election is under way in term {self._raft.term}")

    def propose_conf_change(self, change: AnyConfChange) -> int:
        raise NoLeader(f"an election is under way in term {self._raft.term}")

    def read_index(self, token: int, now: float) -> None:
        raise NoLeader(f"an election is under way in term {self._raft.term}")

    def transfer_leadership(self, to: NodeID, now: float) -> None:
        raise TransferRefused("an election is under way")

    def configuration_changed(self, now: float) -> None:
        """End the wait if this member has become the only voter.

        Votes are counted by the configuration that is in use when they arrive.
        """
        if self._raft.configuration.is_alone(self._raft.id):
            self._retry_at = now  # no other vote will arrive

    # Messages

    def step(self, message: Message, now: float) -> None:
        """Handle a message of this term, one without a term, or a granted pre-vote.

        A granted pre-vote has the next term.
        Source: etcd-io/raft `stepCandidate`.
        """
        expected = (
            MessageType.PRE_VOTE_REPLY
            if self.role is Role.PRE_CANDIDATE
            else MessageType.VOTE_REPLY
        )
        if message.type in LEADER_MESSAGES:
            # Another member has won the election of this term.
            self._raft.terms.become_follower(message.term, message.sender, now)
            self._raft.step(message, now)
        elif message.type in PROPOSALS:
            self._raft.decline(message)
        elif message.type is expected:
            if message.sender == self._raft.id:
                self._retry_at = now + self._timeout
            self._count(message.sender, not message.reject, now)


ELECTION_MESSAGES = frozenset(
    {
        MessageType.VOTE,
        MessageType.VOTE_REPLY,
        MessageType.PRE_VOTE,
        MessageType.PRE_VOTE_REPLY,
    }
)
VOTE_REPLY_TYPES = {
    MessageType.VOTE: MessageType.VOTE_REPLY,
    MessageType.PRE_VOTE: MessageType.PRE_VOTE_REPLY,
}


class Voter:
    """Answers requests for votes and pre-votes.

    Source: Raft thesis §3.4, §3.6.1, §4.2.3, §9.6; etcd-io/raft raft.go (Step).
    """

    def __init__(self, raft: RaftContext) -> None:
        self._raft = raft

    def ignores(self, message: Message, now: float) -> bool:
        """Whether `message` asks for a vote in a later term while a leader is active.

        A member with an active leader neither votes against it nor enters the later term, so a
        removed or disconnected member cannot disturb the cluster (§4.2.3). In a transfer the leader
        itself wishes the election (§3.10), and a leader that has exited needs no protection.
        """
        state = self._raft.role_state
        return (
            message.type in VOTE_REPLY_TYPES
            and message.context != TRANSFER
            and self._raft.config.check_quorum
            and state.in_lease(now)
            and not (isinstance(state, Follower) and state.quick_election.has_leader_exited)
        )

    def vote(self, message: Message, now: float) -> None:
        """Grant or refuse a vote or a pre-vote.

        Learners vote, too: the candidate may know of a promotion that this member has not applied
        yet.
        """
        raft = self._raft
        free = raft.vote == NO_NODE and raft.leader == NO_NODE
        ahead = message.type is MessageType.PRE_VOTE and message.term > raft.term
        may_vote = free or ahead or raft.vote == message.sender
        granted = may_vote and raft.log.is_up_to_date(message.index, message.log_term)
        if granted and message.type is MessageType.VOTE:
            raft.vote = message.sender
            if isinstance(raft.role_state, Follower):
                raft.role_state.postpone_election(now)
        elif granted and isinstance(raft.role_state, Follower):
            raft.role_state.quick_election.granted(message)
        self.answer(message, granted=granted)

    def answer(self, message: Message, *, granted: bool) -> None:
        """Send the reply to a request for a vote."""
        raft = self._raft
        commit = raft.log.safe_commit
        reply = Message(
            VOTE_REPLY_TYPES[message.type],
            message.sender,
            # A grant has the term of the request, which for a pre-candidate is later than this
            # member's.
            term=message.term if granted else raft.term,
            reject=not granted,
            commit=commit,
            hint=raft.log.term(commit) or 0,
        )
        if message.type is MessageType.PRE_VOTE:
            raft.send(reply)  # a pre-vote binds nothing
        else:
            raft.send_after_write(reply)

    def learn_commit(self, message: Message) -> None:
        """Adopt the commit index that came with a vote: it is valid in every term.

        A candidate may have the change that removes a member without knowing that it is committed.
        It then asks that member for a vote it does not need; the member cannot lead, and its log
        may be longer. The member's answer tells the candidate.
        Source: TiKV raft-rs (maybe_commit_by_vote).
        """
        log, commit = self._raft.log, message.commit
        if commit > log.committed and log.term(commit) == message.hint:
            log.commit_to(commit)
