"""NOSPACE is raised before a disk is full, while deleting, compacting and defragmenting work."""

from __future__ import annotations

import os
from contextlib import asynccontextmanager

import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal
from trioetcd import NodeSettings, open_node
from trioetcd.actors.wal.disk import RealDisk, Space
from trioetcd.errors import NoSpace
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.server.node.storage.disk_space import Usage
from trioetcd.testing import simulate
from trioetcd.wire.net.memory_network import MemoryNetwork

MIB = 1 << 20
VALUE = bytes(MIB)


@pytest.mark.parametrize(
    ("data", "wal", "copy", "left", "obsolete", "room"),
    [
        ((192, 256), None, 2, 64, 0, 87),  # a new member on a small disk
        ((104, 256), None, 88, 40, 0, 0),  # only the copy and the margin are free
        ((68, 256), None, 60, 60, 64, 28),  # just after a new segment, whose predecessor goes
        ((36, 100), None, 2, 64, 0, 13),  # no second segment fits, and none is needed yet
        ((36, 100), None, 2, 16, 0, 0),
        ((100, 100_000), None, 2, 64, 0, -28),  # another program has filled a large disk
        ((9000, 10_000), (36, 100), 500, 30, 0, 14),  # the log has a disk of its own
        ((9000, 10_000), (100, 256), 500, 10, 64, 55),
        ((600, 10_000), (9000, 10_000), 500, 64, 256, -14),
    ],
)
def test_room_is_kept_for_a_margin_a_copy_and_a_segment(data, wal, copy, left, obsolete, room):
    shared = Space(data[0] * MIB, data[1] * MIB, 1)
    own = Space(wal[0] * MIB, wal[1] * MIB, 2) if wal else shared
    usage = Usage(shared, own, copy * MIB, 0, left * MIB, obsolete * MIB)
    assert min(usage.room()) // MIB == room


class SmallDisk(RealDisk):
    """Reports the space that a directory would leave of `size`, and the least that was left."""

    def __init__(self, root, size):
        super().__init__(fsync=False)
        self.root, self.size, self.others, self.least = root, size, 0, size

    def space(self, path):
        used = 0
        for folder, _, names in os.walk(self.root):
            for name in names:
                used += _size(f"{folder}/{name}")
        self.least = min(self.least, free := self.size - used - self.others)
        return Space(free, self.size, 0)


def _size(path):
    try:
        return os.stat(path).st_size
    except FileNotFoundError:
        return 0


@asynccontextmanager
async def opened(disk):
    network = MemoryNetwork()
    settings = NodeSettings(data_dir=disk.root, fsync=False, client_urls=(URL,))
    async with (
        open_node(settings, disk=disk) as node,
        serve_clients(node, URL, network=network),
        Terminal(network).client() as client,
    ):
        yield node, Terminal(network), client


async def slack(node):
    await node.parts.backend.flush()
    return node.parts.disk_space.usage().copy_slack


async def fill(client, writers=16):
    async def write(number):
        with pytest.raises(NoSpace):  # noqa: PT012
            for count in range(200):
                await client.put(f"{number % 2}/{number}/{count}", VALUE)

    async with trio.open_nursery() as nursery:
        for number in range(writers):
            nursery.start_soon(write, number)


async def test_fast_writers_are_stopped_in_time_and_reclaim_lets_them_continue(tmp_path):
    disk = SmallDisk(tmp_path, 256 * MIB)
    async with opened(disk) as (node, terminal, client):
        assert "nearly full" not in (await terminal.run("doctor")).out
        await fill(client)
        assert 60 < await client.count("") < 100
        disk.others = await slack(node)
        assert disk.others > 0, "a defragmentation fits"
        refused = await terminal.run("reclaim")
        assert (refused.status, "a disk is still nearly full" in refused.err) == (1, True)
        found = await terminal.run("doctor")
        assert "critical: a disk is nearly full: writes are refused" in found.out
        await client.delete_prefix("0/")
        disk.others = 0
        assert (await terminal.run("reclaim")).out.endswith("writes are taken again\n")
        await client.put("again", VALUE)
        assert disk.least > 0
        disk.others = await slack(node) - 30 * MIB
        assert "warning: the disk of default is nearly full" in (await terminal.run("doctor")).out
    disk.others += disk.space("").free - 25 * MIB  # too little for a copy
    async with opened(disk) as (node, terminal, client):
        await client.put("after a restart", "works")
        assert "no space for a copy" in (await terminal.run("reclaim")).out


@pytest.mark.parametrize("name", ["incoming.lmdb", "db.lmdb.damaged", "other"])
async def test_a_second_database_may_use_the_space_of_the_copy(tmp_path, name):
    disk = SmallDisk(tmp_path, 256 * MIB)
    async with opened(disk) as (node, _, client):
        await client.put("a", VALUE)
        disk.others = await slack(node) - 16 * MIB - MIB // 2  # a little more than the margin
        assert node.parts.disk_space.room() > 0
        (tmp_path / "member" / "snap" / name).write_bytes(VALUE)
        assert (node.parts.disk_space.room() > 0) == (name != "other")


def test_a_follower_whose_disk_is_filled_stops_writes_until_it_has_room():
    async def program(cluster):
        leader = cluster._members[await cluster.wait_leader()]
        short = next(one for one in cluster._members.values() if one is not leader)
        short.disk.room_bytes = 1000 * MIB
        await trio.sleep(60)  # until the member notices that its disk has a limit
        async with leader.node.client() as client:
            await client.put("a", "1")
            for _ in range(2):  # a disarmed alarm returns
                short.disk.room_bytes = MIB
                await trio.sleep(2)
                written = short.node.parts.log.written_bytes
                for _ in range(10):
                    with pytest.raises(NoSpace):
                        await client.put("b", VALUE)
                assert short.node.parts.log.written_bytes - written < 2 * MIB
                await client.delete("a")
                [alarm] = await client.maintenance.alarms()
                assert alarm.member_id == short.node.member_id
                await client.maintenance.disarm(alarm)
            short.disk.room_bytes = 1000 * MIB
            await client.put("b", VALUE)
            await trio.sleep(5)
            assert not await client.maintenance.alarms()

    simulate(program, seed=1)
