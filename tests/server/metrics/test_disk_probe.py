"""The probe reports a disk that hangs or fails, and nothing else."""

import errno
import threading

import pytest

from tests.polling import wait_until
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.server.metrics import disk_probe
from trioetcd.server.metrics.disk_probe import DiskProbe

pytestmark = pytest.mark.realtime


class SickDisk(RealDisk):
    def __init__(self, error: int = 0) -> None:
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


@pytest.mark.parametrize("error", [errno.EIO, errno.EROFS])
def test_a_failing_disk_counts_from_its_first_failure(error, tmp_path, monkeypatch):
    probe = DiskProbe(disk := SickDisk(error), str(tmp_path))
    monkeypatch.setattr(disk_probe, "PAUSE_SECONDS", 0.05)
    wait_until(lambda: probe.stalled_seconds() > 0.3 and disk.syncs > 2)
    monkeypatch.undo()
    disk.error = errno.ENOSPC  # a full disk has its own metrics
    wait_until(lambda: probe.stalled_seconds() == 0)
