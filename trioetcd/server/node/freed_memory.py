"""Keeps freed memory in the process, so that large values need not fetch theirs anew.

The C library returns the end of its heap to the system as soon as 128 KiB are free there.  Then
each copy of a value of 64 KiB makes the system find and clear sixteen pages, which takes ten times
as long as the copy.
Source: GNU C library, mallopt(3), M_TRIM_THRESHOLD.
"""

from __future__ import annotations

# Blocks of up to so much come from the heap.  A commit of large values frees tens of megabytes.
HEAP_BLOCK_BYTES = 24 << 20


def keep_freed_memory() -> None:
    """Let the process keep up to twice HEAP_BLOCK_BYTES of free memory.

    glibc sets both limits by the largest block that was ever freed.  This one takes no memory,
    because nothing is written to it.
    """
    bytes(HEAP_BLOCK_BYTES)
