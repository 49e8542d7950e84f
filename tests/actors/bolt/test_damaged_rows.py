"""A row that is damaged while a snapshot is written fails the snapshot, and leaves no file."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio

from tests.actors.bolt.files import Bytes
from tests.cli.ctl.terminal import URL, Terminal
from tests.polling import until
from tests.seams import open_node
from trioetcd import NodeSettings
from trioetcd.actors.backend.buckets import ALL, AUTH_USERS, KEY, LEASE, name_key
from trioetcd.actors.backend.checksums import checksum_of, verified
from trioetcd.actors.backend.engine import Row
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.bolt.snapshot_file import check_digest, file_pieces, status_of
from trioetcd.actors.bolt.writer import BoltWriter
from trioetcd.cli.util.main import util
from trioetcd.errors import EtcdError
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.pb import authpb
from trioetcd.wire.support.invariant import InvariantBroken

RIGHT, WRONG = b"amount=1000", b"amount=9000"
MISMATCH = "is damaged: checksum mismatch in bucket key"


# -- The writer


class Rows:
    """A Snapshot of one bucket, whose rows can change after their checksum was computed."""

    def __init__(self, bucket: str, stored: list[Row]) -> None:
        self.stored = dict.fromkeys(ALL, ()) | {bucket: stored}
        self._sums = {name: checksum_of(rows) for name, rows in self.stored.items()}

    def rows(self, bucket: str) -> Iterator[Row]:
        return verified(bucket, self.stored[bucket], self._sums[bucket])


DAMAGES: dict[str, Callable[[Row], list[Row]]] = {
    "value": lambda row: [(row[0], WRONG)],
    "key": lambda row: [(row[0] + b"x", row[1])],
    "longer": lambda row: [(row[0], bytes(10_000))],
    "lost": lambda row: [],
    "repeated": lambda row: [row] * 500,
}


@pytest.fixture
def between_passes(monkeypatch) -> Callable[[Callable[[], object]], None]:
    """Sets a function to call when a writer has read all rows once, and found them intact."""
    pages = BoltWriter.pages

    def call(function: Callable[[], object]) -> None:
        def second_pass(writer: BoltWriter) -> Iterator[bytes]:
            function()
            return pages(writer)

        monkeypatch.setattr(BoltWriter, "pages", second_pass)

    return call


@pytest.mark.parametrize("damage", DAMAGES)
@pytest.mark.parametrize("is_last", [False, True])
@pytest.mark.parametrize("count", [1, 60, 1000], ids=["inline", "one leaf", "many leaves"])
@pytest.mark.parametrize("bucket", [KEY, LEASE])
def test_damage_after_the_layout_is_raised(between_passes, bucket, count, is_last, damage):
    rows = [(b"%08d" % number, RIGHT) for number in range(count)]
    snapshot, at = Rows(bucket, rows), count - 1 if is_last else 0
    check_digest(Bytes(b"".join(file_pieces(snapshot))))

    def spoil() -> None:
        rows[at : at + 1] = DAMAGES[damage](rows[at])

    between_passes(spoil)
    with pytest.raises(DatabaseDamaged, match=f"checksum mismatch in bucket {bucket}"):
        list(file_pieces(snapshot))


def test_a_damaged_user_with_a_long_name_is_reported_as_damage():
    """The name is parsed from the row, which must wait until the bucket's checksum is compared."""
    name = b"n" * 1000
    rows = [(name_key(name), authpb.User(name=name).SerializeToString())]
    snapshot = Rows(AUTH_USERS, rows)
    rows[0] = rows[0][0], b"\xff"
    with pytest.raises(DatabaseDamaged):
        list(file_pieces(snapshot))


def test_rows_that_the_layout_has_not_seen_are_not_dropped_silently():
    rows = [(b"%08d" % number, RIGHT) for number in range(100)]
    writer = BoltWriter(lambda: [(b"bucket", rows)])
    list(writer.layout())
    rows.append((b"later", RIGHT))
    with pytest.raises(InvariantBroken):
        list(writer.pages())


# -- What users see


def flip(data_dir: Path) -> None:
    """Change the balance in the member's file, and so in the memory that maps it."""
    path = data_dir / "member/snap/db.lmdb"
    with path.open("r+b") as file:
        assert os.pwrite(file.fileno(), WRONG, path.read_bytes().rindex(RIGHT)) == len(WRONG)


async def fill(node, megabytes: int = 0) -> None:
    async with node.client() as client:
        await client.put("padding", bytes(10_000))  # a bucket that has pages of its own
        for number in range(megabytes):
            await client.put(f"large/{number}", bytes(1 << 20))
        await client.put("balance", RIGHT)
    await node.parts.backend.flush()


@pytest.mark.slow
async def test_a_download_fails_if_a_row_is_damaged_meanwhile(tmp_path):
    data, file, flipped_at = tmp_path / "data", tmp_path / "snapshot", []

    def flip_once(received: int, total: int) -> None:
        if not flipped_at:
            flipped_at.append(received)
            flip(data)

    async with open_node(NodeSettings(data_dir=data)) as node, node.client() as client:
        await fill(node, megabytes=8)
        await client.maintenance.save_snapshot(file)
        intact = file.read_bytes()
        assert (status_of(Bytes(intact)).keys, node.parts.repair.repairs) == (10, 0)

        with pytest.raises(EtcdError, match=MISMATCH):
            await client.maintenance.save_snapshot(file, progress=flip_once)
        assert sorted(os.listdir(tmp_path)) == ["data", "snapshot"]
        assert file.read_bytes() == intact, "the earlier snapshot stays"

        await until(lambda: node.parts.repair.repairs, interval=0.01)
        assert (await client.get("balance")).value == RIGHT
        await client.maintenance.save_snapshot(file)
        assert (RIGHT in file.read_bytes(), WRONG in file.read_bytes()) == (True, False)


@pytest.mark.slow
async def test_snapshot_save_names_the_damage_and_leaves_no_file(between_passes, tmp_path):
    terminal, data = Terminal(network := MemoryNetwork()), tmp_path / "data"
    async with (
        open_node(NodeSettings(data_dir=data)) as node,
        serve_clients(node, URL, network=network),
    ):
        await fill(node)
        done = await terminal.run("snapshot", "save", f"{tmp_path}/intact")
        assert (done.status, done.err) == (0, "")
        between_passes(lambda: flip(data))
        done = await terminal.run("snapshot", "save", f"{tmp_path}/damaged")
    assert (done.status, MISMATCH in done.err) == (5, True), done.err
    assert sorted(os.listdir(tmp_path)) == ["data", "intact"]


@pytest.mark.slow
async def test_the_backup_archives_only_the_repaired_row(between_passes, tmp_path):
    data, archive, passes = tmp_path / "data", tmp_path / "archive", []

    def flip_once() -> None:
        if not passes:
            flip(data)
        passes.append(True)

    async with open_node(NodeSettings(data_dir=data)) as node:
        await fill(node)
    between_passes(flip_once)
    async with open_node(NodeSettings(data_dir=data, backup_to=archive)):
        await until(lambda: list(archive.glob("*/*.db")), interval=0.05)
    for snapshot in archive.glob("*/*.db"):
        assert (RIGHT in snapshot.read_bytes(), WRONG in snapshot.read_bytes()) == (True, False)


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["--data-dir=data --output=out", "--in-place=data --back"])
def test_migrate_names_the_damage_and_converts_nothing(
    between_passes, flags, tmp_path, monkeypatch, capsys
):
    async def write() -> None:
        async with open_node(NodeSettings(data_dir=tmp_path / "data")) as node:
            await fill(node)

    trio.run(write)
    monkeypatch.chdir(tmp_path)
    between_passes(lambda: flip(tmp_path / "data"))
    assert util(["migrate", *flags.split()]) == 1
    assert capsys.readouterr().err == f"Error: data/member/snap/db.lmdb {MISMATCH}\n"
    assert os.listdir(tmp_path) == ["data"]
    assert not list(tmp_path.glob("data/member.*/**/db"))
