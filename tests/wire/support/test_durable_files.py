"""Syncs of files; `tests/test_disk_errors.py` tests what happens when they fail."""

import errno
import sys
import threading
import time
from unittest.mock import Mock

import pytest

from trioetcd.wire.support import durable_files
from trioetcd.wire.support.portability import os_files


@pytest.mark.parametrize("size", [1, 2 * durable_files.SYNC_PART_BYTES])
def test_a_sync_in_parts_ends_with_a_sync_of_the_whole_file(size: int, tmp_path, monkeypatch):
    synced: list[int] = []
    monkeypatch.setattr(os_files, "sync_file", synced.append)
    with (tmp_path / "file").open("w+b") as file:
        file.truncate(size)
        durable_files.sync_large_file(file.fileno())
        assert synced == [file.fileno()]


@pytest.fixture
def large_file(tmp_path):
    with (tmp_path / "file").open("w+b") as file:
        file.write(bytes(3 * durable_files.SYNC_PART_BYTES))
        file.flush()
        yield file.fileno()


@pytest.mark.skipif(sys.platform != "linux", reason="needs sync_file_range")
def test_other_threads_run_while_a_part_is_written(large_file):
    assert os_files.can_write_back(large_file)
    may_run, has_run, interval = threading.Event(), threading.Event(), sys.getswitchinterval()
    thread = threading.Thread(target=lambda: may_run.wait() and has_run.set())
    sys.setswitchinterval(600)  # from here on, only a call that releases the GIL lets it run
    try:
        thread.start()
        may_run.set()
        deadline = time.monotonic() + 20
        while not has_run.is_set() and time.monotonic() < deadline:
            os_files.write_back(large_file, 0, durable_files.SYNC_PART_BYTES)
        assert has_run.is_set()
    finally:
        sys.setswitchinterval(interval)
        thread.join()


@pytest.mark.skipif(sys.platform != "linux", reason="needs sync_file_range")
def test_an_error_of_the_kernel_is_raised(large_file):
    with pytest.raises(OSError, match="Invalid argument"):
        os_files.write_back(large_file, -1, 1)


@pytest.mark.parametrize("code", [errno.EIO, errno.EINVAL, errno.EOPNOTSUPP])
def test_no_error_of_a_part_is_taken_for_a_missing_feature(code, large_file, monkeypatch):
    """Linux reports a write error only once, and a file system may choose any code for it."""
    monkeypatch.setattr(os_files, "can_write_back", lambda _: True)
    monkeypatch.setattr(os_files, "write_back", Mock(side_effect=OSError(code, "injected")))
    with pytest.raises(OSError, match="injected"):
        durable_files.sync_large_file(large_file)


@pytest.mark.parametrize("lack", [PermissionError, ImportError, AttributeError])
def test_without_the_call_for_parts_the_file_is_synced_at_once(lack, large_file, monkeypatch):
    monkeypatch.setattr(os_files, "_sync_file_range", Mock(side_effect=lack))
    monkeypatch.setattr(os_files, "sync_file", sync_file := Mock())
    durable_files.sync_large_file(large_file)
    sync_file.assert_called_once_with(large_file)
