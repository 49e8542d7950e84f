"""Waits for conditions that no event announces.

`until` is for Trio, on a real or a simulated clock. `wait_until` and `retry` block their thread.
"""

import inspect
import time
from collections.abc import Callable
from typing import Any, TypeVar

import trio

T = TypeVar("T")

TIMEOUT_SECONDS = 60.0
INTERVAL_SECONDS = 0.05

# What a failure shows: a text, or a function that is called after the timeout.
Description = str | Callable[[], object]


class NotInTime(AssertionError):
    """A condition did not hold within its timeout."""


async def until(
    condition: Callable[[], object],
    seconds: float = TIMEOUT_SECONDS,
    what: Description = "the condition",
    *,
    interval: float = INTERVAL_SECONDS,
) -> Any:
    """Return the first true result of `condition`, which may be async, or raise NotInTime."""
    with trio.move_on_after(seconds):
        while True:
            result = condition()
            if inspect.iscoroutine(result):
                result = await result
            if result:
                return result
            await trio.sleep(interval)
    raise _not_in_time(seconds, what)


def wait_until(
    condition: Callable[[], T],
    seconds: float = TIMEOUT_SECONDS,
    what: Description = "the condition",
    *,
    interval: float = INTERVAL_SECONDS,
) -> T:
    """Return the first true result of `condition`, or raise NotInTime."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() >= deadline:
            raise _not_in_time(seconds, what)
        time.sleep(interval)
    return result


def retry(
    function: Callable[[], T],
    errors: type[Exception] | tuple[type[Exception], ...],
    seconds: float = TIMEOUT_SECONDS,
    *,
    interval: float = INTERVAL_SECONDS,
) -> T:
    """Call `function` until it raises none of `errors`. After the timeout, its error propagates."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return function()
        except errors:
            if time.monotonic() >= deadline:
                raise
        time.sleep(interval)


def _not_in_time(seconds: float, what: Description) -> NotInTime:
    return NotInTime(f"not within {seconds:g} s: {what if isinstance(what, str) else what()}")
