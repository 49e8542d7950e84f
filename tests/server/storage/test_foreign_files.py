"""A member and the commands touch only their own files, however similar the names of others."""

import time
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.interop.processes import Server
from tests.polling import wait_until
from tests.seams import open_node
from tests.server.startup.storage import situation_of
from tests.server.storage.file_names import (
    FIRST_SEGMENT,
    UNFINISHED,
    UNFINISHED_FILES,
    create,
    look_alikes,
)
from tests.wire.ports import LinesLog
from trioetcd import NodeSettings, StartError
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.backend.lmdb_files import kept_name
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.ctl.main import ctl
from trioetcd.cli.util.main import util
from trioetcd.server.metrics.disk_probe import PAUSE_SECONDS
from trioetcd.server.node.seams import real_databases
from trioetcd.server.startup.preflight import check_can_start
from trioetcd.server.storage.data_directory import DataDirectory

pytestmark = pytest.mark.slow

OTHER_NAMES = [
    *(f"data/member/snap/{name}" for name in ("db.lmdb.copy", "today.snap", "0.snap.lmdb")),
    *("log/notes.tmp", "log/2.tmp", "data/member/notes.tmp"),
]
READING_COMMANDS = [
    "verify data --wal-dir=log",
    "hashkv --data-dir=data",
    "hashkv data/member/snap/db",
    "du data",
    "wal dump log",
    "snapshot status data/member/snap/db",
    "snapshot restore data/member/snap/db --skip-hash-check --data-dir=out/restored",
    "salvage data --wal-dir=log --output=out/salvaged.db",
]


def states(paths) -> dict[Path, tuple[int, int, int]]:
    """Whatever changes a file or a folder changes these figures."""
    found = {path: path.stat() for path in paths}
    return {path: (one.st_ino, one.st_mtime_ns, one.st_ctime_ns) for path, one in found.items()}


def everything_in(root: Path) -> list[Path]:
    return [path for name in ("data", "log") for path in (root / name, *(root / name).rglob("*"))]


def plant_look_alikes(root: Path) -> list[Path]:
    """Next to each file and folder that is there, and to each that interrupted work can leave."""
    ours = [*everything_in(root), *(root / name for name in UNFINISHED_FILES)]
    files = [alike for path in ours for alike in look_alikes(path)]
    folders = [root / name for name in ("data/member.moving", "log.moving", "log.tmp")]
    files += [alike / FIRST_SEGMENT for path in folders for alike in look_alikes(path)]
    create(root, *files, *OTHER_NAMES)
    return [*files, *(root / name for name in OTHER_NAMES)]


def scrape(server: Server) -> None:
    with urlopen(f"{server.client_url}/metrics", timeout=60) as response:
        assert b"trioetcd_disk_stalled_seconds{" in response.read()


def is_unchanged_by_a_scrape(server: Server, root: Path) -> bool:
    """False also while a member that has just started still writes."""
    before = states(everything_in(root))
    scrape(server)
    time.sleep(PAUSE_SECONDS + 0.2)  # the probe runs on a thread, and the next one is due then
    return states(everything_in(root)) == before


def write_and_defragment(server: Server) -> None:
    for command in ("put a 1", "put a 2", "put a 3", "put a 4", "put a 5", "defrag"):
        assert ctl([f"--endpoints={server.address}", *command.split()]) == 0


@pytest.mark.realtime
def test_starts_scrapes_and_reading_commands_leave_look_alikes_alone(tmp_path, monkeypatch):
    flags = [f"--wal-dir={tmp_path}/log", "--snapshot-count=2", "--max-snapshots=1"]
    server = Server("trioetcd", tmp_path, flags)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "out").mkdir()
    try:
        server.start()
        write_and_defragment(server)
        server.stop()
        foreign = plant_look_alikes(tmp_path)
        create(tmp_path, *UNFINISHED)
        planted = states(foreign)

        # Not even our own leftovers are deleted.  A reader registers in LMDB's lock file.
        watched = [path for path in everything_in(tmp_path) if not path.name.endswith("lock")]
        before = states(watched)
        for command in READING_COMMANDS:
            assert util(command.split()) == 0, command
            assert states(watched) == before, command

        server.start()
        assert not [name for name in UNFINISHED if (tmp_path / name).exists()]
        deletions = [line for line in server.log if "deleted what interrupted work" in line]
        assert len(deletions) == len(UNFINISHED)
        for name in UNFINISHED_FILES:
            assert any(f'{name}"' in line for line in deletions), name

        write_and_defragment(server)
        wait_until(lambda: any('"purged"' in line and ".snap" in line for line in server.log))
        server.stop()
        assert util(["defrag", "--data-dir=data"]) == 0

        server.flags = flags[:1]  # without snapshots, the member comes to rest
        server.start()
        wait_until(lambda: is_unchanged_by_a_scrape(server, tmp_path))
        assert states(foreign) == planted
    finally:
        server.kill()


def settings_in(root: Path) -> NodeSettings:
    return NodeSettings(data_dir=root / "data", wal_dir=root / "log")


async def run_member(root: Path, log: LinesLog | None = None) -> None:
    async with open_node(settings_in(root), log=log) as node, node.client() as client:
        await client.put("key", "value")


@pytest.mark.parametrize(
    "name", ["log.tmp/notes", "data/member.moving/snap/db.bak", "data/member/snap/db.link/notes"]
)
async def test_a_folder_with_one_of_our_names_stays_if_it_has_other_files(name, tmp_path):
    await run_member(tmp_path)
    create(tmp_path, name)
    await run_member(tmp_path, log := LinesLog())
    assert (tmp_path / name).exists()
    assert len(log.errors_of("failed to delete what interrupted work has left")) == 1


async def test_a_new_log_is_not_built_in_a_folder_with_other_files(tmp_path):
    create(tmp_path, "log.tmp/notes", f"log.tmp/{FIRST_SEGMENT}")
    before = states((tmp_path / "log.tmp").iterdir())
    with pytest.raises(StartError, match=r"log\.tmp is needed for a new log.*move it away"):
        await run_member(tmp_path)
    assert states(before) == before
    (tmp_path / "log.tmp").rename(tmp_path / "elsewhere")
    await run_member(tmp_path)


def test_the_check_before_joining_deletes_only_its_own_files(tmp_path):
    probes = [tmp_path / "data/member/probe.tmp", tmp_path / "data/member/snap/probe.tmp"]
    foreign = [alike for probe in probes for alike in look_alikes(probe)]
    create(tmp_path, *foreign, "log.tmp/probe.tmp7", "log.tmp/notes")
    situation = situation_of(settings_in(tmp_path), RealDisk())
    with closing(situation.directory):
        with pytest.raises(StartError, match=r"has not written .*notes: move .*log\.tmp away"):
            check_can_start(situation, seams=None)
        (tmp_path / "log.tmp").rename(tmp_path / "elsewhere")
        create(tmp_path, "log.tmp/probe.tmp7")
        check_can_start(situation, seams=None)
    assert all(path.exists() for path in foreign)
    assert not (tmp_path / "log.tmp").exists()


async def test_a_member_that_begins_again_deletes_only_its_own_data(tmp_path):
    await run_member(tmp_path)
    settings, snap, log = settings_in(tmp_path), tmp_path / "data/member/snap", LinesLog()
    (snap / "db").unlink()
    LMDBEngine(snap, name="db").close()  # another database in the place of the link
    ours = [snap / "db.lmdb", snap / "db.lmdb-lock", tmp_path / "log" / FIRST_SEGMENT]
    create(tmp_path, *look_alikes(snap / "db.lmdb"), snap / "db.unused", "log/notes")
    others = set(snap.iterdir()) - set(ours)
    with closing(DataDirectory(settings, RealDisk(), real_databases(settings), log)) as directory:
        with pytest.raises(StartError, match="log/notes: move it away"):
            directory.delete_data()
        assert all(path.exists() for path in ours)
        (tmp_path / "log/notes").rename(tmp_path / "notes")
        directory.delete_data()
    assert set(snap.iterdir()) == others
    assert {fields["path"] for _, _, fields in log.lines} == set(map(str, ours))


def test_a_transfer_deletes_only_databases_that_the_member_has_received(tmp_path):
    outdated = [tmp_path / kept_name(index) for index in (1, 9)]
    foreign = [tmp_path / "0.snap.lmdb", *look_alikes(outdated[0])]
    create(tmp_path, *outdated, *foreign)
    with closing(LMDBEngine(tmp_path, log=(log := LinesLog()))) as engine:
        engine.keep(engine.receive(durable_index=5), 7)
    assert [path for path in outdated + foreign if path.exists()] == foreign
    assert [fields["path"] for _, _, fields in log.lines] == list(map(str, outdated))


def test_the_copy_for_a_slow_snapshot_spares_a_copy_of_the_operator(tmp_path):
    create(tmp_path, "db.lmdb.copy")
    with closing(LMDBEngine(tmp_path)) as engine, closing(engine.snapshot()):
        while copy := engine.next_copy(must=True):
            copy.step(1 << 20)
            copy.settle()
    assert (tmp_path / "db.lmdb.copy").read_bytes() == b"half"
