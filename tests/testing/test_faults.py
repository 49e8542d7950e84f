"""Stopping, starting and partitioning the members of `Cluster` and `Server`; shared servers."""

import pytest
import trio

from tests.free_port import free_port
from trioetcd import NoAnswer, NodeSettings
from trioetcd.testing import serve

QUICK = NodeSettings(heartbeat_interval=0.02, election_timeout=0.3)


@pytest.mark.slow
async def test_members_start_again_with_their_data(etcd_cluster, autojump_clock):
    async with etcd_cluster.client() as client:
        await client.put("a", 1)
        await trio.sleep(2)  # the backend commits the first put, and not the second
        await client.put("b", 2)
        await etcd_cluster.stop(*etcd_cluster)
        await etcd_cluster.start("member0")  # has no majority, and is not waited for
        assert len(etcd_cluster) == 0
        await etcd_cluster.start("member1")
        assert len(etcd_cluster) == 2
        await client.put("c", 3)
        await etcd_cluster.start()
    for node in etcd_cluster:
        async with node.client() as client:
            assert [kv.text for kv in await client.get_prefix("")] == ["1", "2", "3"]


@pytest.mark.slow
async def test_a_partitioned_leader_is_replaced(etcd_cluster, autojump_clock):
    old = etcd_cluster.leader
    etcd_cluster.partition(old)
    new = await etcd_cluster.wait_leader()
    assert new is not old
    async with old.client() as cut_off, new.client() as client:
        await client.put("a", 1)
        with pytest.raises(NoAnswer):
            await cut_off.with_timeout(3).get("a")
        etcd_cluster.heal()
        await etcd_cluster.wait_leader()
        assert await cut_off.text("a") == "1"
    with pytest.raises(ValueError, match="no member 'other'"):
        etcd_cluster.partition("other")


@pytest.mark.slow
@pytest.mark.parametrize("on_disk", [False, True])
def test_a_single_server_restarts_on_its_port(on_disk, tmp_path):
    with serve(settings=NodeSettings(data_dir=tmp_path if on_disk else None)) as server:
        server.client.put("a", 1)
        server.stop(server.leader)
        with pytest.raises(LookupError):
            _ = server.leader
        server.start()
        assert server.client.text("a") == "1"


@pytest.mark.slow
def test_a_reset_undoes_faults_and_deletes_everything():
    with serve(3, settings=QUICK) as server:
        client = server.client
        client.put("a", 1, ttl=600)
        client.auth.add_user("web")
        client.auth.add_role("reader")
        first = server.wait_leader()
        server.stop(first)
        second = server.wait_leader()
        assert second.member_id != first.member_id
        server.partition(second)
        server.reset()
        assert client.count_prefix("") == 0
        assert client.leases() == client.auth.users() == client.auth.roles() == []
        assert all(client.maintenance.status(url).leader_id for url in server.urls)


@pytest.mark.parametrize("attempt", range(2))
def test_a_shared_server_is_empty_in_each_test(etcd_shared, etcd_session, attempt):
    assert etcd_shared is etcd_session
    assert etcd_shared.client.count_prefix("") == 0
    etcd_shared.client.put("a", attempt, ttl=600)


@pytest.mark.slow
@pytest.mark.parametrize(("members", "count"), [(1, 1), (1, 2), (3, 3)])
def test_a_server_listens_at_a_list_of_urls(members, count):
    urls = [f"http://127.0.0.1:{free_port()}" for _ in range(count)]
    with serve(members, settings=QUICK, listen=urls) as server:
        assert server.urls == urls
        assert server.client.get("a") is None
