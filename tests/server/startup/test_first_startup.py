"""A member's first startup: in a new cluster, after the loss of its data, or alone."""

import random
from dataclasses import replace

import pytest
import trio

from tests.polling import until
from tests.seams import open_node
from tests.server.peer.cluster import PATIENCE, Cluster, Member, three_members
from tests.server.startup.storage import open_storage
from tests.wire.ports import LinesLog
from trioetcd import StartError
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.mvcc.rows import key_of
from trioetcd.actors.raft.types import Entry, EntryType
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.ports import PeerTLS
from trioetcd.server.node.publication import LEADERLESS_SECONDS
from trioetcd.server.node.seams import NodeSeams, real_databases, real_seams
from trioetcd.server.startup.start import StartupHooks, start_node
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.pb import etcdserverpb


def wipe(member: Member) -> None:
    member.disk = SimulatedDisk(random.Random(99))
    member.engine = MemoryEngine()


async def follower_of(cluster: Cluster) -> Member:
    leader = await cluster.leader()
    return next(one for one in cluster.running if one is not leader)


@pytest.mark.slow
async def test_a_wiped_member_does_not_bootstrap_under_its_old_id(autojump_clock):
    async with three_members() as cluster:
        wiped = await follower_of(cluster)
        member_id = wiped.node.member_id
        await wiped.kill()
        wipe(wiped)
        wiped.settings = replace(wiped.settings, auto_repair=False)
        with pytest.raises(StartError, match=f"^member {member_id:x} has already been bootstrap"):
            await wiped.start()


@pytest.mark.slow
async def test_a_wiped_member_and_one_that_is_behind_do_not_forget_what_was_acknowledged(
    autojump_clock,
):
    async with three_members() as cluster:
        leader = await cluster.leader()
        wiped, behind = (one for one in cluster.running if one is not leader)
        await behind.kill()
        await leader.caller.put(b"acknowledged")  # by the leader and the one that will be wiped
        await wiped.kill()
        await leader.kill()
        wipe(wiped)
        behind.begin()
        await trio.sleep(1)  # it answers questions, but does not lead alone
        wiped.begin()
        await trio.sleep(20)
        assert behind.node is None
        await leader.start()
        await until(lambda: behind.node is not None, PATIENCE, interval=0.1)
        assert (await behind.caller.get(b"acknowledged")).count == 1


def test_a_forced_new_cluster_keeps_entries_beyond_its_commit_index():
    disk = SimulatedDisk(random.Random(1))
    names = ("a", "b", "c")
    settings = NodeSettings(
        name="a",
        peer_urls=("http://a:2380",),
        initial_cluster={name: (f"http://{name}:2380",) for name in names},
    )
    storage = open_storage(settings, disk)
    committed = storage.hard_state.commit
    request = etcdserverpb.InternalRaftRequest(put=etcdserverpb.PutRequest(key=b"perhaps"))
    acknowledged = Entry(EntryType.NORMAL, 1, committed + 1, request.SerializeToString())
    storage.log_writer.append([acknowledged], storage.hard_state)
    storage.log_writer.write()
    storage.log_writer.sync()
    disk.kill()
    alone = open_storage(replace(settings, force_new_cluster=True), disk)
    assert [key_of(row) for _, row in alone.backend.scan(KEY)] == [b"perhaps"]
    # The force removes two members, begins an era, and notes the jump.
    assert alone.hard_state.commit == alone.backend.applied_index == committed + 1 + 5


@pytest.mark.slow
async def test_a_member_without_a_leader_logs_what_it_waits_for(autojump_clock):
    """So does one that has joined from behind a wall, and knows no others before they call."""
    names = "abc"
    urls = {name: (f"http://{name}:2380",) for name in names}
    settings = NodeSettings(name="a", peer_urls=urls["a"], initial_cluster=urls)
    log = LinesLog()
    with trio.move_on_after(2.5 * LEADERLESS_SECONDS):
        async with open_node(settings, log=log, network=MemoryNetwork("a")):
            raise AssertionError("it cannot have joined")
    said = [fields for _, message, fields in log.lines if message.startswith("no leader yet")]
    assert [fields["advertise_peer_urls"] for fields in said] == 2 * [["http://a:2380"]]
    assert sorted(said[0]["waiting_for"].split(", ")) == ["b", "c"]


@pytest.mark.slow
async def test_a_member_without_a_leader_says_why_its_peers_refuse_it(autojump_clock, nursery):
    urls = {name: (f"http://{name}:2380",) for name in "ab"}
    network, log, hooks = MemoryNetwork("a"), LinesLog(), {name: StartupHooks() for name in urls}

    async def start(name: str) -> None:
        own = NodeSettings(
            name=name, peer_urls=urls[name], initial_cluster=urls, cluster_token=name
        )
        async with (
            real_seams(own, network.host(name), None, NodeSeams()) as seams,
            start_node(own, seams, real_databases(own), log=log, tls=PeerTLS(), hooks=hooks[name]),
        ):
            raise AssertionError("it cannot have joined")

    for name in urls:
        nursery.start_soon(start, name)
    await trio.sleep(LEADERLESS_SECONDS)
    assert "b (cluster ID mismatch)" in hooks["a"].why_waiting()
