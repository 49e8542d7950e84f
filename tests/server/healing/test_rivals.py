"""When members with another history make this member refuse its clients."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.server.healing.rivals import Rivals
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.wire.support.log import NullLog


class Gate:
    is_refusing = has_closed_streams = False

    def set_damage(self, damage, error) -> None:
        self.is_refusing = bool(damage)

    def close_streams(self, reason) -> None:
        self.has_closed_streams = True


def rivals_among(voters: int) -> tuple[Rivals, Gate]:
    membership, gate = Membership(None, 0xC), Gate()
    membership.members = {one: Member(one) for one in range(1, voters + 1)}
    status = SimpleNamespace(node_id=1, leader_heard_at=0.0)
    links = SimpleNamespace(timeouts=PeerTimeouts(1.0))
    return Rivals(membership, status, links, gate, NullLog()), gate


@pytest.mark.parametrize(("voters", "needed"), [(2, 1), (3, 2), (4, 2), (5, 3)])
async def test_clients_are_refused_if_half_of_the_voters_are_rivals(voters, needed, mock_clock):
    rivals, gate = rivals_among(voters)
    rivals.note(99, ())  # not a voter
    for count in range(1, voters):
        rivals.note(count + 1, ())
        assert gate.is_refusing == gate.has_closed_streams == (count >= needed)


@pytest.mark.parametrize("lacks_writes", [False, True])
async def test_the_same_origin_clears_a_rival_unless_it_lacks_writes(lacks_writes, mock_clock):
    rivals, gate = rivals_among(3)
    for peer in (2, 3):
        rivals.note(peer, (), lacks_writes=lacks_writes)
    rivals.note_same_origin(2)
    assert gate.is_refusing == lacks_writes
