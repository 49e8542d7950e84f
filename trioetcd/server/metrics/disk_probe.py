"""Notices a disk that has stopped completing writes, even while the member has nothing to write.

The histograms of syncs cannot show such a disk, because they count a sync only when it returns.
A probe writes to a file without a name, so it changes nothing that `tar` or `rsync` could notice.
Only scrapes start probes, and nothing in the member waits for one or acts on its result.
"""

import errno
import math
import threading
import time

from trioetcd.actors.wal.disk import RealDisk

PAUSE_SECONDS = 1.0  # after a probe, so that frequent scrapes do not burden the disk
# Other errors, such as a full disk or a missing permission, show that the file system responds.
_DISK_ERRORS = (errno.EIO, errno.EROFS)


class DiskProbe:
    """Probes one directory, on at most one thread, which does not keep the process from exiting."""

    def __init__(self, disk: RealDisk, directory: str) -> None:
        self._disk = disk
        self._directory = directory
        self._thread: threading.Thread | None = None
        self._ended_at = -math.inf
        self._stalled_since = math.inf  # the start of the first probe after the last success

    def stalled_seconds(self) -> float:
        """Start a probe if one is due, and return for how long none has succeeded.  Never waits."""
        is_running = self._thread is not None and self._thread.is_alive()
        if not is_running and time.monotonic() >= self._ended_at + PAUSE_SECONDS:
            self._thread = threading.Thread(target=self._probe, name="disk probe", daemon=True)
            self._stalled_since = min(self._stalled_since, time.monotonic())
            try:
                self._thread.start()
            except RuntimeError:  # the process may have no more threads
                self._stalled_since = math.inf
        return max(time.monotonic() - self._stalled_since, 0.0)

    def _probe(self) -> None:
        if self._write():
            self._stalled_since = math.inf
        self._ended_at = time.monotonic()

    def _write(self) -> bool:
        # The other steps also reach a disk that is full, or has no unnamed files, such as NFS.
        for step in (self._disk.write_unnamed_file, self._disk.sync_directory, self._disk.space):
            try:
                step(self._directory)
            except OSError as error:
                if error.errno in _DISK_ERRORS:
                    return False
        return True
