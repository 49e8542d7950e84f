"""The probe reports a disk that hangs or fails, and nothing else."""

import errno
import os
import threading
from unittest.mock import Mock

import pytest

from tests.polling import wait_until
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.server.metrics import disk_probe
from trioetcd.server.metrics.disk_probe import DiskProbe
from trioetcd.wire.support.portability import os_files

pytestmark = pytest.mark.realtime


class SickDisk(RealDisk):
    def __init__(self, error: int = 0) -> None:
        super().__init__()
        self.error, self.syncs, self.responds = error, 0, threading.Event()

    def sync_directory(self, path: str) -> None:
        self.syncs += 1
        if self.error:
            raise OSError(self.error, "injected")
        self.responds.wait(60)


def test_a_hung_disk_occupies_one_thread_and_gets_no_file(tmp_path, monkeypatch):
    probe = DiskProbe(disk := SickDisk(), str(tmp_path))
    monkeypatch.setattr(disk_probe, "PAUSE_SECONDS", 600.0)
    wait_until(lambda: probe.stalled_seconds() > 0.2)
    disk.responds.set()
    wait_until(lambda: probe.stalled_seconds() == 0)
    assert (disk.syncs, list(tmp_path.iterdir())) == (1, [])


def probe_once(directory) -> bool:
    return DiskProbe(RealDisk(), str(directory))._write()


@pytest.mark.parametrize("has_unnamed_files", [True, False])
def test_a_probe_changes_no_times(has_unnamed_files, tmp_path, monkeypatch):
    if not has_unnamed_files:
        monkeypatch.delattr(os, "O_TMPFILE", raising=False)
    os.utime(tmp_path, (1, 1))
    before = tmp_path.stat()
    assert probe_once(tmp_path)
    after = tmp_path.stat()
    assert (after.st_mtime, after.st_ctime_ns) == (1, before.st_ctime_ns)


@pytest.mark.skipif(not hasattr(os, "O_TMPFILE"), reason="needs Linux")
@pytest.mark.parametrize("call", ["write_at", "sync_data"])
def test_a_probe_writes_data_because_a_clean_directory_needs_no_disk(call, tmp_path, monkeypatch):
    monkeypatch.setattr(os_files, call, Mock(side_effect=OSError(errno.EIO, "injected")))
    assert not probe_once(tmp_path)


@pytest.mark.parametrize("error", [errno.EIO, errno.EROFS])
def test_a_failing_disk_counts_from_its_first_failure(error, tmp_path, monkeypatch):
    probe = DiskProbe(disk := SickDisk(error), str(tmp_path))
    monkeypatch.setattr(disk_probe, "PAUSE_SECONDS", 0.05)
    wait_until(lambda: probe.stalled_seconds() > 0.3 and disk.syncs > 2)
    monkeypatch.undo()
    disk.error = errno.ENOSPC  # a full disk has its own metrics
    wait_until(lambda: probe.stalled_seconds() == 0)
