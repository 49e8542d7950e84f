"""Whatever replaces a file keeps its mode and, as root, its owner; secrets are never open."""

import datetime
import os
import stat
from pathlib import Path

import pytest

from trioetcd import open_node
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine
from trioetcd.actors.backend.lmdb_files import lock_of
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.log_output import RotatingFile
from trioetcd.cli.util.main import util
from trioetcd.server.audit import AuditFile
from trioetcd.server.config.log import Rotation
from trioetcd.wire.support.durable_files import copy_access, create_file, replace_file

OTHER = 12345  # a user and a group that are not ours
IS_ROOT = os.geteuid() == 0


def access(path: Path | str) -> tuple[int, int, int]:
    found = os.stat(path)
    return stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid


def give_away(*paths: Path, mode: int = 0o640) -> tuple[int, int, int]:
    """As an operator sets them: read by a group, and if we may, another user's."""
    for path in paths:
        if IS_ROOT:
            os.chown(path, OTHER, OTHER)
        path.chmod(mode)
    return access(paths[0])


@pytest.fixture(autouse=True)
def _usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def test_a_new_file_is_private_even_if_it_replaces_a_leftover(tmp_path):
    (tmp_path / "left").write_bytes(b"old")
    (tmp_path / "left").chmod(0o666)
    with open(create_file(tmp_path / "left"), "wb") as file:
        assert access(file.fileno())[0] == 0o600
    assert (tmp_path / "left").read_bytes() == b""


def test_without_a_file_to_replace_nothing_is_changed(tmp_path):
    os.close(create_file(tmp_path / "new"))
    replace_file(tmp_path / "new", tmp_path / "place")
    assert access(tmp_path / "place")[0] == 0o600


def test_a_group_that_cannot_be_kept_gives_no_other_one_access(tmp_path, monkeypatch):
    """As when a user who is not root replaces a file of a group that is not theirs."""

    def refuse(path: object, uid: int, gid: int) -> None:
        raise PermissionError

    for name in ("old", "new"):
        (tmp_path / name).touch()
    give_away(tmp_path / "old", mode=0o644)
    monkeypatch.setattr(os, "chown", refuse)
    copy_access(tmp_path / "old", tmp_path / "new")
    assert access(tmp_path / "new")[0] == (0o604 if IS_ROOT else 0o644)


def test_certificates_that_are_renewed_can_still_be_read(tmp_path, capsys):
    there = ("--dir", str(tmp_path))
    assert util(["certs", "init", *there]) == 0
    assert util(["certs", "node", "m1", "--hosts=127.0.0.1", *there]) == 0
    files = [tmp_path / "m1.pem", tmp_path / "m1-key.pem"]
    before = give_away(*files)
    old = files[0].read_bytes()
    assert util(["certs", "renew", "m1", *there]) == 0
    assert files[0].read_bytes() != old
    assert [access(path) for path in files] == [before, before]


def test_a_defragmented_database_can_still_be_read(tmp_path):
    engine = LMDBEngine(tmp_path)
    files = [tmp_path / FILE_NAME, lock_of(tmp_path / FILE_NAME)]
    before = give_away(*files)
    inode = files[0].stat().st_ino
    engine.defragment()
    engine.swap()
    engine.close()
    assert files[0].stat().st_ino != inode
    assert [access(path) for path in files] == [before, before]


@pytest.mark.slow
async def test_a_saved_snapshot_keeps_the_access_of_the_last_one(tmp_path):
    path = tmp_path / "snapshot"
    path.touch()
    before = give_away(path)
    async with open_node() as node, node.client() as client:
        await client.maintenance.save_snapshot(path)
    assert path.stat().st_size
    assert access(path) == before


def test_a_renamed_file_gets_the_access_of_the_one_it_replaces(tmp_path):
    disk, path = RealDisk(), tmp_path / "file"
    path.touch()
    before = give_away(path)
    disk.create(f"{path}.part", 0).close()
    disk.rename(f"{path}.part", str(path))
    assert access(path) == before


@pytest.mark.parametrize("is_compressed", [False, True])
def test_a_log_is_readable_by_the_same_users_after_rotation(tmp_path, is_compressed: bool):
    path = tmp_path / "etcd.log"
    path.touch()
    before = give_away(path)
    rotation = Rotation(max_bytes=10, compress=is_compressed)
    moment = datetime.datetime(2026, 1, 2, tzinfo=datetime.UTC)
    log = RotatingFile(path, rotation, lambda: moment, lambda tidy: tidy())
    log.write("12345678\n")
    log.write("12345678\n")
    log.close()
    files = sorted(tmp_path.iterdir())
    assert len(files) == 2
    assert files[0].name.endswith(".gz") == is_compressed
    assert [access(one) for one in files] == [before, before]


def test_an_audit_log_is_read_by_the_same_users_after_rotation(tmp_path, monkeypatch):
    monkeypatch.setattr("trioetcd.server.audit.FILE_BYTES", 0)  # every write fills it
    path = tmp_path / "audit.log"
    path.touch()
    before = give_away(path)
    file = AuditFile(RealDisk(), str(path), lambda: 7.0)
    file.write([])
    file.open()
    file.close()
    assert [access(one) for one in (path, tmp_path / "audit.log.7")] == [before, before]
