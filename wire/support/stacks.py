"""Shows what the threads of the process are doing."""

from __future__ import annotations

import dis
import gc
import sys
from types import FrameType

from trioetcd.wire.support.portability import os_processes

_ENTERING = {"BEFORE_WITH", "SETUP_WITH"}  # call `__enter__` themselves, before Python 3.14
_BEGINS_OR_ENDS_CALL = ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SPECIAL", "CALL")

_pauses: set[object] = set()  # of the garbage collector


def of_threads() -> dict[int, list[FrameType]]:
    """The stack of each native thread."""
    # Python 3.11 may collect garbage while it makes the frame objects, and can then deadlock.
    pause = object()
    try:
        if sys.version_info < (3, 12) and gc.isenabled():
            _pauses.add(pause)
            gc.disable()
        return {thread: stack_of(frame) for thread, frame in sys._current_frames().items()}
    finally:
        if pause in _pauses:
            gc.enable()
            _pauses.discard(pause)


def _after_fork() -> None:
    if _pauses:  # of a thread that only the parent has
        gc.enable()
        _pauses.clear()


os_processes.after_fork(_after_fork)


def stack_of(frame: FrameType | None) -> list[FrameType]:
    """The frame, followed by those of its callers."""
    frames = []
    while frame is not None:
        frames.append(frame)
        frame = frame.f_back
    return frames


def acquires_lock(frame: FrameType, offset: int) -> bool:
    """Whether a thread whose innermost frame is at this instruction is acquiring a lock.

    Locks are written in C and have no frame, so this goes by the caller's `with` or `acquire`.
    The wait for an event or for another thread's import does not count, although it uses a lock.
    """
    module, function = frame.f_globals.get("__name__"), frame.f_code.co_name
    if module == "importlib._bootstrap" or (module, function) == ("threading", "wait"):
        return False
    so_far = [one for one in dis.get_instructions(frame.f_code) if one.offset <= offset]
    if so_far and so_far.pop().opname in _ENTERING:
        return True
    for one in reversed(so_far):
        if one.opname.startswith(_BEGINS_OR_ENDS_CALL):
            return not {"acquire", "__enter__"}.isdisjoint(one.argrepr.split())
    return False
