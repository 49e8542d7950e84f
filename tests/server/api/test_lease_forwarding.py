"""A leader's lessor, asked before this member has applied what others have answered."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from trioetcd.actors.lease.actor import TimeLeft
from trioetcd.server.api.lease_forwarding import LeaseRPCs, PrimaryLessor
from trioetcd.wire.errors import LeaseNotFound, NotPrimaryLessor, RequestTimeout
from trioetcd.wire.pb import etcdserverpb

LEASE = 7


class Leader:
    """Its log holds a grant that is applied as soon as a read has waited for it."""

    def __init__(self, *, is_granted: bool = True) -> None:
        self.is_granted = is_granted
        self.is_applied = False
        self.reads_fail = False
        self.reads = 0
        self.is_leader = True

    def may_be_deposed(self, now: float) -> bool:
        return False

    @property
    def status(self) -> Leader:
        return self

    async def current(self) -> None:
        self.reads += 1
        if self.reads_fail:
            raise RequestTimeout
        self.is_applied = self.is_granted

    async def renew(self, lease_id: int) -> int:
        if not self.is_applied:
            raise LeaseNotFound
        return 10

    async def time_to_live(self, lease_id: int, *, keys: bool = False) -> TimeLeft:
        return TimeLeft(await self.renew(lease_id), 10, [])


def questions(leader: Leader) -> LeaseRPCs:
    return LeaseRPCs(PrimaryLessor(leader, leader, leader, SimpleNamespace(), timeout=5.0))


RENEW = etcdserverpb.LeaseKeepAliveRequest(ID=LEASE).SerializeToString()
ASK = etcdserverpb.LeaseTimeToLiveRequest(ID=LEASE).SerializeToString()


async def test_a_lease_whose_grant_is_committed_and_not_applied_is_there():
    renewed = await questions(Leader()).renew(RENEW)
    assert etcdserverpb.LeaseKeepAliveResponse.FromString(renewed).TTL == 10
    left = await questions(Leader()).time_to_live(ASK)
    assert etcdserverpb.LeaseTimeToLiveResponse.FromString(left).TTL == 10


async def test_a_lease_that_is_there_costs_no_read_of_the_log():
    leader = Leader()
    leader.is_applied = True
    await questions(leader).renew(RENEW)
    assert leader.reads == 0


async def test_a_lease_that_was_never_granted_is_not_found():
    with pytest.raises(LeaseNotFound):
        await questions(Leader(is_granted=False)).renew(RENEW)


async def test_a_leader_that_cannot_tell_does_not_call_a_lease_lost():
    leader = Leader()
    leader.reads_fail = True
    with pytest.raises(NotPrimaryLessor):
        await questions(leader).renew(RENEW)
    with pytest.raises(NotPrimaryLessor):
        await questions(leader).time_to_live(ASK)
