"""Requests for votes and pre-votes, which candidates and quick elections send."""

from trioetcd.actors.raft.core.context import RaftContext
from trioetcd.actors.raft.types import TRANSFER, Message, MessageType


def request_votes(raft: RaftContext, *, pre: bool, transfer: bool = False) -> None:
    """Send a request for a vote to every other voter; etcd-io/raft `campaign`.

    `transfer` marks an election that the leader itself has asked for (thesis §3.10).
    """
    kind = MessageType.PRE_VOTE if pre else MessageType.VOTE
    term = raft.term + 1 if pre else raft.term
    # A pre-vote binds nothing, so it need not wait for the disk.
    send = raft.send if pre else raft.send_after_write
    configuration, commit = raft.configuration, raft.log.safe_commit
    for voter in sorted(configuration.voters | configuration.outgoing):
        if voter == raft.id:
            continue
        send(
            Message(
                kind,
                voter,
                term=term,
                index=raft.log.last_index,
                log_term=raft.log.last_term,
                commit=commit,
                hint=raft.log.term(commit) or 0,
                context=TRANSFER if transfer else 0,
            )
        )
