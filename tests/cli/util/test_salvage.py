"""`trioetcd util salvage`: what it calls proved is right, and the rest can be restored."""

import os
import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest
import trio

from tests.cli.util.conftest import live
from tests.seams import open_node
from trioetcd import NodeSettings
from trioetcd.actors.backend.buckets import ALL, META
from trioetcd.actors.bolt.snapshot_contents import rows_for_new_cluster
from trioetcd.actors.bolt.snapshot_file import open_database
from trioetcd.actors.raft.types import Entry, EntryType, HardState
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.cli.util.main import util
from trioetcd.wire.pb import etcdserverpb

DATABASE, PAGE = "member/snap/db.lmdb", 4096
LOG = "member/wal/0000000000000000-0000000000000000.wal"
IN_DOUBT = 3


def rows_of(snapshot: Path) -> dict[str, dict[bytes, bytes]]:
    found: dict[str, dict[bytes, bytes]] = {bucket: {} for bucket in ALL}
    with closing(RealDisk().open(str(snapshot))) as source:
        for bucket, rows in rows_for_new_cluster(open_database(source)):
            found[bucket].update(rows)
    return found | {META: {}}


def overwrite(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def replace_in(path: Path, old: bytes, new: bytes) -> None:
    assert old in path.read_bytes()
    path.write_bytes(path.read_bytes().replace(old, new))


@pytest.fixture(scope="module")
def original(tmp_path_factory) -> Path:
    """`whole` has its whole log; `restored` has the same data and more, and a log of the latter."""
    home = tmp_path_factory.mktemp("salvage")

    async def write(data_dir: Path, prefix: str, count: int) -> None:
        async with open_node(NodeSettings(data_dir=data_dir)) as node, node.client() as client:
            for number in range(count):
                await client.put(f"{prefix}/{number}", f"amount={number:04}" + "." * 100)
                await node.parts.backend.flush()
            await client.put(f"{prefix}/large", bytes(10_000))

    trio.run(live, home / "whole")
    trio.run(write, home / "whole", "old", 100)
    assert not util(["migrate", f"--data-dir={home}/whole", f"--output={home}/whole.db"])
    flags = f"--data-dir={home}/restored", "--bump-revision=0"
    assert not util(["snapshot", "restore", f"{home}/whole.db", *flags])
    trio.run(write, home / "restored", "new", 30)
    assert not util(["migrate", f"--data-dir={home}/restored", f"--output={home}/restored.db"])
    shutil.copy(home / "whole.db", home / "restored/beginning.db")
    for name in ("whole", "restored"):  # without the preallocated space
        (home / name / "member/snap/db").unlink()  # a copy would make it an intact spare
        log = home / name / LOG
        log.write_bytes(log.read_bytes().rstrip(b"\0") + bytes(PAGE))
    return home


@pytest.fixture
def salvage(original: Path, tmp_path: Path, run):
    """Salvages a damaged copy of a member; returns the doubts, and whether the rows are right."""

    def damaged(name: str, damage) -> tuple[str, bool]:
        shutil.rmtree(tmp_path)
        data_dir = shutil.copytree(original / name, tmp_path / "data")
        damage(data_dir)
        before = {path: path.read_bytes() for path in data_dir.rglob("*") if path.is_file()}
        done = run("salvage", data_dir, "--output", tmp_path / "saved.db", "-w", "json")
        assert done.status == (IN_DOUBT if done.json["doubts"] else 0)
        assert before == {path: path.read_bytes() for path in data_dir.rglob("*") if path.is_file()}
        assert sorted(path.name for path in tmp_path.iterdir()) == ["data", "saved.db"]
        is_right = rows_of(tmp_path / "saved.db") == rows_of(original / f"{name}.db")
        assert is_right or done.json["doubts"]
        return "\n".join(done.json["doubts"]), is_right

    return damaged


def flip(data_dir: Path) -> None:
    replace_in(data_dir / DATABASE, b"amount=0042", b"amount=8042")


def quarantine(data_dir: Path) -> None:
    (data_dir / DATABASE).rename(data_dir / f"{DATABASE}.damaged")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "damage"),
    [
        ("whole", flip),
        ("whole", lambda home: shutil.rmtree(home / "member/snap")),
        ("whole", lambda home: overwrite(home / LOG, PAGE, bytes(512))),
        ("restored", quarantine),
        ("restored", lambda home: overwrite(home / DATABASE, 0, bytes(PAGE))),
        ("restored", lambda home: overwrite(home / DATABASE, PAGE, bytes(PAGE))),
        ("restored", lambda home: overwrite(home / DATABASE, 0, bytes(2 * PAGE))),
        ("restored", lambda home: replace_in(home / DATABASE, b"new/large", b"new/larg\0")),
    ],
)
def test_what_the_log_or_the_checksums_prove_is_saved_without_doubts(salvage, name, damage):
    assert salvage(name, damage) == ("", True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("damage", "words"),
    [
        (flip, 'one flipped bit would explain that, in key "old/42"'),
        (lambda home: replace_in(home / DATABASE, b"reader", b"readex"), "roles may be missing"),
        (lambda home: (home / DATABASE).unlink(), "no database is readable"),
        (lambda home: (home / DATABASE).write_bytes(b"junk" * 9000), "no database is readable"),
        (lambda home: shutil.rmtree(home / "member/wal"), "the last writes may be missing"),
        (lambda home: overwrite(home / LOG, 2048, bytes(1 << 16)), "last writes may be missing"),
    ],
)
def test_what_cannot_be_proved_is_named(salvage, damage, words):
    assert words in salvage("restored", damage)[0]


def stale_database(data_dir: Path) -> None:
    """Put back the database of the restore, so that all later writes are only in the log."""
    scratch = data_dir / "scratch"
    snapshot = data_dir / "beginning.db"
    assert not util(
        ["snapshot", "restore", str(snapshot), f"--data-dir={scratch}", "--bump-revision=0"]
    )
    (scratch / DATABASE).replace(data_dir / DATABASE)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["zeroed", "junk", "flipped", "cut", "head and end"])
def test_entries_around_the_damage_of_a_log_are_saved(salvage, kind: str, tmp_path: Path):
    def damage(data_dir: Path) -> None:
        stale_database(data_dir)
        log = data_dir / LOG
        at = log.read_bytes().index(b"amount=0020")
        if kind in ("cut", "head and end"):
            os.truncate(log, at)
        if kind == "head and end":
            overwrite(log, 0, b"junk" * 8)
        elif kind != "cut":
            new = {"zeroed": bytes(512), "junk": b"junk" * 128, "flipped": b"A"}[kind]
            overwrite(log, at, new)

    doubts, _ = salvage("restored", damage)
    saved = b"".join(rows_of(tmp_path / "saved.db")["key"].values())
    assert b"old/99" in saved
    assert b"new/19" in saved
    assert b"new/20" not in saved
    if kind in ("cut", "head and end"):
        assert "the last writes may be missing" in doubts
    else:
        assert b"new/29" in saved
        assert "are lost" in doubts


@pytest.mark.slow
def test_a_deletion_with_a_damaged_revision_does_not_hide_the_later_rows(salvage, tmp_path: Path):
    def damage(data_dir: Path) -> None:
        deletion = min(row for row in rows_of(data_dir / "beginning.db")["key"] if len(row) == 18)
        replace_in(data_dir / DATABASE, deletion, b"\1" + deletion[1:])

    assert "may be lost" in salvage("restored", damage)[0]
    assert b"old/99" in b"".join(rows_of(tmp_path / "saved.db")["key"].values())


@pytest.mark.slow
def test_a_member_with_peers_cannot_prove_that_it_has_the_last_writes(run, original, tmp_path):
    cluster = "--initial-cluster=default=http://localhost:2380,other=http://localhost:2381"
    data_dir = tmp_path / "data"
    run("snapshot", "restore", original / "whole.db", "--data-dir", data_dir, cluster)
    done = run("salvage", data_dir, "--output", tmp_path / "saved.db")
    assert done.status == IN_DOUBT
    assert "the cluster has 2 members" in done.out


@pytest.mark.slow
def test_the_term_is_shown_since_a_deposed_leader_may_have_the_longest_log(run, original, tmp_path):
    done = run("salvage", original / "whole", "--output", tmp_path / "saved.db")
    assert " of term 3, as " in done.out  # the member has run twice


@pytest.mark.slow
def test_an_entry_that_a_lost_record_may_have_replaced_is_in_doubt(run, tmp_path: Path):
    def entry(term: int, index: int, value: bytes) -> Entry:
        request = etcdserverpb.InternalRaftRequest(put={"key": b"k", "value": value})
        return Entry(EntryType.NORMAL, term, index, request.SerializeToString())

    (tmp_path / "member").mkdir()
    first = [entry(2, 1, b"first"), entry(2, 2, b"replaced")]
    wal, state = str(tmp_path / "member/wal"), HardState(2, 0, 1)
    with closing(LogWriter.create(RealDisk(), wal, b"ids", entries=first, state=state)) as log:
        for entries, state in (
            ([entry(3, 2, b"replacement")], HardState(3, 0, 1)),
            ([], HardState(3, 0, 2)),
            ([entry(3, 3, b"last")], HardState(3, 0, 3)),
        ):
            log.append(entries, state)
            log.write()
    replace_in(tmp_path / LOG, b"replacement", b"Replacement")
    assert "may have been replaced" in run("salvage", tmp_path, "--output", tmp_path / "db").out


@pytest.mark.slow
async def test_a_member_runs_on_what_was_saved(salvage, run, tmp_path: Path):
    salvage("restored", flip)
    new = tmp_path / "new"
    assert run("snapshot", "restore", tmp_path / "saved.db", "--data-dir", new).status == 0
    async with open_node(NodeSettings(data_dir=new)) as node, node.client() as client:
        assert len(await client.get_prefix("old/")) == 101
        assert len(await client.get_prefix("new/")) == 31
        done = run("salvage", new, "--output", tmp_path / "again.db")
        assert "stop the member first" in done.err


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("SALVAGE_SEEDS", "25"))))
def test_no_random_damage_goes_unreported_or_loses_the_other_pages(salvage, seed: int, tmp_path):
    rng = random.Random(seed)

    def damage(data_dir: Path) -> None:
        for name in rng.choice([[DATABASE], [DATABASE] * 2, [DATABASE, LOG]]):
            path, size = data_dir / name, rng.choice([1, 512, PAGE])
            offset = rng.randrange(path.stat().st_size) // size * size
            overwrite(path, offset, rng.choice([bytes, rng.randbytes])(size))

    salvage(rng.choice(["whole", "restored"]), damage)
    assert len(rows_of(tmp_path / "saved.db")["key"]) > 70
    assert not util(["snapshot", "restore", f"{tmp_path}/saved.db", f"--data-dir={tmp_path}/new"])
    assert not util(["hashkv", f"--data-dir={tmp_path}/new"])


@pytest.mark.slow
def test_an_existing_file_and_a_wrong_directory_are_refused(run, original: Path, tmp_path: Path):
    assert "exists" in run("salvage", original / "whole", "--output", original / "whole.db").err
    assert (
        "not a trioetcd data directory"
        in run("salvage", tmp_path, "--output", tmp_path / "saved.db").err
    )


@pytest.mark.slow
async def test_a_result_with_doubts_is_restored_as_advised(original, run, tmp_path):
    flip(damaged := shutil.copytree(original / "restored", tmp_path / "damaged"))
    saved, new = tmp_path / "saved.db", tmp_path / "new"
    done = run("salvage", damaged, "--output", saved)
    assert "could not be fully verified; restore it with `snapshot restore`" in done.err
    assert run("snapshot", "restore", saved, f"--data-dir={new}").status == 0
    async with open_node(NodeSettings(data_dir=new)) as node, node.client() as client:
        for prefix, count in (("old", 100), ("new", 30)):
            for number in range(count):
                is_intact = f"amount={number:04}" in await client.text(key := f"{prefix}/{number}")
                assert is_intact or f'"{key}"' in done.out
