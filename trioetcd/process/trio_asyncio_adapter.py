"""Imports trio-asyncio, and adapts it to Python 3.14 and 3.15.

trio-asyncio 0.16 is written for Python 3.13.  No other module uses its private names, and
pyproject.toml admits only tested minor releases.  Importing it replaces functions of asyncio for
the whole process, so this module is loaded on first use.
Source: trio_asyncio/_loop.py, _base.py; CPython Modules/_asynciomodule.c (enter_task).
"""

import asyncio
import platform
import types
import warnings
from _asyncio import _get_running_loop, _set_running_loop  # trio-asyncio replaces asyncio's getter
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager
from contextvars import Context
from functools import wraps
from typing import Any

import trio

_events: Any = asyncio.events


@contextmanager
def _removed_base_classes() -> Iterator[None]:
    """Lend asyncio two classes that Python 3.14 has removed, and that trio-asyncio inherits from.

    They are taken back, because other libraries test for them.
    """
    _events.BaseDefaultEventLoopPolicy = _events._BaseDefaultEventLoopPolicy
    vars(asyncio)["AbstractChildWatcher"] = object  # asyncio uses no child watcher
    try:
        yield
    finally:
        del vars(asyncio)["AbstractChildWatcher"], _events.BaseDefaultEventLoopPolicy


try:
    # The warnings are about event loop policies, and a program could do nothing about them.
    with _removed_base_classes(), warnings.catch_warnings(action="ignore"):
        import trio_asyncio as trio_asyncio

        _DefaultPolicy: Callable[[], object] = getattr(asyncio, "DefaultEventLoopPolicy")  # noqa: B009
except Exception as error:  # Python 3.16 is to remove those policies
    raise ImportError(
        "running asyncio code inside Trio needs trio-asyncio, which cannot be imported on "
        f"Python {platform.python_version()} ({type(error).__name__}: {error}); "
        "trioetcd.aio.open_node works without it",
        name="trio_asyncio",
    ) from error


def _as_running_loop(method: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., Any]:
    """Adapt a method of the loop that runs callbacks: a task steps only in its thread's loop.

    Ctrl-C goes to Trio's main task.  Raised in a callback, it would end the loop, and the program
    would wait forever for asyncio's tasks to end.
    """

    @wraps(method)
    @trio.lowlevel.enable_ki_protection
    async def run(loop: asyncio.AbstractEventLoop, *arguments: Any, **named: Any) -> None:
        await _step_in(loop, method(loop, *arguments, **named))

    return run


@types.coroutine
def _step_in(
    loop: asyncio.AbstractEventLoop, steps: Coroutine[Any, Any, None]
) -> Generator[Any, Any]:
    """Make `loop` the running loop for each step.  In between, other tasks and loops run."""
    reply = None
    while True:
        outer = _get_running_loop()
        _set_running_loop(loop)
        try:
            request = steps.send(reply)
        except StopIteration:
            return
        finally:
            _set_running_loop(outer)
        reply = yield request  # Trio sends errors too, and throws nothing


def _with_context(add_callback: Callable[..., Any]) -> Callable[..., Any]:
    """Adapt `_add_reader` or `_add_writer`, to which the transports of 3.15 pass their context."""

    @wraps(add_callback)
    def add(*arguments: Any, context: Context | None = None) -> Any:
        handle = add_callback(*arguments)
        if handle is not None and context is not None:
            handle._context = context
        return handle

    return add


class _PolicyOutsideTrio:
    """Holds the program's event loop policy, to which trio-asyncio delegates outside of Trio.

    trio-asyncio's own holder begins empty in each thread.  `asyncio.run` would then get a loop that
    runs Trio in a greenlet, in place of asyncio's loop or the one that the program has chosen.
    """

    def __init__(self, policy: object) -> None:
        self.policy = policy

    @property
    def policy(self) -> object:
        return self._policy

    @policy.setter
    def policy(self, policy: object) -> None:
        self._policy = policy or _DefaultPolicy()  # None restores the default


_Loop = trio_asyncio.BaseTrioEventLoop
_Loop._main_loop_one = _as_running_loop(_Loop._main_loop_one)
_Loop._io_task = _as_running_loop(_Loop._io_task)
_Loop._add_reader = _with_context(_Loop._add_reader)
_Loop._add_writer = _with_context(_Loop._add_writer)
trio_asyncio._loop._faked_policy = _PolicyOutsideTrio(trio_asyncio._loop._original_policy)
