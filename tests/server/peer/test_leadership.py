"""A leader's duties run in a nursery that is cancelled with its leadership."""

import pytest
import trio
import trio.testing

from tests.server.peer.cluster import Cluster, Member, three_members
from trioetcd.server.peer.links import Links
from trioetcd.wire.errors import TimeoutLeaderTransfer
from trioetcd.wire.pb import etcdserverpb


class Probe:
    """A duty that notes when it runs."""

    def __init__(self) -> None:
        self.running: list[tuple[str, int]] = []  # member and term
        self.begun: list[tuple[str, int]] = []

    def join(self, cluster: Cluster) -> None:
        for member in cluster.running:
            assert member.node is not None
            member.node.services.duties.append(self._duty_of(member))

    def _duty_of(self, member: Member):
        async def duty(term: int) -> None:
            own = member.settings.name, term
            self.begun.append(own)
            self.running.append(own)
            try:
                await trio.sleep_forever()
            finally:
                self.running.remove(own)

        return duty


def term_of(member: Member) -> int:
    assert member.node is not None
    return member.node.parts.raft.status.term


@pytest.mark.slow
async def test_a_leaders_duties_stop_with_its_leadership(autojump_clock):
    async with three_members() as cluster:
        probe = Probe()
        probe.join(cluster)
        for _ in range(6):
            old = await cluster.leader()
            heir = next(one for one in cluster.running if one is not old)
            await old.node.parts.raft.transfer_leadership(heir.node.member_id)
            new = await cluster.leader()
            assert new is heir
            await trio.testing.wait_all_tasks_blocked()
        assert probe.running == [(new.settings.name, term_of(new))]
        assert len(set(probe.begun)) == len(probe.begun) == 6


@pytest.mark.slow
async def test_a_transfer_to_a_lost_member_times_out(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        lost = next(one for one in cluster.running if one is not leader)
        target = lost.node.member_id
        await lost.kill()
        request = etcdserverpb.MoveLeaderRequest(targetID=target)
        path = "/etcdserverpb.Maintenance/MoveLeader"
        with trio.fail_after(60):
            answer = await leader.caller.call(path, request, etcdserverpb.MoveLeaderResponse)
        assert answer == TimeoutLeaderTransfer.text
        assert (await leader.caller.put(b"a")).header.revision == 2


@pytest.mark.slow
async def test_a_leader_without_a_quorum_stops_its_duties(autojump_clock):
    async with three_members() as cluster:
        probe = Probe()
        probe.join(cluster)
        old = await cluster.leader()
        heir = next(one for one in cluster.running if one is not old)
        await old.node.parts.raft.transfer_leadership(heir.node.member_id)
        leader = await cluster.leader()
        await trio.sleep(0.5)  # it applies what it has from before
        assert leader.node.parts.lessor.term == term_of(leader)
        for one in cluster.running:
            if one is not leader:
                await one.kill()
        await trio.sleep(3)
        assert not leader.is_leader
        assert probe.running == []
        assert leader.node.parts.lessor.term is None


@pytest.mark.slow
async def test_a_leader_that_stops_waits_until_members_of_etcd_know_the_next(
    autojump_clock, monkeypatch
):
    """They cannot be told that a proposal is lost: their clients would wait for 7 s."""
    async with three_members() as cluster:
        leader = (await cluster.leader()).node
        monkeypatch.setattr(Links, "etcd_members", property(lambda links: [1]))
        began = trio.current_time()
        await leader.hand_over()
        assert trio.current_time() - began >= leader.parts.settings.election_timeout
