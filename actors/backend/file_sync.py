"""Makes a large file durable without blocking other syncs of the same disk."""

from __future__ import annotations

import mmap
import os

PART_BYTES = 8 << 20  # synced at a time; other syncs wait for one part, not for the whole file


def sync_file(file: int) -> None:
    """Like `os.fsync`, for a file that is open for reading and writing.  Blocks."""
    size = os.fstat(file).st_size
    for offset in range(0, size - PART_BYTES, PART_BYTES):
        try:
            part = mmap.mmap(file, PART_BYTES, offset=offset)
        except OSError:  # the file cannot be mapped; nothing was synced, so no error is lost
            break
        with part:
            part.flush()
    os.fsync(file)
