"""The only module that looks inside asyncio's tasks, to learn what has become of a cancellation.

asyncio has no public way to tell a task that runs a `finally` clause from a task that has dropped
its cancellation: `Task.cancelling()` is 1 for both.  Nothing here runs before a block is lost.
Source: CPython Lib/asyncio/tasks.py, taskgroups.py, Objects/genobject.c (gen_traverse).
"""

import asyncio
import gc
import os
from collections.abc import Callable, Iterator
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

_AWAITED: dict[type, str] = {
    CoroutineType: "cr_await",
    AsyncGeneratorType: "ag_await",
    GeneratorType: "gi_yieldfrom",
}
_ASYNCIO = os.path.dirname(asyncio.__file__)


def exceptions_in(task: asyncio.Task[Any]) -> Iterator[BaseException]:
    """What a suspended task is handling, and the cancellations that it keeps to raise later."""
    for coroutine in _coroutines_of(task):
        variables, handled = _references_of(coroutine)
        yield from (one for one in variables if isinstance(one, asyncio.CancelledError))
        yield from (one for one in handled if isinstance(one, BaseException))


def subtasks_of(task: asyncio.Task[Any]) -> Iterator[asyncio.Task[Any]]:
    """The tasks to which `await`, `gather`, `wait_for` and `TaskGroup` pass a cancellation on."""
    found = [_waiter_of(task), *_asyncios_variables(task)]
    for one in found:  # which grows
        if isinstance(one, asyncio.Task):
            yield one
        elif isinstance(one, asyncio.TaskGroup):
            found += getattr(one, "_tasks", ())
        elif isinstance(one, asyncio.Future):
            found += getattr(one, "_children", ())


def awaits_cancellation(task: asyncio.Task[Any]) -> bool:
    """Whether the task is about to get a cancellation, or waits for something that has got it."""
    waiter = _waiter_of(task)
    if pending_messages(task) or getattr(waiter, "_cancel_requested", False):
        return True
    if hasattr(waiter, "cancelling") and not waiter.done():  # a task, or a call of the client
        return bool(waiter.cancelling())
    return waiter is not None and bool(waiter.cancelled() or getattr(waiter, "_exception", None))


def pending_messages(task: asyncio.Task[Any]) -> list[object]:
    """The message of an undelivered cancellation, which a further `cancel` would overwrite."""
    return [getattr(task, "_cancel_message", None)] if getattr(task, "_must_cancel", False) else []


class CancelRecorder:
    """Records the messages of a task's cancellations, since asyncio merges those that overlap."""

    def __init__(self, task: Any) -> None:
        self.messages: list[object] = []
        self._task = task
        self._cancel: Callable[[object], bool] = task.cancel
        self.is_nested = isinstance(self._cancel, CancelRecorder)  # another one is recording
        self._is_stopped = False
        self._failed_group: object = None
        self._task.cancel = self

    def __call__(self, msg: object = None) -> bool:
        if not self._is_stopped and not self._is_from_inner_group() and msg not in self.messages:
            self.messages.append(msg)
        return self._cancel(msg)

    def _is_from_inner_group(self) -> bool:
        """A TaskGroup that fails cancels its own task, and takes that back when it exits."""
        for one in _asyncios_variables(self._task):
            is_new_group = isinstance(one, asyncio.TaskGroup) and one is not self._failed_group
            if is_new_group and getattr(one, "_parent_cancel_requested", False):
                self._failed_group = one
                return True
        return False

    def stop(self) -> None:
        """Restore the task's method.  The recorders of nested blocks may stop in any order."""
        self._is_stopped = True
        while isinstance(last := self._task.cancel, CancelRecorder) and last._is_stopped:
            del self._task.cancel
            if self._task.cancel != last._cancel:
                self._task.cancel = last._cancel


def _waiter_of(task: asyncio.Task[Any]) -> Any:
    return getattr(task, "_fut_waiter", None)


def _asyncios_variables(task: asyncio.Task[Any]) -> Iterator[object]:
    """The variables of the functions of asyncio in which the task waits."""
    for coroutine in _coroutines_of(task):
        if type(coroutine) is CoroutineType and coroutine.cr_code.co_filename.startswith(_ASYNCIO):
            yield from _references_of(coroutine)[0]


def _references_of(coroutine: object) -> tuple[list[object], list[object]]:
    """A coroutine's variables, and a list that contains the exception it handles, if any."""
    found = gc.get_referents(coroutine)
    return found, found[-1:]  # CPython lists the handled exception last


def _coroutines_of(task: asyncio.Task[Any]) -> Iterator[object]:
    """The task's coroutine, the coroutine that it awaits, and so on."""
    awaited: object = task.get_coro()
    while awaited is not None:
        if type(awaited) in _AWAITED:
            yield awaited
            awaited = getattr(awaited, _AWAITED[type(awaited)])
        else:  # a wrapper, such as the result of `anext`, or the iterator of a future
            awaited = next(
                (one for one in gc.get_referents(awaited) if type(one) in _AWAITED), None
            )
