"""Makes a large file durable, or frees its space, without holding up other syncs of the same disk.

An fdatasync waits for all that the disk was given before, so an fsync of a gigabyte would delay the
log by a second or more.  Linux can write a part of a file and wait for that part alone.
Many disks are told which blocks a deletion has freed, and other syncs wait for that, too.
Source: sync_file_range(2).
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import cache

PART_BYTES = 8 << 20  # written at a time; other syncs wait for one part, not for the whole file
FREED_BYTES = 32 << 20  # freed at a time; 1 GB at once makes other syncs wait for a quarter second
_WAIT_BEFORE, _WRITE, _WAIT_AFTER = 1, 2, 4


def sync_file(file: int) -> None:
    """Like `os.fsync`.  Blocks."""
    write_part = _find_sync_file_range()
    if write_part is not None:
        for at in range(0, os.fstat(file).st_size, PART_BYTES):
            write_part(file, at, PART_BYTES, _WAIT_BEFORE | _WRITE | _WAIT_AFTER)
    os.fsync(file)  # reports any error, and covers what is not data


def close_file(file: int) -> None:
    """Close a writable file.  If it has no name any more, its space is freed in parts.  Blocks."""
    status = os.fstat(file)
    with suppress(OSError):  # then the rest is freed at once
        if not status.st_nlink:
            for size in range(status.st_size - FREED_BYTES, 0, -FREED_BYTES):
                os.ftruncate(file, size)
                os.fsync(file)
    os.close(file)


def begin_sync(file: int) -> None:
    """Have the system write what is new in a file, without waiting for the disk."""
    write_part = _find_sync_file_range()
    if write_part is not None:
        write_part(file, 0, 0, _WRITE)  # 0 bytes: to the end


@cache
def _find_sync_file_range() -> Callable[[int, int, int, int], int] | None:
    """Return the C library's function if it has one; releases the interpreter lock."""
    import ctypes  # only here: it is slow to load

    try:
        function = ctypes.CDLL(None).sync_file_range
    except (AttributeError, OSError):  # another system than Linux
        return None
    function.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]
    found: Callable[[int, int, int, int], int] = function
    return found
