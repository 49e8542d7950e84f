"""Proposals of etcd members that wait for the next leader."""

from __future__ import annotations

import pytest
import trio

from trioetcd.actors.raft.types import DeclineReason, Message, MessageType
from trioetcd.server.peer.rafthttp.link import KEPT_SECONDS, ForeignProposals


@pytest.mark.parametrize(("waited", "left"), [(KEPT_SECONDS - 1, 1), (KEPT_SECONDS + 1, 0)])
async def test_a_write_that_its_client_has_given_up_is_not_done_later(
    waited: float, left: int, autojump_clock
):
    """Else it could replace what was written after it."""
    proposals, message = ForeignProposals(), Message(MessageType.PROPOSE, 1, sender=2)
    proposals.name(message)
    proposals.declined(
        Message(MessageType.PROPOSE_REPLY, 2, hint=DeclineReason.NOT_LEADING, context=1)
    )
    await trio.sleep(waited)  # no leader is known
    assert proposals.take() == [message] * left
