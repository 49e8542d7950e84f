"""Tells whether a `with` statement is still running, even if its `__exit__` has never run.

In `with client.lock("a"): ...`, a signal handler can raise after the body, but before the first
line of `__exit__`.  Python then leaves the statement without any cleanup, and the client's thread
would renew the lock forever.  So the lock creates a `Statement` in `__enter__`, and that thread
asks it regularly.  The answer is one of these:

    running     The statement has begun, and has not been left.
    ended       The statement has been left, whether or not `__exit__` has run.
    untracked   There is no way to tell, so `has_ended` stays false.  That is the case if code such
                as `ExitStack` calls `__enter__` itself, to keep the block open.

The end shows in the lifetime of an object, which needs CPython's reference counting:

1. A `with` statement looks up `__exit__` just before it calls `__enter__`.  With `tracked_exit`,
   the lookup returns a new object, and leaves a weak reference to it in a thread-local variable.
2. `Statement(manager)`, in `__enter__`, takes the weak reference from there.
3. The interpreter holds the object until the statement ends, however it ends.  The weak reference
   is then dead.  A traceback that the program keeps does not refer to the object.

`ExitStack` looks up `__exit__` too, so step 1 checks which instruction the caller is running.
"""

import dis
import sys
import threading
import weakref
from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from types import FrameType
from typing import Any, cast

_latest = threading.local()  # its attribute `exit` carries the weak reference from step 1 to step 2


class _State(Enum):
    """What is known of a statement.  The only change is from RUNNING to ENDED."""

    UNTRACKED = auto()  # no `with` statement has entered the manager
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


def tracked_exit[F: Callable[..., Any]](method: F) -> F:
    """Decorate the `__exit__` of a context manager that uses `Statement`."""
    return cast("F", _TrackedExit(method))


class _TrackedExit:
    """A descriptor that stands for `__exit__`, and returns a new callable for each lookup."""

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
    """Whether the frame is at the instruction with which `with` looks up `__exit__`."""
    if frame is None:
        return False
    return dis.opname[frame.f_code.co_code[frame.f_lasti]] == "LOAD_SPECIAL"


def calling_frame() -> FrameType:
    """The nearest frame outside the caller's module, such as the program's call of `acquire`."""
    frame = sys._getframe(1)
    module = frame.f_globals
    while frame.f_globals is module and frame.f_back is not None:
        frame = frame.f_back
    return frame
