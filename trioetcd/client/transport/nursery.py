"""Runs a client's background tasks, so that a failure in one of them never ends the client.

A client is often a global of a long-running program, and its tasks run the program's own code,
such as a `password` function.  Each task serves one lease, job or endpoint, and reports its end
there.  None needs a restart, because the next call starts the tasks that it needs.
"""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import trio

from trioetcd.client.errors import log
from trioetcd.client.transport.tracing import is_background
from trioetcd.wire.support.tasks import split

_is_supervised = ContextVar("is_supervised", default=False)


class IsolatingNursery:
    """A nursery whose tasks fail alone."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery

    def start_soon[*Ts](
        self, function: Callable[[*Ts], Awaitable[object]], *arguments: *Ts
    ) -> None:
        """Raises RuntimeError if the client is closed."""

        async def run() -> None:
            is_background.set(True)
            with logging_failures():
                await function(*arguments)

        self._nursery.start_soon(run, name=function)


@contextmanager
def calling_program(what: str) -> Iterator[None]:
    """Around a plain function of the program.  Its `sys.exit` must not end a background task."""
    try:
        yield
    except BaseException as error:
        if isinstance(error, Exception | KeyboardInterrupt) or not _is_supervised.get():
            raise
        raise RuntimeError(f"{what} raised {error!r}") from error


@contextmanager
def logging_failures() -> Iterator[None]:
    """Log the block's exceptions instead of raising them.  Cancellations and exits pass."""
    outer = _is_supervised.get()
    _is_supervised.set(True)
    try:
        yield
    except (Exception, BaseExceptionGroup) as error:
        failures, rest = split(error, Exception)
        if failures is None:
            raise
        log.exception("a background task has failed, but the client continues")
        if rest is not None:
            raise rest from None
    finally:
        _is_supervised.set(outer)
