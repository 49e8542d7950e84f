"""The oracle itself: every version of Go's etcd starts, responds and survives kill -9."""

from functools import partial
from pathlib import Path

import pytest

from tests.interop.etcd_programs import VERSIONS, EtcdFailed, extra_releases, program
from tests.interop.processes import etcd_member, etcd_process


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_key_put_before_kill_is_there_after_a_new_start(version: str, tmp_path: Path):
    async with etcd_process(version, tmp_path / "data") as etcd:
        etcdctl = partial(etcd.etcdctl, version=version)
        assert etcdctl("put", "key", "value").stdout == "OK\n"
        etcd.restart()
        assert etcdctl("get", "key").stdout == "key\nvalue\n"
        assert f'"{version}.' in etcdctl("-w", "json", "endpoint", "status").stdout


@pytest.mark.parametrize("version", VERSIONS)
def test_a_member_that_cannot_start_says_why(version: str, tmp_path: Path):
    with pytest.raises(EtcdFailed, match="no-such-flag"):
        etcd_member(version, tmp_path / "data", ["--no-such-flag"]).start()


def test_extra_programs_are_known_by_the_release_that_they_report():
    etcd = program("3.5")
    assert extra_releases(f":{etcd}:") == {"3.5.1": Path(etcd)}
    with pytest.raises(EtcdFailed, match=r"two programs are etcd 3\.5"):
        extra_releases(f"{etcd}:{etcd}")
    with pytest.raises(EtcdFailed, match="is not an etcd program"):
        extra_releases(str(Path(etcd).parent))
