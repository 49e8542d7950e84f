"""Lets the plain function of a Trio or asyncio client's job wait on its thread.

Such a function cannot await anything.  If `wait_lost` gave it a coroutine, which counts as true, a
loop such as `while not leader.wait_lost(1)` would end at once, without any work and without an
error.  So on that thread the method blocks, as it does with the blocking client.
"""

import inspect
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial, wraps
from typing import Any, cast

import trio

# Not a context variable, which would follow the function's calls into the event loop.
_thread = threading.local()


@contextmanager
def as_job_thread(argument: object) -> Iterator[None]:
    """Enclose a plain function that gets this argument, on a thread of `trio.to_thread`."""
    _thread.argument = argument
    try:
        yield
    finally:
        del _thread.argument


def is_job_thread_of(argument: object) -> bool:
    """The function's other objects may belong to an event loop that it runs itself."""
    return getattr(_thread, "argument", None) is argument


def wait_on_job_thread(wait_lost: Callable[[], Awaitable[bool]]) -> bool:
    try:
        return trio.from_thread.run(wait_lost)
    except trio.Cancelled:  # the function's call is cancelled, so it has to return
        return True


def blocks_on_job_thread[F: Callable[..., Awaitable[bool]]](wait_lost: F) -> F:
    """Decorate `wait_lost`, which stays an async method for all other threads."""

    @inspect.markcoroutinefunction
    @wraps(wait_lost)
    def wait(self: object, *arguments: Any, **named: Any) -> Awaitable[bool] | bool:
        call = partial(wait_lost, self, *arguments, **named)
        return wait_on_job_thread(call) if is_job_thread_of(self) else call()

    return cast("F", wait)
