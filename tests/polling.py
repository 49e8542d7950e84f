"""Waits for conditions that no event announces.

`until` is for Trio, on a real or a simulated clock. `wait_until` and `retry` block their thread.

All raise NotInTime, which earns a real-time test a second run (see `retries.py`). So a condition
returns False only for "not yet". If it sees something that must never happen, it raises.
"""

import inspect
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import trio

from tests.sim.checks.violations import Violation

TIMEOUT_SECONDS = 60.0
INTERVAL_SECONDS = 0.05

# What a failure shows: a text, or a function that is called after the timeout.
type Description = str | Callable[[], object]


class NotInTime(AssertionError):
    """A condition did not hold within its timeout."""


def is_violation(error: BaseException) -> bool:
    """Whether `error` is or contains a failed check, other than one of the elapsed time."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_violation, error.exceptions))
    return isinstance(error, AssertionError | Violation) and not isinstance(error, NotInTime)


def assert_in_time(is_in_time: bool, what: object) -> None:
    """Like `assert`, for an upper limit on the elapsed time, which a busy machine can exceed."""
    __tracebackhide__ = True
    if not is_in_time:
        raise NotInTime(what)


@contextmanager
def late_means(violation: type[Violation]) -> Iterator[None]:
    """For a wait whose timeout cannot be told from a loss, and so must not earn a second run."""
    try:
        yield
    except NotInTime as error:
        raise violation(str(error)) from error


async def until(
    condition: Callable[[], object],
    seconds: float = TIMEOUT_SECONDS,
    what: Description = "the condition",
    *,
    interval: float = INTERVAL_SECONDS,
) -> Any:
    """Return the first true result of `condition`, which may be async, or raise NotInTime."""
    with trio.move_on_after(seconds), _keeping_violations():
        while True:
            result = condition()
            if inspect.iscoroutine(result):
                result = await result
            if result:
                return result
            await trio.sleep(interval)
    raise _not_in_time(seconds, what)


@contextmanager
def _keeping_violations() -> Iterator[None]:
    """If a deadline interrupts the cleanup after a failed check, raise that failure."""
    try:
        yield
    except trio.Cancelled as cancelled:
        error = cancelled.__context__
        while error is not None:
            if is_violation(error):
                raise error from None
            error = error.__context__
        raise


def wait_until[T](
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


def retry[T](
    function: Callable[[], T],
    errors: type[Exception] | tuple[type[Exception], ...],
    seconds: float = TIMEOUT_SECONDS,
    *,
    interval: float = INTERVAL_SECONDS,
) -> T:
    """Call `function` until it raises none of `errors`, or raise NotInTime.

    A failed check propagates at once, even if it is among `errors`.
    """
    deadline = time.monotonic() + seconds
    while True:
        try:
            return function()
        except errors as error:
            if is_violation(error):
                raise
            if time.monotonic() >= deadline:
                raise _not_in_time(seconds, repr(error)) from error
        time.sleep(interval)


def _not_in_time(seconds: float, what: Description) -> NotInTime:
    return NotInTime(f"not within {seconds:g} s: {what if isinstance(what, str) else what()}")
