"""An empty state machine for the tests of this folder."""

import pytest

from trioetcd.actors.auth.tokens import NoTokens
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.server.storage.state import ReplicatedState


@pytest.fixture
def state() -> ReplicatedState:
    return ReplicatedState(Backend(MemoryEngine()), 1, NoTokens())
