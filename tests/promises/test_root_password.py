"""A cluster that began with a root password has nothing that 0.5.0 could not read."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.interop.processes import running

pytestmark = pytest.mark.realtime

PASSWORD = "s3cret"
ROOT = f"--user=root:{PASSWORD}"


@pytest.mark.sweep_only
def test_0_5_opens_the_data_and_joins_the_cluster(sources, tmp_path: Path):
    earlier = f"trioetcd:{sources['a2ae131c']}"
    with running("trioetcd", tmp_path / "a", environment={"ETCD_ROOT_PASSWORD": PASSWORD}) as first:
        first.etcdctl(ROOT, "put", "a", "kept")
        assert PASSWORD not in "".join(first.log)
        join = [f"--join=http://{first.address}", "--join-user=root", f"--join-password={PASSWORD}"]
        with running(earlier, tmp_path / "b", join, name="b") as second:
            first.kind = earlier
            first.restart()
            for member in (first, second):
                assert "kept" in member.etcdctl(ROOT, "get", "a").stdout
                assert "user name is empty" in member.etcdctl("get", "a", check=False).stderr
    files = [path for path in first.data_dir.rglob("*") if path.is_file()]
    assert not any(PASSWORD.encode() in path.read_bytes() for path in files)
