"""The oracle itself: every version of Go's etcd starts, responds and survives kill -9."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from tests.interop.etcd_process import (
    VERSIONS,
    EtcdFailed,
    EtcdProcess,
    etcd_process,
    extra_releases,
    program,
)


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_key_put_before_kill_is_there_after_a_new_start(version: str, tmp_path: Path):
    async with etcd_process(version, tmp_path / "data") as etcd:
        assert await etcd.etcdctl("put", "key", "value") == "OK\n"
        await etcd.kill()
        await etcd.start()
        assert await etcd.etcdctl("get", "key") == "key\nvalue\n"
        assert f'"{version}.' in str(await etcd.etcdctl("-w", "json", "endpoint", "status"))


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_member_that_cannot_start_says_why(version: str, tmp_path: Path):
    async with trio.open_nursery() as nursery:
        etcd = EtcdProcess(nursery, version, tmp_path / "data", ["--no-such-flag"])
        with pytest.raises(EtcdFailed, match="no-such-flag"):
            await etcd.start()


def test_extra_programs_are_known_by_the_release_that_they_report():
    etcd = program("3.5")
    assert extra_releases(f":{etcd}:") == {"3.5.1": Path(etcd)}
    with pytest.raises(EtcdFailed, match=r"two programs are etcd 3\.5"):
        extra_releases(f"{etcd}:{etcd}")
    with pytest.raises(EtcdFailed, match="is not an etcd program"):
        extra_releases(str(Path(etcd).parent))
