"""Shows on a terminal how much of a large file has been read."""

import sys

from trioetcd.actors.wal.disk import Disk, RealDisk, RealReader
from trioetcd.cli.util.step_progress import StepProgress

MIN_BYTES = 16 << 20  # smaller files are read within about a second


def with_read_progress(disk: Disk) -> Disk:
    """The disk, with progress for files that are read once."""
    return _ShownDisk() if isinstance(disk, RealDisk) and sys.stderr.isatty() else disk


class _ShownDisk(RealDisk):
    def open(self, path: str) -> RealReader:
        return _ShownReader(path)


class _ShownReader(RealReader):
    def __init__(self, path: str) -> None:
        super().__init__(path)
        self._path = path
        self._progress = StepProgress()
        self._done = 0
        self._percent = 0

    def read(self, offset: int, count: int) -> bytes:
        data = super().read(offset, count)
        self._done += len(data)
        if self.size >= MIN_BYTES and self._percent < (now := 100 * self._done // self.size):
            self._percent = now
            self._progress.show(f"reading {self._path}", self._done, self.size)
        return data

    def close(self) -> None:
        self._progress.close()
        super().close()
