"""A copy of a member's db.lmdb works like a copy of etcd's database file."""

import shutil

import pytest
import trio

from tests.cli.util.conftest import live
from trioetcd import NodeSettings, open_node


@pytest.fixture
def member(tmp_path):
    """The copy, and the member's revision and hash."""
    revision, hashed = trio.run(live, tmp_path / "member")
    return shutil.copy(tmp_path / "member/member/snap/db.lmdb", tmp_path / "copy"), revision, hashed


@pytest.mark.slow
def test_the_copy_is_restored_with_keys_leases_and_users(member, run, tmp_path):
    copy, revision, hashed = member
    before = copy.read_bytes()
    flags = "--skip-hash-check", "--bump-revision=0"
    done = run("snapshot", "restore", copy, *flags, "--data-dir", tmp_path / "new")
    assert done.status == 0, done.err
    assert copy.read_bytes() == before
    assert {path.name for path in tmp_path.iterdir()} == {"copy", "member", "new"}

    async def check() -> None:
        settings = NodeSettings(data_dir=tmp_path / "new")
        async with open_node(settings) as node, node.client() as client:
            assert (await client.maintenance.status()).revision == revision
            assert await client.maintenance.hash_keys() == hashed
            lease = (await client.get("leased")).lease_id
            assert (await client.time_to_live(lease)).remaining > 0
            assert list(await client.auth.users()) == ["someone"]

    trio.run(check)


@pytest.mark.slow
def test_the_copy_needs_skip_hash_check(member, run, tmp_path):
    done = run("snapshot", "restore", member[0], "--data-dir", tmp_path / "new")
    assert done.err.endswith("Error: snapshot missing hash but --skip-hash-check=false\n")
    assert not (tmp_path / "new").exists()


@pytest.mark.slow
def test_status_and_hashkv_read_the_copy_and_etcds_path(member, run, tmp_path):
    copy, revision, _ = member
    for path in (copy, tmp_path / "member/member/snap/db"):
        assert run("snapshot", "status", path, "-w", "json").json["revision"] == revision
        assert run("hashkv", path).out == run("hashkv", "--data-dir", tmp_path / "member").out


@pytest.mark.slow
def test_a_truncated_copy_is_named(member, run, tmp_path):
    copy = member[0]
    copy.write_bytes(copy.read_bytes()[:10_000])
    done = run("snapshot", "restore", copy, "--skip-hash-check", "--data-dir", tmp_path / "new")
    assert (done.status, done.err.startswith(f"Error: {copy} ")) == (1, True)
    assert not (tmp_path / "new").exists()
