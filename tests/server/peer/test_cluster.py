"""Three complete members: every acknowledged write reaches all, under any leader."""

import pytest
import trio

from tests.server.peer.cluster import three_members
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.wire.errors import LeaderChanged, LeaseNotFound, NotPrimaryLessor
from trioetcd.wire.pb import etcdserverpb


@pytest.mark.slow
async def test_three_members_elect_a_leader_and_apply_the_same(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        for number, member in enumerate(cluster.running):
            put = await member.caller.put(b"key", b"%d" % number)
            assert put.header.revision == number + 2
            assert put.header.raft_term == leader.node.parts.raft.status.term
        for member in cluster.running:
            got = await member.caller.get(b"key")
            assert got.kvs[0].value == b"2"
        await cluster.settled()
        assert len(await cluster.hashes()) == 1


@pytest.mark.slow
async def test_the_cluster_outlives_its_leader(autojump_clock):
    async with three_members() as cluster:
        first = await cluster.leader()
        await first.caller.put(b"before", b"1")
        await first.kill()
        second = await cluster.leader()
        assert second is not first
        for member in cluster.running:
            assert (await member.caller.get(b"before")).count == 1
        await second.caller.put(b"after", b"2")
        await first.start()
        assert (await first.caller.get(b"after")).count == 1
        await cluster.settled()
        assert len(await cluster.hashes()) == 1


@pytest.mark.slow
async def test_a_member_that_is_far_behind_gets_a_snapshot(
    autojump_clock,
):
    retention = Retention(snapshot_count=50, catchup_entries=10)
    async with three_members(retention=retention) as cluster:
        leader = await cluster.leader()
        late = next(one for one in cluster.running if not one.is_leader)
        lease = etcdserverpb.LeaseGrantRequest(ID=7, TTL=1000)
        await leader.caller.call(
            "/etcdserverpb.Lease/LeaseGrant", lease, etcdserverpb.LeaseGrantResponse
        )
        await late.kill()
        for number in range(200):
            await leader.caller.put(b"key", b"%d" % number, lease=7)
        await late.start()
        assert late.node.parts.core.log.offset >= 200  # what it has begins with a snapshot
        got = await late.caller.get(b"key")
        assert got.kvs[0].value == b"199"
        assert got.kvs[0].lease == 7
        await cluster.settled()
        assert len(await cluster.hashes()) == 1

        await late.kill()
        await late.start()
        assert (await late.caller.get(b"key")).kvs[0].version == 200


@pytest.mark.slow
async def test_writes_are_acknowledged_only_with_a_quorum(autojump_clock):
    async with three_members() as cluster:
        left = await cluster.leader()
        others = [one for one in cluster.running if one is not left]
        for one in others:
            await one.kill()
        refused = await left.caller.put(b"a")
        assert refused.startswith("etcdserver: request timed out")
        assert await left.caller.get(b"a") == "etcdserver: request timed out"
        await others[0].start()
        await cluster.leader()
        answer = await left.caller.put(b"b")
        assert not isinstance(answer, str), (answer, trio.current_time(), left.is_leader)
        assert (await others[0].caller.get(b"b")).count == 1


@pytest.mark.slow
async def test_a_deposed_leader_expires_no_leases_through_its_successor(autojump_clock):
    """It may not know yet, after having stood still: etcd issue 15247."""
    async with three_members() as cluster:
        old = await cluster.leader()
        assert old.node is not None
        term = old.node.parts.raft.status.term
        grant = etcdserverpb.LeaseGrantRequest(ID=9, TTL=60)
        await old.caller.call(
            "/etcdserverpb.Lease/LeaseGrant", grant, etcdserverpb.LeaseGrantResponse
        )
        other = next(one for one in cluster.running if one is not old)
        assert other.node is not None
        await old.node.parts.raft.transfer_leadership(other.node.member_id)
        revoke = etcdserverpb.LeaseRevokeRequest(ID=9).SerializeToString()
        with pytest.raises(LeaderChanged):
            await old.node.parts.proposals.propose_as_leader("lease_revoke", revoke, term)
        await trio.sleep(5)
        assert other.node.parts.state.leases.exists(9)


@pytest.mark.slow
async def test_a_new_leader_renews_no_lease_that_the_last_one_has_revoked(autojump_clock):
    """It has the entry, and has not applied it yet."""
    async with three_members() as cluster:
        old = await cluster.leader()
        new = next(one for one in cluster.running if one is not old)
        grant = etcdserverpb.LeaseGrantRequest(ID=9, TTL=60)
        path = "/etcdserverpb.Lease/Lease"
        await old.caller.call(path + "Grant", grant, etcdserverpb.LeaseGrantResponse)
        await cluster.settled()
        machine = new.node.parts.mvcc
        apply, held = machine.apply, []
        machine.apply = lambda *committed: held.append(committed)
        revoke = etcdserverpb.LeaseRevokeRequest(ID=9)
        await old.caller.call(path + "Revoke", revoke, etcdserverpb.LeaseRevokeResponse)
        await old.node.parts.raft.transfer_leadership(new.node.member_id)
        await trio.sleep(1)
        renewal = etcdserverpb.LeaseKeepAliveRequest(ID=9).SerializeToString()
        with pytest.raises(NotPrimaryLessor):  # members and clients ask again then
            await new.node.parts.leases_router.serve_renew(renewal)
        machine.apply = apply
        for committed in held:
            apply(*committed)
        await trio.sleep(1)
        with pytest.raises(LeaseNotFound):
            await new.node.parts.leases_router.serve_renew(renewal)


@pytest.mark.slow
async def test_a_lease_is_renewed_through_any_member_and_lives_on_under_another_leader(
    autojump_clock,
):
    async with three_members() as cluster:
        leader = await cluster.leader()
        path, request = (
            "/etcdserverpb.Lease/LeaseGrant",
            etcdserverpb.LeaseGrantRequest(ID=9, TTL=60),
        )
        await leader.caller.call(path, request, etcdserverpb.LeaseGrantResponse)
        for member in cluster.running:
            asked = etcdserverpb.LeaseTimeToLiveRequest(ID=9)
            left = await member.caller.call(
                "/etcdserverpb.Lease/LeaseTimeToLive", asked, etcdserverpb.LeaseTimeToLiveResponse
            )
            assert 55 <= left.TTL <= 60
            renewed = await member.caller.stream(
                "/etcdserverpb.Lease/LeaseKeepAlive", etcdserverpb.LeaseKeepAliveRequest(ID=9)
            )
            assert etcdserverpb.LeaseKeepAliveResponse.FromString(renewed.sent[0]).TTL == 60
        await trio.sleep(30)
        await leader.kill()
        other = await cluster.leader()
        left = await other.caller.call(
            "/etcdserverpb.Lease/LeaseTimeToLive", asked, etcdserverpb.LeaseTimeToLiveResponse
        )
        assert left.TTL >= 55  # a new leader gives every lease its whole time
        await trio.sleep(70)
        left = await other.caller.call(
            "/etcdserverpb.Lease/LeaseTimeToLive", asked, etcdserverpb.LeaseTimeToLiveResponse
        )
        assert left.TTL == -1
