"""Spares a member's process the pauses of Python's garbage collector."""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from trioetcd.wire.support.timing import LongSteps, long_steps

# For `gc.set_threshold`.  With thousands of busy connections, a full collection stops the event
# loop for up to a second, so it waits for a million new objects (100 MB).  Collections of the
# youngest objects take milliseconds.
COLLECTOR_THRESHOLDS = (2000, 5, 100)


def spare_collector() -> None:
    """Exclude all present objects from garbage collection, and make full collections rare.

    For processes that only run a member; objects made during recovery live as long as it does.
    PyPy's collector works in short steps by itself.  They are not counted: with functions in
    `gc.hooks`, PyPy 7.3.19 ends after some minutes with an AssertionError of its compiler.
    """
    if hasattr(gc, "hooks"):
        return
    gc.collect()
    gc.freeze()
    gc.set_threshold(*COLLECTOR_THRESHOLDS)
    gc.callbacks.append(_note_collections(long_steps()))


@contextmanager
def without_collections() -> Iterator[None]:
    """Do a long step that drops no cycles of objects, without garbage collection.

    Python begins a full collection when the objects it has to examine have grown by a quarter.
    Records of keys do not count as such, but it goes through their index again each time.
    PyPy's collector frees all memory, not only cycles, so it goes on.
    """
    is_paused = gc.isenabled() and not hasattr(gc, "hooks")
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
