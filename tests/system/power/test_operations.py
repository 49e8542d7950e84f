"""The power fails at each step of an operation.

The next startup has all data and leaves only the usual files, or it refuses, and its advice works.
"""

import os
import random
import re
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.actors.backup.world import World
from tests.free_port import free_port
from tests.polling import until
from tests.seams import open_cluster, open_node
from tests.system.power.drives import MOUNT_OPTIONS, Drive, open_drive
from trioetcd import NodeSettings, StartError
from trioetcd.actors.mvcc.revision_jump import BUMP
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.cli.util.main import util
from trioetcd.server.startup import spare_database

KEYS = 10
OWNER = 1234
STEPS = ("link", "replace", "unlink", "mkdir", "chown", "fsync", "fdatasync")
USUAL = re.compile(
    r"member/(lock|identity|log-end|lease-ttls)"
    r"|(member/)?wal/([-0-9a-f]+\.wal|torn-end|backup-histories)"
    r"|member/snap/(db|db\.lmdb(-lock|\.damaged)?|[-0-9a-f]+\.snap)"
    r"|(member|wal)\.(etcd|trioetcd)[.0-9]*/.*"
)


@pytest.fixture(params=MOUNT_OPTIONS)
def drive(request, tmp_path: Path, seed_offset: int) -> Iterator[Drive]:
    with open_drive(tmp_path, request.param, random.Random(seed_offset)) as opened:
        yield opened


@pytest.fixture(params=["nothing", "some-pages"])
def writeback(request) -> str:
    return request.param


@contextmanager
def images_of_steps(
    drive: Drive, writeback: str, folder: Path, steps: int = 2
) -> Iterator[list[Path]]:
    """Capture the drive after each system call that names or syncs a file in `folder`.

    The block has to make at least `steps` such calls.
    """
    images, lock = list[Path](), threading.Lock()

    def step(name: str, call: Callable[..., None], target: object, *rest, **keywords) -> None:
        call(target, *rest, **keywords)
        path = os.readlink(f"/proc/self/fd/{target}") if isinstance(target, int) else str(target)
        # Without any writeback, only a sync changes the device.
        if Path(path).is_relative_to(folder) and ("sync" in name) == (writeback == "nothing"):
            with lock:
                images.append(drive.capture(writeback))

    drive.settle()
    with pytest.MonkeyPatch.context() as patch:
        for name in STEPS:
            patch.setattr(os, name, partial(step, name, getattr(os, name)))
        yield images
    assert len(images) >= steps


def settings_on(drive: Drive, *, has_wal_dir: bool = False) -> NodeSettings:
    return NodeSettings(
        data_dir=drive.path / "data", wal_dir=drive.path / "wal" if has_wal_dir else None
    )


async def command(*words: object) -> None:
    assert await trio.to_thread.run_sync(util, list(map(str, words))) == 0


async def fill(settings: NodeSettings, snapshot: Path | None = None) -> None:
    async with open_node(settings) as node, node.client() as client:
        for number in range(KEYS):
            await client.put(f"k{number}", bytes(5000))
        if settings.retention.snapshot_count < KEYS:
            await until(lambda: node.parts.snapshotter.last_index)
        if snapshot is not None:
            await client.maintenance.save_snapshot(snapshot)


def unusual_files(folder: Path) -> list[str]:
    names = (str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file())
    return [n for n in names if n != "neighbour" and not USUAL.fullmatch(n.removeprefix("data/"))]


def dated_unusual_files(folder: Path) -> set[tuple[str, int]]:
    return {(name, (folder / name).stat().st_mtime_ns) for name in unusual_files(folder)}


async def check_member(settings: NodeSettings, keys: int = KEYS) -> None:
    async with open_node(settings) as node, node.client() as client:
        assert await client.count_prefix("k") == keys
    assert unusual_files(settings.data_dir.parent) == []
    snap = settings.data_dir / "member/snap"
    assert (snap / "db").samefile(snap / "db.lmdb")


async def refusal_or_check(settings: NodeSettings) -> str:
    try:
        await check_member(settings)
    except StartError as error:
        return str(error)
    return ""


def give_away(*folders: Path) -> None:
    subprocess.run(["chown", "-R", str(OWNER), *folders], check=True)


def owners(folder: Path) -> set[int]:
    paths = (path for path in (folder, *folder.rglob("*")) if path.suffix != ".tmp")
    return {path.stat().st_uid for path in paths if path.exists()}


@pytest.mark.parametrize("source", ["snapshot", "archive", "etcd"])
async def test_a_restore(drive, writeback, source, tmp_path):
    settings, old = settings_on(drive, has_wal_dir=source == "snapshot"), tmp_path / "old"
    data, member = settings.data_dir, settings.data_dir / "member"
    if source == "snapshot":
        await fill(NodeSettings(), old)
        words = "snapshot", "restore", old, f"--data-dir={data}", f"--wal-dir={settings.wal_dir}"
    elif source == "archive":
        write = partial(World(old).run, 1, lambda world: world.write(KEYS, pause=1), members=1)
        await trio.to_thread.run_sync(write)
        words = "backup", "restore", old, f"--data-dir={data}"
    else:
        await fill(NodeSettings(data_dir=old))
        await command("migrate", "--in-place", old, "--back")
        give_away(old)
        words = "migrate", f"--data-dir={old}", f"--output={data}"
    with images_of_steps(drive, writeback, drive.path) as images:
        await command(*words)
    images.append(drive.capture("nothing"))  # the last step may have come before its sync
    refusals = []
    for image in images[1:]:  # the first step only makes the empty data directory
        drive.boot(image)
        if not refusals and not list(data.glob("*")):
            continue  # nothing has reached the device yet
        if member.exists():
            assert source != "etcd" or owners(data) == {OWNER}
            assert source != "archive" or (member / "wal/backup-histories").exists()
        refusals.append(await refusal_or_check(settings))
        if refusals[-1]:
            [paths] = re.findall("move (.*) away and restore again", refusals[-1])
            for path in paths.split(" and "):
                shutil.rmtree(path)
            await command(*words)
            await check_member(settings)
    assert refusals[0]
    assert not refusals[-1]


@pytest.mark.parametrize("has_wal_dir", [False, True])
@pytest.mark.parametrize("target", ["trioetcd", "etcd"])
async def test_a_migration(drive, writeback, target, has_wal_dir):
    await fill(settings := settings_on(drive, has_wal_dir=has_wal_dir))
    words = ["migrate", "--in-place", settings.data_dir, f"--wal-dir={settings.wal_dir or ''}"]
    if target == "trioetcd":
        await command(*words, "--back")
    give_away(drive.path)
    with images_of_steps(drive, writeback, drive.path) as images:
        await command(*words, *["--back"] * (target == "etcd"))
    for image in images:
        drive.boot(image)
        assert owners(settings.data_dir / "member") | owners(drive.path / "wal") <= {OWNER}
        if refusal := await refusal_or_check(settings):
            await command(*re.findall("`trioetcd util (.*?)`", refusal)[0].split())
            await check_member(settings)


@pytest.mark.parametrize("work", ["bootstrap", "defragmentation", "rebuild", "spare", "force"])
async def test_the_work_of_a_member(drive, writeback, work, monkeypatch):
    settings, database = settings_on(drive), drive.path / "data/member/snap/db.lmdb"
    if work == "spare":  # without a snapshot, the member would just apply its log again
        await fill(replace(settings, retention=Retention(snapshot_count=2)))
        database.unlink()
        monkeypatch.setattr(spare_database, "_can_replay", lambda *_: False)
    elif work != "bootstrap":
        await fill(settings)
    if work == "rebuild":
        database.write_bytes(b"junk")
    # A force renames one segment.  Whether it also replaces `identity` depends on the earlier run.
    steps = 1 if (work, writeback) == ("force", "some-pages") else 2
    with images_of_steps(drive, writeback, drive.path, steps) as images:
        once = replace(settings, force_new_cluster=work == "force")
        async with open_node(once) as node, node.client() as client:
            if work == "defragmentation":
                await client.maintenance.defragment()
    for image in images:
        drive.boot(image)
        await check_member(settings, 0 if work == "bootstrap" else KEYS)


@pytest.mark.parametrize("has_wal_dir", [False, True])
async def test_the_jump_of_a_force(drive, writeback, has_wal_dir):
    settings = settings_on(drive, has_wal_dir=has_wal_dir)
    await fill(settings)
    listening = replace(settings, joinable=True, peer_urls=(f"http://127.0.0.1:{free_port()}",))
    async with open_node(listening) as node, node.client() as client:
        await client.cluster.add(f"http://127.0.0.1:{free_port()}")
    forced = replace(settings, force_new_cluster=True)
    with images_of_steps(drive, writeback, drive.path, steps=8) as images:
        async with open_node(forced):
            pass
    for image in images:
        drive.boot(image)
        async with open_node(forced) as node:
            assert node.parts.store.revision > BUMP
        (settings.data_dir / "member/before-force.db").unlink()
        await check_member(settings)


@pytest.mark.parametrize("cause", ["behind", "damaged", "wiped"])
async def test_the_transfer_of_a_database(drive, writeback, cause):
    retention = Retention(snapshot_count=8, catchup_entries=1)
    settings = replace(settings_on(drive), retention=retention)
    async with open_cluster(3, settings=settings) as cluster:
        leader = await cluster.wait_leader()
        at = next(number for number in range(3) if cluster[number] is not leader)
        folder = cluster[at].parts.settings.data_dir
        await cluster.stop(cluster[at])
        async with leader.client() as client:
            for number in range(3 * KEYS):
                await client.put(f"k{number % KEYS}", bytes(5000))
        await until(lambda: leader.parts.snapshotter.last_index > 2 * KEYS)
        if cause == "wiped":
            shutil.rmtree(folder)
        elif cause == "damaged":
            (folder / "member/snap/db.lmdb").write_bytes(b"junk")
        with images_of_steps(drive, writeback, folder) as images:
            await cluster.start()
            async with cluster[at].client() as client:
                assert await client.count_prefix("k") == KEYS
    for image in images:
        drive.boot(image)
        left = dated_unusual_files(folder)
        async with open_cluster(3, settings=settings) as cluster, cluster[at].client() as client:
            assert await client.count_prefix("k") == KEYS
        assert not left & dated_unusual_files(folder)  # the leader may have sent a further one
