"""Disks of one, two and all members fill up and are freed, and no operator acts."""

import errno
from collections.abc import Callable
from functools import partial

import pytest
import trio

from tests.server.peer.cluster import Cluster, Member, three_members
from tests.wire.ports import said
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.errors import EtcdError, NoSpace, UnhealthyCluster
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.pb import etcdserverpb as pb

MIB = 1 << 20
PLENTY = 1000 * MIB
SECONDS = 4  # within which a member notices, and the cluster has settled


def node_of(member: Member) -> RunningNode:
    assert member.node is not None
    return member.node


async def with_limits(cluster: Cluster) -> list[Member]:
    """Give all disks a limit.  Returns the members, the leader first."""
    await set_free(cluster.running, PLENTY)
    await trio.sleep(60)  # until the members notice it
    leader = await cluster.leader()
    return sorted(cluster.running, key=lambda one: one is not leader)


async def set_free(members: list[Member], free: int) -> None:
    for one in members:
        one.disk.room_bytes = free
    await trio.sleep(SECONDS)


async def put(member: Member, value: bytes = b"1", key: bytes = b"a") -> None:
    async with node_of(member).client() as client:
        await client.put(key, value)


def has_alarm(member: Member) -> bool:
    return node_of(member).parts.alarms.active


async def status_of(member: Member, path: str) -> int:
    return (await node_of(member).web.handle(HTTPRequest("GET", path, ()))).status


async def assert_whole(cluster: Cluster) -> None:
    for one in cluster.running:
        await put(one)
        assert not has_alarm(one)
        assert await status_of(one, "/readyz") == 200
    await cluster.settled()
    assert len(await cluster.hashes()) == 1


@pytest.mark.slow
@pytest.mark.parametrize("free", [0, MIB])
@pytest.mark.parametrize("place", [0, 1], ids=["leader", "follower"])
async def test_one_member_steps_aside_and_the_others_take_writes(place, free, autojump_clock):
    async with three_members() as cluster:
        others = await with_limits(cluster)
        short = others.pop(place)
        await set_free([short], free)
        written = node_of(short).parts.storage.log_writer.written_bytes
        for one in others:
            await put(one, bytes(MIB))
            assert not has_alarm(one)
        assert node_of(short).parts.storage.log_writer.written_bytes == written
        assert not short.is_leader
        assert [await status_of(short, path) for path in ("/livez", "/readyz")] == [200, 503]
        with pytest.raises(EtcdError, match="the disk of this member is nearly full"):
            await put(short)
        await set_free([short], PLENTY)
        await assert_whole(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("at_once", [True, False])
@pytest.mark.parametrize("places", [(0, 1), (1, 2), (2, 1, 0)], ids=str)
async def test_without_a_majority_only_deletions_work(places, at_once, autojump_clock):
    async with three_members() as cluster:
        members = await with_limits(cluster)
        short = [members[place] for place in places]
        for some in [short] if at_once else [[one] for one in short]:
            await set_free(some, 0)
        for one in members:
            assert has_alarm(one)
            async with node_of(one).client() as client:
                with pytest.raises(NoSpace):
                    await client.put("a", "1")
                await client.delete("a")
            assert not (at_once and node_of(one).parts.monitor.steps_aside)
        await set_free(short[:-1], PLENTY)
        await put(short[0])
        await set_free(short, PLENTY)
        await assert_whole(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["dies", "is removed"])
async def test_the_alarm_ends_without_the_member_that_was_short(fate, autojump_clock):
    async with three_members() as cluster:
        leader, freed, lost = await with_limits(cluster)
        await set_free([freed, lost], MIB)
        assert has_alarm(leader)
        if fate == "is removed":
            async with node_of(leader).client() as client:
                await client.cluster.remove(node_of(lost).member_id)
        await lost.kill()
        await set_free([freed], PLENTY)
        await assert_whole(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("asks_leader", [False, True])
async def test_a_removed_leader_hands_over_to_a_member_with_room(asks_leader, autojump_clock):
    async with three_members(strict_reconfig_check=False) as cluster:
        leader, *others = await with_limits(cluster)
        short, other = sorted(others, key=lambda one: node_of(one).member_id)
        await set_free([short], MIB)
        async with node_of(leader if asks_leader else other).client() as client:
            with trio.fail_after(0.5):
                await client.cluster.remove(node_of(leader).member_id)
        assert other.is_leader


@pytest.mark.slow
async def test_a_member_that_is_aside_returns_for_the_quorum(autojump_clock):
    async with three_members() as cluster:
        leader, other, short = await with_limits(cluster)
        await set_free([short], MIB)
        await put(leader)
        await leader.kill()
        await trio.sleep(2 * SECONDS)
        async with node_of(other).client() as client:
            with pytest.raises(NoSpace):
                await client.put("b", "1")
            assert await client.count_prefix("a") == 1
        await leader.start()
        await trio.sleep(SECONDS)
        await put(other)


@pytest.mark.slow
async def test_the_alarm_of_a_quota_is_not_cleared_with_that_of_the_disks(autojump_clock):
    async with three_members(quota_bytes=100_000) as cluster:
        members = await with_limits(cluster)
        with pytest.raises(NoSpace):
            await put(members[0], bytes(200_000))
        await set_free(members, 0)
        await set_free(members, PLENTY)
        node = node_of(members[0])
        assert node.parts.alarms.members(pb.NOSPACE) == [node.member_id]


@pytest.mark.slow
async def test_a_member_restarts_on_a_full_disk(autojump_clock):
    async with three_members(retention=Retention(snapshot_count=5, catchup_entries=1)) as cluster:
        leader, _, short = await with_limits(cluster)
        await short.kill()
        short.disk.kill()
        for _ in range(20):
            await put(leader)
        short.disk.room_bytes = 0
        with trio.fail_after(short.settings.request_timeout + SECONDS):
            await short.start()
        await trio.sleep(30)
        assert await status_of(short, "/readyz") == 503
        await put(leader)
        await set_free([short], PLENTY)
        await assert_whole(cluster)


@pytest.mark.slow
async def test_a_short_disk_loses_its_obsolete_segments_and_each_is_logged(autojump_clock):
    async with three_members() as cluster:
        leader, roomy, short = await with_limits(cluster)
        for one in (roomy, short):
            parts = node_of(one).parts
            parts.storage.log_writer._segment_bytes = 1000
            parts.snapshotter.retention = Retention()  # without a data directory, one segment stays
        for _ in range(3):
            await put(leader, bytes(1000))
            await trio.sleep(SECONDS)
        before = set(short.disk.list("/member/wal"))
        await set_free([short], 0)
        await trio.sleep(60)
        deleted = before - set(short.disk.list("/member/wal"))
        assert deleted
        assert {fields["file"] for fields in said(short.log, "purged")} == deleted
        assert said(roomy.log, "purged") == []


@pytest.mark.slow
async def test_a_learner_without_room_is_not_promoted(autojump_clock):
    async with three_members() as cluster:
        leader, *_ = await with_limits(cluster)
        async with node_of(leader).client() as client:
            added = await client.cluster.add("http://d:2380", learner=True)
            learner = cluster.add(cluster.settings("d", list("abcd"), joins=True))
            await learner.start()
            await with_limits(cluster)
            await set_free([learner], MIB)
            with pytest.raises(EtcdError, match="in sync with leader"):
                await client.cluster.promote(added.id)
            await set_free([learner], PLENTY)
            await client.cluster.promote(added.id)


@pytest.mark.slow
async def test_a_member_with_little_space_keeps_the_majority_writing(autojump_clock):
    async with three_members() as cluster:
        leader, other, tight = await with_limits(cluster)
        for _ in range(8):
            await put(leader, bytes(MIB))
        await set_free([tight], 12 * MIB)  # too little for a copy or another segment
        await other.kill()
        await trio.sleep(SECONDS)
        await put(tight)
        assert node_of(tight).parts.monitor.steps_aside == 0


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 1], ids=["leader", "follower"])
async def test_a_member_that_does_not_append_is_down_for_membership_changes(place, autojump_clock):
    async with three_members() as cluster:
        *others, short = await with_limits(cluster)
        await set_free([short], MIB)
        async with node_of(others[place]).client() as client:
            with pytest.raises(UnhealthyCluster):
                await client.cluster.add("http://d:2380")
            with pytest.raises(UnhealthyCluster):
                await client.cluster.remove(node_of(others[1 - place]).member_id)
            await client.cluster.remove(node_of(short).member_id)
            await client.cluster.add("http://d:2380")
            await client.put("a", "1")


def commit_unless_full(member: Member, commit: Callable[[], None]) -> None:
    if member.disk.room_bytes == 0:
        raise OSError(errno.ENOSPC, "no space left on device")
    commit()


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["long entry", "backlog"])
async def test_deletions_of_any_size_are_applied_while_commits_wait_for_space(
    limit, monkeypatch, autojump_clock
):
    """Normally a long entry, or a large backlog, waits for a commit.  All reads would wait too."""
    async with three_members() as cluster:
        members = await with_limits(cluster)
        for at in range(20):
            await put(members[0], key=b"k%d" % at)
        await set_free(members, 0)
        if limit == "backlog":
            monkeypatch.setattr("trioetcd.actors.apply.actor.UNFLUSHED_BYTES", 0)
        for one in members:
            one.engine.commit = partial(commit_unless_full, one, one.engine.commit)
            if limit == "long entry":
                node_of(one).parts.store.step_keys = 5
        async with node_of(members[0]).client() as client:
            await client.delete("k0")
            await trio.sleep(SECONDS)
            assert all(node_of(one).parts.backend.is_stalled for one in members)
            await client.delete_prefix("k")
            assert await client.count_prefix("k") == 0
        await set_free(members, PLENTY)
        await assert_whole(cluster)


@pytest.mark.slow
async def test_setting_a_quota_does_not_wait_for_a_commit_that_lacks_space(autojump_clock):
    def fill_and_commit() -> None:
        leader.disk.room_bytes = 0  # the log has the entry by now
        commit_unless_full(leader, commit)

    async with three_members() as cluster:
        leader, *_ = members = await with_limits(cluster)
        backend, commit = node_of(leader).parts.backend, leader.engine.commit
        leader.engine.commit = fill_and_commit
        async with node_of(leader).client() as client:
            with trio.fail_after(SECONDS):
                await client.maintenance.set_quota("a", max_keys=1)
        await trio.sleep(SECONDS)  # until the next commit
        assert backend.is_stalled
        leader.engine.commit = commit
        await set_free(members, PLENTY)
        await assert_whole(cluster)
        for one in members:
            async with node_of(one).client() as client:
                assert [quota.max_keys for quota in await client.maintenance.quotas()] == [1]
