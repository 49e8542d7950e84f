"""Advice on moving or renaming a member's files."""

import shutil

import lmdb
import pytest

from tests.system.advice.operator import ctl, data_of, operating
from trioetcd import NodeSettings, open_node
from trioetcd.actors.backend import checksums
from trioetcd.actors.backend.lmdb_environment import LIB_VERSION


async def test_spare_databases_are_renamed_on_all_members(tmp_path):
    """The first two members accept writes while the third is still being corrected."""
    async with operating(tmp_path, 3, "--auto-repair=false", "--snapshot-count=5") as operator:
        await operator.serve(*operator.members)
        await operator.stop(*operator.members)
        for member in operator.members:
            database = data_of(member) / "member/snap/db.lmdb"
            database.unlink()
            database.write_bytes(b"junk" * 9000)
            said = await operator.refusal_of(member)
            assert "rename it to db.lmdb while the member is stopped, but first move away" in said
            operator.move_away(database)
            database.with_name("db").rename(database)
            operator.start(member)


@pytest.mark.parametrize("size", [1, 3])
async def test_a_database_with_an_unreadable_row_is_moved_away(tmp_path, size):
    async with operating(tmp_path, size, "--snapshot-count=5") as operator:
        member = operator.members[0]
        await operator.serve(*operator.members)
        await ctl(member, "put", "balance", "1000")
        await operator.stop(member)
        path = data_of(member) / "member/snap/db.lmdb"
        with lmdb.open(str(path), subdir=False, max_dbs=1, lib_version=LIB_VERSION) as environment:
            tree = environment.open_db(checksums.TREE.encode())
            with environment.begin(write=True) as transaction:
                transaction.drop(tree)
        path.write_bytes(path.read_bytes().replace(b"\x07balance", b"\x7fbalance"))
        said = await operator.refusal_of(member)
        assert "a row is unreadable; move the file away together with its link db" in said
        operator.move_away(path, path.with_name("db"))
        await operator.serve(member)
        assert await ctl(member, "get", "balance") == "balance\n1000\n"


async def test_a_copy_of_a_database_is_moved_away_from_an_initial_member(tmp_path):
    async with open_node(NodeSettings(data_dir=tmp_path / "old")) as node, node.client() as client:
        await client.put("key", "value")
    async with operating(tmp_path, 3) as operator:
        member, *others = operator.members
        (snap := data_of(member) / "member/snap").mkdir(parents=True)
        copy = shutil.copy(tmp_path / "old/member/snap/db", snap)
        assert "move the file away to start without data" in await operator.refusal_of(member)
        await operator.serve(*others)
        operator.move_away(copy)
        await operator.serve(member)


async def test_a_directory_below_a_literal_tilde_is_moved_home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    async with operating(tmp_path, 1, "--data-dir=~/x") as operator:
        [member] = operator.members
        old, new = member.home / "~/x", tmp_path / "home/x"
        for directory in (old, new):
            directory.mkdir(parents=True)
        await operator.serve(member)
        assert "stop the member and move it there, but first rename any directory" in member.log
        operator.move_away(new)
        await operator.stop(member)
        shutil.move(old, new)
        await operator.serve(member)
