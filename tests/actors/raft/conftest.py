"""Settings of the raft tests."""

import pytest

from tests.actors.raft.cluster import MAX_IN_FLIGHT
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.types import Message


@pytest.fixture(autouse=True)
def _bounded_outbox(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail a test whose member sends in an endless loop, before that uses up the memory."""
    send = Raft.send

    def bounded_send(raft: Raft, message: Message) -> None:
        assert len(raft._outbox) < MAX_IN_FLIGHT, "a member sends messages without end"
        send(raft, message)

    monkeypatch.setattr(Raft, "send", bounded_send)
