"""`trioetcd util snapshot`: etcdutl's flags and words, and directories that members start from."""

import json
import re
import time
from hashlib import sha256
from io import StringIO
from pathlib import Path

import pytest
import trio

from tests.seams import open_node
from tests.server.node.caller import Caller
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.bolt.snapshot_contents import buckets_of
from trioetcd.actors.bolt.writer import BoltWriter
from trioetcd.actors.mvcc.revision_jump import revision_by_clock
from trioetcd.actors.mvcc.rows import encode_put, row_key
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.main import main
from trioetcd.cli.util import read_progress
from trioetcd.cli.util.commands.snapshot import show_size
from trioetcd.server.api.services.snapshot import PATH
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.errors import Compacted
from trioetcd.wire.pb import etcdserverpb

PEER_URL = "http://localhost:2380"  # of etcdutl's default initial cluster


@pytest.fixture
async def snapshot(tmp_path: Path) -> Path:
    """Of a member with ten keys, the last revision being 11."""
    async with open_node(NodeSettings()) as node:
        caller = Caller(node)
        for number in range(10):
            await caller.put(b"key%d" % number)
        messages = (await caller.stream(PATH, etcdserverpb.SnapshotRequest())).sent
    blobs = [etcdserverpb.SnapshotResponse.FromString(message).blob for message in messages]
    path = tmp_path / "snapshot"
    path.write_bytes(b"".join(blobs))
    return path


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--bump-revision=0", "--mark-compacted=false"])
async def test_a_member_starts_from_the_exact_state(
    snapshot: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str], flag: str
):
    data = tmp_path / "data"
    assert main(["util", "snapshot", "restore", str(snapshot), f"--data-dir={data}", flag]) == 0
    assert "added member" in capsys.readouterr().err  # scripts wait for it

    async with open_node(NodeSettings(data_dir=data)) as node:
        assert [member.peer_urls for member in node.parts.membership.all] == [(PEER_URL,)]
        found = await Caller(node).get(b"key", b"kez")
        assert (found.count, found.header.revision) == (10, 11)
        assert (await Caller(node).get(b"key", b"kez", revision=3)).count == 2


@pytest.mark.slow
@pytest.mark.parametrize("command", ["util", "ctl"])
async def test_the_revision_jumps_by_the_clock_and_says_so(snapshot, tmp_path, capsys, command):
    saved, words = snapshot.read_bytes(), [command, "snapshot", "restore", str(snapshot)]
    earliest = revision_by_clock(time.time())
    assert await trio.to_thread.run_sync(main, [*words, f"--data-dir={tmp_path}/data"]) == 0
    [begins] = map(int, re.findall(r"the revision jumps from 11 to (\d+)", capsys.readouterr().err))
    assert earliest <= begins <= revision_by_clock(time.time())
    assert snapshot.read_bytes() == saved
    async with open_node(NodeSettings(data_dir=tmp_path / "data")) as node:
        found = await Caller(node).get(b"key", b"kez")
        assert (found.count, found.header.revision) == (10, begins)
        assert await Caller(node).get(b"key0", revision=begins - 1) == Compacted.text


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a", "b"])
async def test_several_members_leave_the_clock_to_their_leader(snapshot, run, tmp_path, name):
    urls = {"a": "http://127.0.0.1:1", "b": "http://127.0.0.1:2"}
    flags = [f"--name={name}", f"--initial-advertise-peer-urls={urls[name]}"]
    flags += ["--initial-cluster=" + ",".join(map("=".join, urls.items()))]
    done = run("snapshot", "restore", snapshot, f"--data-dir={tmp_path}/data", *flags)
    assert "the revision jumps from 11 to 1000000011, " in done.err
    assert "jumps again, by their leader's clock" in done.err
    assert (tmp_path / "data/member/jump-from-1000000011").exists()


@pytest.mark.slow
async def test_without_a_directory_it_is_the_members_own_as_in_etcdctl(
    snapshot: Path,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.chdir(tmp_path)
    words = ["util", "snapshot", "restore", str(snapshot)]
    for name in ("default", "m1"):
        named = [f"--name={name}", f"--initial-cluster={name}=http://localhost:2380"]
        assert main([*words, *named]) == 0
        capsys.readouterr()
        assert main([*words, *named]) == 1
        told = f'Error: data-dir "{name}.etcd" not empty or could not be read'
        assert capsys.readouterr().err == f"{told}; choose another directory with --data-dir\n"


def write_file(path: Path, rows: list[tuple[bytes, bytes]]) -> Path:
    """A snapshot file with these rows of bucket `key`."""
    writer = BoltWriter(lambda: [(b"key", rows)])
    for _ in writer.layout():
        pass
    database = b"".join(writer.pages())
    path.write_bytes(database + sha256(database).digest())
    return path


@pytest.mark.slow
def test_a_long_restore_shows_its_progress_on_a_terminal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    class Screen(StringIO):
        def isatty(self) -> bool:
            return True

    rows = [(row_key(at, 0), encode_put(b"key", b"", at, at, 1, 0)) for at in range(2, 1000)]
    words = ["util", "snapshot", "restore", str(write_file(tmp_path / "file", rows))]
    for least_bytes, is_told in ((read_progress.MIN_BYTES, False), (0, True)):
        monkeypatch.setattr(read_progress, "MIN_BYTES", least_bytes)
        monkeypatch.setattr("sys.stderr", screen := Screen())
        assert main([*words, f"--data-dir={tmp_path / str(is_told)}"]) == 0
        shown = re.findall(r"\r\x1b\[Kreading \S+: (\d+) %", screen.getvalue())
        assert bool(shown) == is_told
        assert [int(one) for one in shown] == sorted({int(one) for one in shown})
    assert int(shown[-1]) >= 50
    assert screen.getvalue().rpartition(" %")[2].startswith("\r\x1b[K"), "and nothing is left of it"


async def test_the_remains_of_an_interrupted_restore_are_named(
    snapshot: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
):
    left = tmp_path / "data" / "member.part"
    left.mkdir(parents=True)
    words = ["util", "snapshot", "restore", str(snapshot), f"--data-dir={left.parent}"]
    assert main(words) == 1
    told = f"Error: an interrupted restore has left {left}; remove it\n"
    assert capsys.readouterr().err == told
    (wal := tmp_path / "wal").mkdir()
    words.append(f"--wal-dir={wal}")
    assert main(words) == 1
    assert f"{left}; remove it, and move {wal} away" in capsys.readouterr().err
    left.rmdir()
    wal.rename(tmp_path / "away")
    assert main(words) == 0
    async with open_node(NodeSettings(data_dir=left.parent, wal_dir=wal)) as node:
        assert (await Caller(node).get(b"key", b"kez")).count == 10


@pytest.mark.slow
@pytest.mark.parametrize("exists", [True, False])
def test_a_broken_row_leaves_nothing_of_a_restore(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], exists: bool
):
    rows = [(row_key(2, number), encode_put(b"key", b"", 2, 2, 1, 0)) for number in range(100)]
    file = write_file(tmp_path / "file", [*rows, (row_key(3, 0), b"\xff")])
    data = tmp_path / "data"
    if exists:
        data.mkdir()

    assert main(["util", "snapshot", "restore", str(file), f"--data-dir={data}"]) == 1
    assert "Error: bucket 'key', row 0000000000000003" in capsys.readouterr().err
    assert data.exists() == exists
    assert not exists or not list(data.iterdir())


@pytest.mark.slow
async def test_the_store_continues_from_a_bumped_revision(snapshot: Path, tmp_path: Path):
    data = tmp_path / "data"
    words = ["util", "snapshot", "restore", str(snapshot), f"--data-dir={data}"]
    assert main([*words, "--bump-revision", "500", "--mark-compacted"]) == 0

    async with open_node(NodeSettings(data_dir=data)) as node:
        caller = Caller(node)
        found = await caller.get(b"key", b"kez")
        assert (found.count, found.header.revision) == (10, 511)
        assert (await caller.put(b"key0")).header.revision == 512


async def test_the_status_is_shown_in_etcdutls_formats(
    snapshot: Path, capsys: pytest.CaptureFixture[str]
):
    path = str(snapshot)
    for words in (
        ["-w", "json", "snapshot", "status", path],
        ["snapshot", "status", path, "-wjson"],
    ):
        assert main(["util", *words]) == 0
        shown = json.loads(capsys.readouterr().out)
        assert shown["revision"] == 11
        assert shown["totalKey"] == 10
    assert main(["util", "snapshot", "status", path]) == 0
    assert capsys.readouterr().out == f"{shown['hash']:x}, 11, 10, 16 kB, 3.6.0\n"
    assert main(["util", "snapshot", "status", path, "--write-out=table"]) == 0
    assert "|   HASH   | REVISION | TOTAL KEYS | TOTAL SIZE | VERSION |" in capsys.readouterr().out


@pytest.mark.quick(3)
@pytest.mark.parametrize(
    ("words", "status", "message"),
    [
        ("snapshot status", 128, "snapshot status requires exactly one argument"),
        ("snapshot status a b", 128, "snapshot status requires exactly one argument"),
        ("snapshot status /none", 1, "stat /none: no such file or directory"),
        ("snapshot status FILE -w xml", 4, "unsupported output format"),
        ("snapshot status FILE -w protobuf", 4, "protobuf not supported as output format"),
        ("snapshot restore", 128, "snapshot restore requires exactly one argument"),
        ("snapshot restore /none", 1, "open /none: no such file or directory"),
        (
            "snapshot restore FILE --bump-revision=1 --mark-compacted=false",
            128,
            "--mark-compacted required if --bump-revision > 0, and disallowed otherwise",
        ),
        (
            "snapshot restore FILE --bump-revision=0 --mark-compacted",
            128,
            "--mark-compacted required if --bump-revision > 0, and disallowed otherwise",
        ),
        (
            f"snapshot restore FILE --mark-compacted --bump-revision={(1 << 63) - 1}",
            1,
            "revision 11 cannot be bumped by 9223372036854775807",
        ),
        ("snapshot restore FILE --data-dir=.", 1, 'data-dir "." not empty or could not be read'),
        ("snapshot restore FILE --wal-dir=snapshot", 1, 'wal-dir "snapshot" exists'),
        (
            "snapshot restore FILE --name=other",
            1,
            'couldn\'t find local name "other" in the initial cluster configuration',
        ),
        (
            "snapshot restore FILE --initial-advertise-peer-urls=localhost",
            1,
            "URL scheme must be http, https, unix, or unixs: localhost",
        ),
        ("snapshot restore --foo", 1, "unknown flag: --foo"),
        ("snapshot restore -x", 1, "unknown shorthand flag: 'x' in -x"),
        ("snapshot restore FILE --name", 1, "flag needs an argument: --name"),
        ("snapshot forget", 1, 'unknown command "forget" for "trioetcd util snapshot"'),
    ],
)
async def test_mistakes_get_etcdutls_words(
    words: str,
    status: int,
    message: str,
    snapshot: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
):
    monkeypatch.chdir(snapshot.parent)
    assert main(["util", *words.replace("FILE", str(snapshot)).split()]) == status
    errors = [line for line in capsys.readouterr().err.splitlines() if line.startswith("Error: ")]
    assert errors == [f"Error: {message}"]
    assert [path.name for path in snapshot.parent.iterdir()] == ["snapshot"]


async def test_help_shows_the_flags(capsys: pytest.CaptureFixture[str]):
    assert main(["util", "snapshot", "restore", "--help"]) == 0
    out = capsys.readouterr().out
    assert "\n      --name string                          Human-readable name" in out
    assert main(["util"]) == 0
    assert "snapshot restore" in capsys.readouterr().out


@pytest.mark.slow
def test_a_restored_database_holds_what_was_in_the_file(tmp_path: Path):
    """Also rows in several transactions."""
    directory = tmp_path / "first"
    directory.mkdir()
    engine = LMDBEngine(directory)
    rows = [(row_key(at, 0), encode_put(b"%d" % at, b"", at, at, 1, 0)) for at in range(2, 25_000)]
    engine.begin()
    engine.append("key", rows)
    engine.commit()
    snapshot = engine.snapshot()
    writer = BoltWriter(lambda: buckets_of(snapshot, "3.6.0"))
    for _ in writer.layout():
        pass
    database = b"".join(writer.pages())
    snapshot.close()
    engine.close()
    path = tmp_path / "snapshot"
    path.write_bytes(database + sha256(database).digest())

    words = ["util", "snapshot", "restore", str(path), f"--data-dir={tmp_path / 'data'}"]
    assert main(words) == 0

    restored = LMDBEngine(tmp_path / "data/member/snap")
    restored.renew()
    assert restored.scan("key", b"", None, 1 << 30) == rows
    restored.close()
    assert RealDisk().list(str(tmp_path / "data/member/wal")) != []


@pytest.mark.parametrize(
    ("size", "text"),
    [(0, "0 B"), (9, "9 B"), (99, "99 B"), (1000, "1.0 kB"), (1549, "1.5 kB"), (9949, "9.9 kB"),
     (16384, "16 kB"), (999_999, "1000 kB"), (45_000_000, "45 MB")],
)  # fmt: skip
def test_sizes_are_shown_as_go_humanize_does(size: int, text: str):
    assert show_size(size) == text
