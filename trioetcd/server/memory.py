"""Tunes memory management for a member's process: Python's garbage collector, and malloc."""

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count

import trio

from trioetcd.wire.back_pressure.backlog import Backlogs
from trioetcd.wire.support.timing import LongSteps, long_steps

# For `gc.set_threshold`.  With thousands of busy connections, a full collection stops the event
# loop for up to a second, so it waits for a million new objects (100 MB).  Collections of the
# youngest objects take milliseconds, and are rare enough that most short connections see none.
# With -1 each of them includes the middle generation, which so stays empty: the objects of a new
# connection are examined once, while they are still in the CPU's cache.
COLLECTOR_THRESHOLDS = (10_000, -1, 100)


def spare_collector() -> None:
    """Exclude all present objects from garbage collection, and make full collections rare.

    For processes that only run a member; objects created during recovery live as long as it does.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(*COLLECTOR_THRESHOLDS)
    gc.callbacks.append(_note_collections(long_steps()))


@contextmanager
def without_collections() -> Iterator[None]:
    """Pause the garbage collector during a long step that creates no cyclic garbage.

    Python begins a full collection when the objects it has to examine have grown by a quarter.
    Key records are not tracked, yet every full collection traverses the index that holds them.
    """
    is_paused = gc.isenabled()
    if is_paused:
        gc.disable()
    try:
        yield
    finally:
        if is_paused:
            gc.enable()


def _note_collections(steps: LongSteps) -> Callable[[str, dict[str, int]], None]:
    """Count the time of collections as steps of the event loop; for `gc.callbacks`."""
    began = 0.0

    def note(phase: str, _: dict[str, int]) -> None:
        nonlocal began
        if phase == "start":
            began = steps.now()
        else:
            steps.ended("collector", began)

    return note


# Blocks up to this size come from the heap.  A commit of large values frees tens of megabytes.
HEAP_BLOCK_BYTES = 24 << 20


def keep_freed_memory() -> None:
    """Let the process keep up to twice HEAP_BLOCK_BYTES of free memory.

    By default glibc returns the end of its heap to the kernel as soon as 128 KiB are free there.
    Each copy of a 64 KiB value then causes sixteen page faults, which cost ten times as much as the
    copy.  glibc raises its thresholds to the largest block that was ever freed; the block below
    uses no memory, because nothing is written to it.
    Source: GNU C library, mallopt(3), M_TRIM_THRESHOLD.
    """
    bytes(HEAP_BLOCK_BYTES)


TRIM_SECONDS = 1.0  # for which the backlogs have to stay low, so that a steady load keeps its heap
ROUTINE_TRIMS = 10  # every so many times it is trimmed in any case: requests leave free memory, too


async def return_freed_memory(backlogs: Backlogs) -> None:
    """Return free memory to the kernel at intervals, and when unread responses become fewer.

    By itself glibc returns only the end of its heap, so one small block can keep gigabytes.
    """
    highest = 0
    for number in count(1):
        await trio.sleep(TRIM_SECONDS)
        recent, backlogs.peak = backlogs.peak, backlogs.held
        highest = max(highest, recent)
        if highest - recent > HEAP_BLOCK_BYTES or not number % ROUTINE_TRIMS:
            highest = recent
            _trim_heap()


def _trim_heap() -> None:
    """Source: GNU C library, malloc_trim(3); it cannot fail.  Other libraries have none."""
    with suppress(ImportError, OSError, AttributeError):
        import ctypes  # slow to import, and rarely needed

        ctypes.CDLL(None).malloc_trim(ctypes.c_size_t(0))
