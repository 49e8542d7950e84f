"""`migrate` takes data for complete only on evidence."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import trio

from tests.cli.util.conftest import live
from tests.interop.processes import running

NEVER_COMMITTED = ["--backend-batch-interval=1h", "--backend-batch-limit=1000000"]
KINDS = ["trioetcd", "etcd-3.5.1"]


@pytest.fixture
def data(tmp_path) -> Path:
    trio.run(live, tmp_path / "data")
    return tmp_path / "data"


@pytest.mark.realtime
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("has_wal_dir", [False, True])
def test_an_acknowledged_write_that_is_only_in_the_log_is_not_dropped(
    kind, has_wal_dir, run, tmp_path
):
    """The log has not even recorded that the write is committed."""
    wal = [f"--wal-dir={tmp_path}/wal"] * has_wal_dir
    with running(kind, tmp_path, [*NEVER_COMMITTED, *wal]) as server:
        server.etcdctl("defrag")  # commits the database
        server.etcdctl("put", "acknowledged", "1")
        server.kill()
        words = "migrate", "--data-dir", server.data_dir, "--output", tmp_path / "new"
        if has_wal_dir:
            assert "pass the same flag" in run(*words).err
        assert "start the member once more" in run(*words, *wal).err
        assert not (tmp_path / "new").exists()
        server.start()
        server.etcdctl("get", "acknowledged")
        server.stop()
        assert run(*words, *wal).status == 0
    database = tmp_path / ("new" if kind == "trioetcd" else "new/member/snap/db.lmdb")
    assert b"acknowledged" in database.read_bytes()


@pytest.mark.slow
def test_a_conversion_is_not_adopted_only_because_the_member_is_missing(data, run):
    shutil.copytree(data / "member", data / "member.moving")  # which later writes will outdate
    (data / "member").rename(data / "member.etcd.bak")
    done = run("migrate", "--in-place", data)
    assert (done.status, "the member has no data to convert" in done.err) == (1, True)
    assert not (data / "member").exists()

    (data / "member.etcd.bak").rename(data / "member")
    done = run("migrate", "--in-place", data, "--back")
    assert done.status == 0
    assert f"deleted {data}/member.moving/snap/db.lmdb, which" in done.err

    (data / "member").rename(data / "member.moving")
    shutil.rmtree(data / "member.trioetcd")
    assert "the member has no data to convert" in run("migrate", "--in-place", data).err
    (data / "member.moving").rename(data.parent / "away")
    trio.run(live, data)  # no leftover keeps a member from starting
