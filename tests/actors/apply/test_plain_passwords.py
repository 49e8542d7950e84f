"""Entries of etcd 3.4, which hold passwords and not their hashes."""

import pytest

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.auth.passwords import matches_hash
from trioetcd.actors.auth.tokens import NoTokens
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.pb import etcdserverpb as pb


def applied(state: ReplicatedState, name: str, request, index: int) -> None:
    data = wrap(tag_of(name), request.SerializeToString(), header_field(index))
    state.applier.apply(data, index)


@pytest.mark.slow
@pytest.mark.parametrize("password", ["secret", "ü" * 40, "with\0zero"])
def test_they_are_hashed_alike_at_every_replay(password):
    rows = []
    for _ in range(2):
        state = ReplicatedState(Backend(MemoryEngine()), 1, NoTokens())
        applied(state, "auth_user_add", pb.AuthUserAddRequest(name="a", password="x"), 5)
        change = pb.AuthUserChangePasswordRequest(name="a", password=password)
        applied(state, "auth_user_change_password", change, 6)
        rows.append(state.auth.users["a"].password)
    assert matches_hash(password, rows[0])
    assert not matches_hash("x", rows[0])
    assert rows[0] == rows[1]
