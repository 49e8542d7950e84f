"""A file that the kernel syncs in the background, and one that it does not."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from trioetcd.actors.wal import disk, kernel_sync
from trioetcd.actors.wal.disk import RealDisk, RealFile
from trioetcd.actors.wal.kernel_sync import begin_sync, end_sync


@pytest.fixture
def file(tmp_path: Path) -> Iterator[RealFile]:
    file = RealDisk().create(f"{tmp_path}/file", 4096)
    yield file
    file.close()


@pytest.fixture
def own_syncs(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Files that are synced by this thread."""
    synced: list[int] = []
    monkeypatch.setattr(os, "fdatasync", synced.append)
    return synced


def test_the_kernel_syncs_what_was_begun(file: RealFile, own_syncs: list[int]):
    for _ in range(3):
        file.write(b"x")
        file.begin_datasync()
        file.datasync()
    assert own_syncs == []
    file.datasync()
    assert len(own_syncs) == 1


def test_a_writeback_is_no_sync(file: RealFile, own_syncs: list[int]):
    file.write(b"x")
    file.begin_writeback()
    file.datasync()
    assert len(own_syncs) == 1


def test_a_sync_can_be_waited_for_in_parts(file: RealFile, own_syncs: list[int]):
    assert file.is_synced_within(0)  # nothing has begun
    file.write(b"x")
    file.begin_datasync()
    while not file.is_synced_within(0.001):
        pass
    assert file.is_synced_within(0)
    file.datasync()
    assert own_syncs == []


def test_what_is_written_meanwhile_needs_another_sync(
    file: RealFile, own_syncs: list[int], monkeypatch: pytest.MonkeyPatch
):
    ended = []
    monkeypatch.setattr(disk, "end_sync", lambda begun: ended.append(end_sync(begun)))
    file.write(b"x")
    file.begin_datasync()
    file.write(b"y")
    assert len(ended) == 1
    file.datasync()
    assert len(own_syncs) == 1


def test_where_the_kernel_cannot_this_thread_syncs(
    file: RealFile, own_syncs: list[int], monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(kernel_sync, "_idle", [])
    monkeypatch.setattr(kernel_sync.platform, "machine", lambda: "pdp11")
    file.begin_datasync()
    file.datasync()
    assert len(own_syncs) == 1


def test_without_fsync_nothing_is_begun(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.delattr(disk, "begin_sync")
    file = RealDisk(fsync=False).create(f"{tmp_path}/file", 4096)
    file.begin_datasync()
    file.datasync()
    file.close()


def test_a_failure_comes_at_the_end_and_the_next_sync_is_good(tmp_path: Path):
    with (tmp_path / "file").open("wb") as file:
        begun = begin_sync(file.fileno())
        assert begun is not None
        wait = begun._wait

        def fail(*call: object) -> int:
            count: int = wait(*call)
            begun._event.result = -errno.EIO
            return count

        begun._wait = fail
        with pytest.raises(OSError, match="Input/output error"):
            end_sync(begun)
        again = begin_sync(file.fileno())
        assert again is not None
        end_sync(again)
