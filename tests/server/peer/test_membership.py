"""Members come and go while the cluster serves."""

import pytest
import trio

from tests.seams import open_cluster
from tests.server.peer.cluster import PATIENCE, three_members
from tests.server.peer.membership import REMOVE, add_member
from trioetcd.wire.errors import LearnerNotReady
from trioetcd.wire.pb import etcdserverpb

PROMOTE = "/etcdserverpb.Cluster/MemberPromote"


@pytest.mark.slow
async def test_a_learner_joins_follows_and_is_promoted(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"old", b"1")
        learner = await add_member(cluster, "d", learner=True)
        refused = await learner.caller.put(b"x")
        assert refused == "etcdserver: rpc not supported for learner"
        await leader.caller.put(b"new", b"2")
        await cluster.settled()
        assert len(await cluster.hashes()) == 1

        request = etcdserverpb.MemberPromoteRequest(ID=learner.node.member_id)
        follower = next(one for one in cluster.running if one not in (leader, learner))
        promoted = await follower.caller.call(PROMOTE, request, etcdserverpb.MemberPromoteResponse)
        assert not isinstance(promoted, str), promoted
        await cluster.settled()
        assert (await learner.caller.put(b"x")).header.revision == 4


@pytest.mark.slow
async def test_a_member_that_is_removed_stops_by_itself(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        leaving = next(one for one in cluster.running if one is not leader)
        await trio.sleep(6)
        node = leaving.node
        request = etcdserverpb.MemberRemoveRequest(ID=node.member_id)
        removed = await leader.caller.call(REMOVE, request, etcdserverpb.MemberRemoveResponse)
        assert len(removed.members) == 2
        with trio.fail_after(PATIENCE):
            await node.stopped.wait()
        assert (await leader.caller.put(b"x")).header.revision == 2


@pytest.mark.slow
async def test_a_member_that_is_removed_keeps_no_client_waiting(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        leaving = next(one for one in cluster.running if one is not leader)
        node = leaving.node
        caller = leaving.caller
        await trio.sleep(6)
        request = etcdserverpb.MemberRemoveRequest(ID=node.member_id)
        await leader.caller.call(REMOVE, request, etcdserverpb.MemberRemoveResponse)
        with trio.fail_after(PATIENCE):
            await node.parts.removed.wait()
        began = trio.current_time()
        assert await caller.put(b"x") == "etcdserver: no leader"
        assert await caller.get(b"x") == "etcdserver: no leader"
        assert trio.current_time() == began
        assert not node.stopped.is_set(), "other members may need its answers yet"


@pytest.mark.slow
async def test_the_cluster_continues_after_its_leader_is_removed(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        node = leader.node
        await trio.sleep(6)
        other = next(one for one in cluster.running if one is not leader)
        request = etcdserverpb.MemberRemoveRequest(ID=node.member_id)
        removed = await other.caller.call(REMOVE, request, etcdserverpb.MemberRemoveResponse)
        assert not isinstance(removed, str), removed
        with trio.fail_after(PATIENCE):
            await node.stopped.wait()
        await leader.kill()
        await cluster.leader()
        assert (await other.caller.put(b"x")).header.revision == 2


@pytest.mark.slow
async def test_changes_that_would_endanger_the_quorum_are_refused(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        healthy, down = (one for one in cluster.running if one is not leader)
        await trio.sleep(6)
        async with leader.node.client() as client:
            learner = await client.cluster.add("http://d:2380", learner=True)
            with pytest.raises(LearnerNotReady):
                await client.cluster.promote(learner.id)
        await down.kill()
        await trio.sleep(0.5)
        request = etcdserverpb.MemberRemoveRequest(ID=healthy.node.member_id)
        refusal = await leader.caller.call(REMOVE, request, etcdserverpb.MemberRemoveResponse)
        assert refusal == "etcdserver: unhealthy cluster"


@pytest.mark.slow
async def test_only_a_linearizable_member_list_needs_a_quorum(autojump_clock):
    async with open_cluster(2) as cluster, cluster[0].client() as client:
        cluster.partition(cluster[0])
        assert len(await client.cluster.members(linearizable=False)) == 2
        with pytest.raises(trio.TooSlowError), trio.fail_after(0.5):
            await client.cluster.members(linearizable=True)
