"""Tells whether a `with` statement is still running, even if its `__exit__` has never run.

A signal handler can raise before the first line of `__exit__`, so no code in there can be relied
on.  But a statement looks `__exit__` up just before it calls `__enter__`, and holds the result
until it ends, however it ends.  `tracked_exit` makes that result a new object each time, and a weak
reference to it shows the end.  A traceback that the program keeps does not refer to the object.

This needs reference counting, so on PyPy a statement never seems to end.  The same is true of code
that calls `__enter__` itself, such as `ExitStack`, which may mean to keep the block open.  It can
look `__exit__` up just as a statement does, so only the running instruction tells the two apart.
"""

from __future__ import annotations

import dis
import sys
import threading
import weakref
from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from types import FrameType
from typing import Any, TypeVar, cast

WITH_INSTRUCTIONS = ("BEFORE_WITH", "LOAD_SPECIAL")  # before Python 3.14, and since then
F = TypeVar("F", bound=Callable[..., Any])
_latest = threading.local()  # its `exit` refers to what the thread's latest statement looked up


class _State(Enum):
    """What is known of a statement.  The only change is from RUNNING to ENDED."""

    UNTRACKED = auto()  # no `with` statement has entered the manager, or this is PyPy
    RUNNING = auto()  # the statement still holds the `__exit__` that it has looked up
    ENDED = auto()  # that object has been freed


class Statement:
    """The statement that is entering `manager`.  Create it in `__enter__`; any thread may ask.

    Without a manager, it stands for a call outside of any statement, and stays untracked.
    """

    def __init__(self, manager: object = None) -> None:
        self._exit = _take_latest_exit(manager)

    @property
    def has_ended(self) -> bool:
        return self._state is _State.ENDED

    @property
    def _state(self) -> _State:
        if self._exit is None:
            return _State.UNTRACKED
        return _State.ENDED if self._exit() is None else _State.RUNNING


def _take_latest_exit(manager: object) -> weakref.ref[Any] | None:
    """The `__exit__` that this thread's latest statement has looked up, if it is the manager's."""
    reference: weakref.ref[Any] | None = vars(_latest).pop("exit", None)
    method = None if reference is None else reference()
    return reference if method is not None and method.__self__ is manager else None


def tracked_exit(method: F) -> F:
    """Decorate the `__exit__` of a context manager that uses `Statement`."""
    return cast("F", _TrackedExit(method)) if sys.implementation.name == "cpython" else method


class _TrackedExit:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, manager: object, kind: type | None = None) -> Callable[..., Any]:
        if manager is None:
            return self._method
        bound = partial(self._method, manager)  # a bound method would be freed as the call begins
        vars(bound).update(__self__=manager, __name__="__exit__")
        if _is_beginning_a_statement(sys._getframe().f_back):
            _latest.exit = weakref.ref(bound)
        return bound


def _is_beginning_a_statement(frame: FrameType | None) -> bool:
    if frame is None:
        return False
    return dis.opname[frame.f_code.co_code[frame.f_lasti]] in WITH_INSTRUCTIONS


def calling_frame() -> FrameType:
    """The frame of the function that has called into the caller's module."""
    frame = sys._getframe(1)
    module = frame.f_globals
    while frame.f_globals is module and frame.f_back is not None:
        frame = frame.f_back
    return frame
