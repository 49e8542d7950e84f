"""What a disk takes for a small write while it is given a large file: the least for any server.

    python scripts/bench/disk.py DIRECTORY

A thread appends 4 KiB to a preallocated file and syncs it, 100 times a second, while 1 GB is
written to another file and synced, as `etcdctl snapshot save` does.  Prints milliseconds.
"""

import os
import statistics
import sys
import tempfile
import threading
import time
from pathlib import Path

ROUNDS = 5
LARGE_BYTES = 1_000_000_000
PIECE_BYTES = 1 << 20
LOG_BYTES, RECORD_BYTES = 64 << 20, 4096
PAUSE = 0.01  # seconds between two small writes
REST = 1.0  # seconds between two rounds


class SmallWrites(threading.Thread):
    """Writes until it is stopped."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self._path = path
        self._stopped = threading.Event()
        self.took: list[float] = []

    def run(self) -> None:
        record = os.urandom(RECORD_BYTES)
        with open(self._path, "wb", buffering=0) as log:
            log.write(bytes(LOG_BYTES))
            os.fsync(log.fileno())
            log.seek(0)
            while not self._stopped.wait(PAUSE):
                began = time.perf_counter()
                log.write(record)
                os.fdatasync(log.fileno())
                self.took.append(1000 * (time.perf_counter() - began))

    def stop(self) -> None:
        self._stopped.set()
        self.join()


def write_large_file(path: Path) -> None:
    piece = os.urandom(PIECE_BYTES)
    with open(path, "wb", buffering=0) as large:
        for _ in range(LARGE_BYTES // PIECE_BYTES):
            large.write(piece)
        os.fsync(large.fileno())


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit("usage: python scripts/bench/disk.py DIRECTORY")
    longest = []
    for _ in range(ROUNDS):
        with tempfile.TemporaryDirectory(dir=sys.argv[1]) as folder:
            writes = SmallWrites(Path(folder) / "log")
            writes.start()
            time.sleep(REST)
            write_large_file(Path(folder) / "large")
            writes.stop()
        longest.append(max(writes.took))
        print(f"median {statistics.median(writes.took):.1f}, longest {longest[-1]:.0f}", flush=True)
        os.sync()
    print(f"longest, median of {ROUNDS} rounds: {statistics.median(longest):.0f}")


if __name__ == "__main__":
    main()
