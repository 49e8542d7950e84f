"""NOSPACE is raised before a disk is full, while deleting, compacting and defragmenting work."""

import errno
import os
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal
from tests.polling import until
from tests.seams import open_node
from tests.server.startup.storage import situation_of
from trioetcd import NodeSettings
from trioetcd.actors.wal.disk import DiskFull, RealDisk, Space
from trioetcd.errors import NoSpace
from trioetcd.server.errors import StartError
from trioetcd.server.integrity.rebuild import CannotRebuild, Rebuilder
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.server.startup.preflight import check_can_start
from trioetcd.wire.net.memory_network import MemoryNetwork

MIB = 1 << 20
VALUE = bytes(MIB)


class SmallDisk(RealDisk):
    """Reports the space that a directory would leave of `size`, and the least that was left."""

    def __init__(self, root, size):
        super().__init__(fsync=False)
        self.root, self.size, self.others, self.least = root, size, 0, size
        self.is_broken = False

    def space(self, path):
        if self.is_broken:
            raise OSError(errno.EIO, "input/output error", path)
        sizes = {}  # by inode, because the database has two names
        for folder, _, names in os.walk(self.root):
            for name in names:
                with suppress(FileNotFoundError):
                    status = os.stat(f"{folder}/{name}")
                    sizes[status.st_ino] = status.st_size
        used = sum(sizes.values())
        self.least = min(self.least, free := self.size - used - self.others)
        return Space(free, self.size, 0)


@asynccontextmanager
async def opened(disk, **more):
    network = MemoryNetwork()
    settings = NodeSettings(data_dir=disk.root, fsync=False, client_urls=(URL,), **more)
    async with (
        open_node(settings, disk=disk) as node,
        serve_clients(node, URL, network=network),
        Terminal(network).client() as client,
    ):
        yield node, Terminal(network), client


async def slack(node):
    await node.parts.backend.flush()
    return node.parts.disk_space.meter.usage().copy_slack


async def fill(client, writers=16):
    async def write(number):
        with pytest.raises(NoSpace):  # noqa: PT012
            for count in range(200):
                await client.put(f"{number % 2}/{number}/{count}", VALUE)

    async with trio.open_nursery() as nursery:
        for number in range(writers):
            nursery.start_soon(write, number)


@pytest.mark.slow
async def test_fast_writers_are_stopped_in_time_and_reclaim_lets_them_continue(tmp_path):
    disk = SmallDisk(tmp_path, 256 * MIB)
    async with opened(disk, reserve_defrag_space=True) as (node, terminal, client):
        assert "nearly full" not in (await terminal.run("doctor")).out
        await fill(client)
        assert 60 < await client.count_prefix("") < 100
        disk.others = await slack(node)
        assert disk.others > 0, "a defragmentation fits"
        refused = await terminal.run("reclaim")
        assert (refused.status, "a disk is still nearly full" in refused.err) == (1, True)
        found = await terminal.run("doctor")
        assert "critical: a disk is nearly full: writes are refused" in found.out
        await client.delete_prefix("0/")
        disk.others = 0
        assert (await terminal.run("reclaim")).out.endswith("writes are accepted again\n")
        await client.put("again", VALUE)
        assert disk.least > 0
        disk.others = await slack(node) - 30 * MIB
        assert "warning: the disk of default is nearly full" in (await terminal.run("doctor")).out
    disk.others += disk.space("").free - 25 * MIB  # too little for a copy
    async with opened(disk, reserve_defrag_space=True) as (node, terminal, client):
        await client.put("after a restart", "works")
        assert "no space for a copy" in (await terminal.run("reclaim")).out


@pytest.mark.slow
@pytest.mark.parametrize("name", ["incoming.lmdb", "db.lmdb.damaged", "other"])
async def test_a_second_database_may_use_the_space_of_the_copy(tmp_path, name):
    disk = SmallDisk(tmp_path, 256 * MIB)
    async with opened(disk, reserve_defrag_space=True) as (node, _, client):
        for number in range(8):
            await client.put(str(number), VALUE)
        disk.others = await slack(node) - 22 * MIB  # a little more than the margin
        assert node.parts.disk_space.room() > 0
        (tmp_path / "member" / "snap" / name).write_bytes(4 * VALUE)
        assert (node.parts.disk_space.room() > 0) == (name != "other")


@pytest.mark.slow
async def test_a_rebuild_without_room_stops_early_and_leaves_no_file(tmp_path):
    disk = SmallDisk(tmp_path, 256 * MIB)
    async with opened(disk) as (node, _, client):
        for number in range(20):
            await client.put(str(number), VALUE)
        parts, snap = node.parts, tmp_path / "member" / "snap"
        await parts.backend.flush()
        names, log = sorted(os.listdir(snap)), parts.core.log
        rebuilder = Rebuilder(
            disk, parts.storage.log_writer.directory, node.cluster_id, parts.settings
        )
        for fills_midway in (False, True):
            disk.others = 0
            steps = rebuilder.rebuild(parts.rows.engine, log.applied, log.term(log.applied))
            if fills_midway:
                next(steps)
            disk.others = disk.space("").free - 20 * MIB
            with pytest.raises(CannotRebuild, match="no space left on device for a second data"):
                list(steps)
            assert sorted(os.listdir(snap)) == names
        assert disk.least > 4 * MIB


@pytest.mark.slow
async def test_by_default_the_database_fills_the_disk_and_a_compaction_ends_the_refusal(tmp_path):
    disk = SmallDisk(tmp_path, 256 * MIB)
    async with opened(disk) as (node, _, client):
        await fill(client)
        assert await client.count_prefix("") > 150
        await client.delete_prefix("0/")
        await client.compact(node.parts.store.revision, physical=True)
        await node.parts.backend.flush()
        await until(lambda: not node.parts.alarms.no_space, 20, interval=0.01)
        for number in range(40):
            await client.put(f"into free pages/{number}", VALUE)
        assert disk.least > 0


@pytest.mark.slow
@pytest.mark.parametrize("quota", [0, -1])
async def test_a_disk_that_another_program_fills_costs_no_history(tmp_path, quota):
    disk = SmallDisk(tmp_path, 400 * MIB)
    async with opened(disk, quota_bytes=quota) as (node, terminal, client):
        for value in "12":
            await client.put("a", value)
        disk.others = disk.space("").free - 5 * MIB
        node.parts.quota.refresh()
        with pytest.raises(NoSpace):
            await client.put("b", "1")
        found = (await terminal.run("doctor")).out
        assert "critical: a disk is nearly full: writes are refused" in found
        assert "database is full" not in found
        assert "reclaim" not in found
        refused = await terminal.run("reclaim")
        assert "a disk is still nearly full, so writes stay refused" in refused.err
        assert "no space left on device for a defrag" in (await terminal.run("defrag")).err
        disk.others = 0
        assert (await terminal.run("reclaim")).status == 0
        assert (await terminal.run("get", "a", "--rev=2")).out == "a\n1\n"
        await client.put("a", "3")


@pytest.mark.slow
async def test_a_disk_that_cannot_be_measured_keeps_its_last_figures_and_is_reported(tmp_path):
    disk = SmallDisk(tmp_path, 400 * MIB)
    async with opened(disk) as (node, terminal, _):
        disk.others = disk.space("").free - 5 * MIB
        assert node.parts.disk_space.room() <= 0
        disk.is_broken = True
        assert node.parts.disk_space.room() <= 0
        assert "default cannot measure its free disk space" in (await terminal.run("doctor")).out
    with pytest.raises(FileNotFoundError):
        RealDisk().space(f"{tmp_path}/missing")


@pytest.mark.slow
async def test_a_segment_that_is_being_created_is_not_needed_once_more(tmp_path):
    disk, exhausted = SmallDisk(tmp_path, 220 * MIB), []
    create = disk.create
    async with opened(disk) as (node, _, client):

        def create_and_measure(path, *more):
            file = create(path, *more)
            if "/wal/" in path:
                exhausted.append(node.parts.disk_space.meter.usage().is_exhausted)
            return file

        disk.create = create_and_measure
        await fill(client, writers=1)
        assert exhausted == [False, False]
        assert node.parts.monitor.steps_aside == 0


@pytest.mark.slow
async def test_a_physical_compaction_answers_when_the_size_in_use_shows_it(tmp_path):
    async with opened(SmallDisk(tmp_path, 400 * MIB)) as (node, _, client):
        for _ in range(8):
            await client.put("a", VALUE)
        await node.parts.backend.flush()
        await client.compact(node.parts.store.revision, physical=True)
        assert node.parts.rows.engine.size_in_use() < 2 * MIB


async def test_a_join_without_space_for_the_log_names_what_it_needs(tmp_path):
    disk = SmallDisk(tmp_path, 60 * MIB)
    create = disk.create

    def create_if_it_fits(path, size=0, *more):
        if size > disk.size:
            raise DiskFull(path)
        return create(path, size, *more)

    disk.create = create_if_it_fits
    settings = NodeSettings(data_dir=tmp_path, join=("http://member0:2379",))
    seams = SimpleNamespace(disk=disk)
    with pytest.raises(StartError, match=r"to join: .* need at least [\d.]+ MB more"):
        check_can_start(situation_of(settings, disk), seams)


@pytest.mark.parametrize("folder", ["data", "log"])
async def test_a_join_is_refused_on_a_disk_with_inodes_for_too_few_files(folder, tmp_path):
    disk = RealDisk(fsync=False)
    create = disk.create

    def create_if_an_inode_is_left(path, *more):
        files = [one for one in (tmp_path / folder).rglob("*") if one.is_file()]
        if path.startswith(str(tmp_path / folder)) and len(files) >= 3:
            raise DiskFull(path)
        return create(path, *more)

    disk.create = create_if_an_inode_is_left
    places = {"data_dir": tmp_path / "data", "wal_dir": tmp_path / "log/wal"}
    settings = NodeSettings(**places, join=("http://member0:2379",))
    seams = SimpleNamespace(disk=disk)
    with pytest.raises(StartError, match="no space left on device"):
        check_can_start(situation_of(settings, disk), seams)
    assert not list(tmp_path.rglob("probe*"))
