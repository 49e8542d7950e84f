"""What clients remember of a cluster that is restored or forced: tokens, and watches' positions."""

import pytest
import trio

from tests.sim.clients import library
from tests.sim.cluster import Cluster
from tests.sim.damage.copies import allow_two_histories
from tests.sim.damage.healing import damage, force
from tests.sim.damage.repairs import followers, scenario
from tests.sim.joining import outcome
from tests.sim.restores import restore_member, snapshot_of
from tests.sim.workloads.rpc import ROOT, Connection, enable_auth
from trioetcd.actors.auth.tokens import JWTSettings
from trioetcd.errors import AuthOldRevision, EtcdError, InvalidAuthToken, WatchCompacted

pytestmark = pytest.mark.slow

JWT = {"tokens": JWTSettings("HS256", private_key=b"of all members, and of nobody else at all")}


async def restore_all(cluster: Cluster, snapshot: bytes, bump_revision: int | None = None) -> None:
    allow_two_histories(cluster)
    for member in cluster.members:
        await restore_member(member, snapshot, bump_revision)
    for member in cluster.members:
        member.boot()
    for member in cluster.members:
        assert await outcome(member) == ""


async def expect_refusals(connection: Connection, error: type[EtcdError]) -> None:
    with trio.fail_after(1):
        for name in ("KV/Range", "KV/Put", "KV/DeleteRange"):
            with pytest.raises(error):
                await connection.call(name, key=b"a")
        for name in ("Auth/UserList", "Cluster/MemberList", "Maintenance/Defragment"):
            with pytest.raises(error):
                await connection.call(name)
        for name in ("Lease/LeaseKeepAlive", "Maintenance/Snapshot"):
            with pytest.raises(error):
                await connection.first(name)
        created = await connection.first("Watch/Watch", create_request={"key": b"a"})
        assert error.text in created.cancel_reason


@pytest.mark.parametrize("members", [1, 3])
@pytest.mark.parametrize(("kind", "error"), [({}, InvalidAuthToken), (JWT, AuthOldRevision)])
def test_a_token_from_before_a_restore_is_refused_at_once(members, kind, error):
    async def play(cluster: Cluster) -> None:
        async with cluster.connect(cluster.members[0]) as old:
            await enable_auth(old)
            async with old.stream("Maintenance/Snapshot", {}) as stream:
                snapshot = b"".join(response.blob for response in await stream.rest())
            await old.call("Auth/RoleAdd", name="lost")
            await old.log_in(*ROOT)
        await restore_all(cluster, snapshot)
        for _ in range(2):  # in the second round, the log has reached the token's index again
            for member in cluster.members:
                async with cluster.connect(member) as connection:
                    connection.metadata = old.metadata
                    await expect_refusals(connection, error)
            async with cluster.connect(cluster.members[0]) as new:
                for _ in range(100):
                    await new.log_in(*ROOT)

    scenario(play, members=members, data_dir="data", **kind)


@pytest.mark.parametrize("kind", [{}, JWT])
def test_a_member_that_lags_waits_for_the_entry_of_a_token(kind):
    async def play(cluster: Cluster) -> None:
        leader, (lagging, other) = await cluster.leader(), await followers(cluster)
        async with cluster.connect(leader) as first, cluster.connect(lagging) as second:
            await enable_auth(first)
            await trio.sleep(1)
            cluster.network.cut([lagging.name], [leader.name, other.name])
            await first.call("Auth/RoleAdd", name="new")
            await first.log_in(*ROOT)
            second.metadata = first.metadata
            async with trio.open_nursery() as nursery:
                nursery.start_soon(lambda: second.call("KV/Range", key=b"a", serializable=True))
                await trio.sleep(3)
                assert nursery.child_tasks
                cluster.network.heal()

    scenario(play, **kind)


@pytest.mark.parametrize("relist", [False, True])
@pytest.mark.parametrize("way", ["restore", "restore without a jump", "force"])
def test_a_watch_notices_that_its_position_is_gone(way, relist):
    async def play(cluster: Cluster) -> None:
        survivor, *others = cluster.members
        snapshot = await snapshot_of(cluster)
        await damage(survivor)
        async with (
            library(cluster, *cluster.members) as client,
            client.watch(prefix="w/", relist=relist) as watch,
        ):
            await cluster.leader()
            for number in range(20):
                seen = (await client.put("w/lost", number)).revision
            while (await anext(watch)).revision < seen:
                pass
            has_jump = way != "restore without a jump"
            if way != "force":
                await restore_all(cluster, snapshot, None if has_jump else 0)
            else:
                allow_two_histories(cluster)
                for member in others:
                    await damage(member)
                await force(survivor)
            assert ((await client.put("w/new", "")).revision > seen) == has_jump
            with trio.fail_after(30):
                if relist:
                    assert [kv.key for kv in (await anext(watch)).listing] == [b"w/new"]
                else:
                    with pytest.raises(WatchCompacted):
                        await anext(watch)

    scenario(play, data_dir="data")


@pytest.mark.parametrize("relist", [False, True])
@pytest.mark.parametrize("is_in_future", [False, True])
def test_a_watch_resumes_at_a_member_that_lags(relist, is_in_future):
    async def play(cluster: Cluster) -> None:
        leader, (lagging, other) = await cluster.leader(), await followers(cluster)
        cluster.network.cut(["client"], [lagging.name])
        async with library(cluster, leader) as writer, library(cluster, other, lagging) as client:
            await client.get("a")
            lagging.hang_disk(3)
            last = (await writer.put("a", "")).revision
            start = last + (3 if is_in_future else 1)
            async with client.watch("a", start_revision=start, relist=relist) as watch:
                cluster.network.heal()
                await damage(other)
                with trio.move_on_after(10):
                    pytest.fail(f"the watch has delivered {await anext(watch)}")
                assert watch._store_revision < last
                for _ in range(3):
                    await writer.put("a", "")
                batch = await anext(watch)
                assert (batch.revision, batch.listing) == (start, None)

    scenario(play)
