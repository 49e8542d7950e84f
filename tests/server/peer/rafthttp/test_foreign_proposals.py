"""Proposals of etcd members that wait for the next leader."""

import pytest
import trio

from trioetcd.actors.raft.types import DeclineReason, Message, MessageType
from trioetcd.server.peer.rafthttp.link import ForeignProposals

MAX_AGE = 5.0


@pytest.mark.parametrize(("waited", "left"), [(MAX_AGE - 1, 1), (MAX_AGE + 1, 0)])
async def test_a_proposal_is_dropped_once_its_client_has_timed_out(
    waited: float, left: int, autojump_clock
):
    """Otherwise it could overwrite a later write."""
    proposals, message = ForeignProposals(MAX_AGE), Message(MessageType.PROPOSE, 1, sender=2)
    proposals.number(message)
    proposals.declined(
        Message(MessageType.PROPOSE_REPLY, 2, hint=DeclineReason.NOT_LEADING, context=1)
    )
    await trio.sleep(waited)  # no leader is known
    assert proposals.take() == [message] * left
