"""Watches that call a function on a thread of their own, which only the blocking client has."""

import time
from collections.abc import Callable, Iterator
from math import inf
from typing import TYPE_CHECKING, Self, TypedDict, cast
from weakref import WeakSet

from trioetcd.blocking.threads import start_thread
from trioetcd.client.background.caller import OrdinaryErrors
from trioetcd.client.background.lasting import AFTER_REFUSAL
from trioetcd.client.errors import log
from trioetcd.client.recipes.causes import log_failure
from trioetcd.client.values import Data
from trioetcd.client.watch import Batch
from trioetcd.process import forks
from trioetcd.wire.errors import AuthFailed, EtcdError, NoPasswordUser
from trioetcd.wire.support.fork_guard import delaying_forks
from trioetcd.wire.support.portability.os_processes import steady_seconds

if TYPE_CHECKING:
    from trioetcd.blocking.interface import Watch
    from trioetcd.blocking.proxy import Proxy
    from trioetcd.client.bridge.thread import Portal

REPORT_SECONDS = 60.0  # before a failed login is logged again
STAYS_IN_PARENT = (
    "a watch with a callback stays with the parent process: call `watch_callback` after the fork"
)


class WatchOptions(TypedDict, total=False):
    """The keyword arguments of `Client.watch`."""

    prefix: Data | None
    end: Data
    start_revision: int
    previous: bool
    progress: bool
    relist: bool
    puts: bool
    deletes: bool


class CallbackWatch:
    """The result of `client.watch_callback(callback, key, …)`: a watch on a thread of its own.

    `watch_callback` accepts the same arguments as `Client.watch`, and returns once the server has
    confirmed the watch.  The thread then calls `callback(batch)` for each `Batch`, in order, until
    you call `close` or leave the watch's `with` block.  The callback may use the client.

    If the callback raises an exception, the exception is passed to `on_error`, and the watch
    continues.  An error of the watch itself, such as `WatchCompacted` or `PermissionDenied`, is
    also passed to `on_error`, but closes the watch.  Without `on_error`, both kinds are logged to
    the logger `trioetcd.client`.

    If a later login is refused, or the `password` function raises an exception, the watch logs
    that instead of calling `on_error`, keeps trying, and continues where it has stopped.

    In a forked child the watch is closed, because the callbacks would otherwise run in both
    processes.  The child reports this as a RuntimeError, in the same way as other errors.
    """

    def __init__(
        self,
        watch: "Watch",
        callback: Callable[[Batch], object],
        on_error: Callable[[Exception], object] | None,
    ) -> None:
        self.error: Exception | None = None  # The error that closed the watch, if any.
        self._watch = watch
        self._callback = callback
        self._on_error = on_error
        _running.add(self)
        start_thread("trioetcd-watch", self._run)

    def close(self) -> None:
        """Stop the watch, from any thread.  This does not wait for a running callback."""
        _running.discard(self)
        self._watch.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self) -> None:
        try:
            for batch in self._batches():
                try:
                    with OrdinaryErrors(of="the callback"):
                        self._callback(batch)
                except Exception as error:
                    self._report(error, "a watch's callback failed")
        except RuntimeError as error:  # the program has closed the client
            if self in _running:
                self.error = error
        except Exception as error:
            self.error = error
            self._report(error, "a watch with a callback failed, and is closed")
        finally:
            self.close()

    def _batches(self) -> Iterator[Batch]:
        """The watch's batches, through failed logins."""
        failures, reported_at = 0, -inf
        while True:
            try:
                for batch in self._watch:
                    failures = 0
                    yield batch
                return
            except Exception as error:
                if not self._is_failed_login(error):
                    raise
                if steady_seconds() >= reported_at + REPORT_SECONDS:
                    reported_at = steady_seconds()
                    with delaying_forks():
                        log.error("a watch with a callback is stale, and keeps trying: %r", error)
            endpoints = cast("Proxy", self._watch)._target._endpoints
            time.sleep(AFTER_REFUSAL._pause(failures, endpoints.rng))
            failures += 1

    def _is_failed_login(self, error: Exception) -> bool:
        """The `password` function may raise anything, including a closed client's RuntimeError."""
        if isinstance(error, EtcdError):
            return isinstance(error, AuthFailed | NoPasswordUser)
        loop = cast("Proxy", self._watch)._portal.loop
        return not loop.is_ending and not loop.has_ended

    def _stay_in_parent(self) -> None:
        """Report on a thread: `on_error` may use the client, which `os.fork` must not wait for."""
        self.error = RuntimeError(STAYS_IN_PARENT)
        report = self.error, "a watch with a callback is closed in this process"
        start_thread("trioetcd-watch", self._report, *report)

    def _report(self, error: Exception, message: str) -> None:
        try:
            if self._on_error is None:
                raise error
            with OrdinaryErrors(of="`on_error`"):
                self._on_error(error)
        except Exception:
            log_failure(log, message)


_running = WeakSet[CallbackWatch]()


def callback_watches(portal: Portal) -> set[CallbackWatch]:
    """The open callback watches of one client and its namespaces."""
    return {one for one in tuple(_running) if cast("Proxy", one._watch)._portal is portal}


def _after_fork() -> None:
    for watch in tuple(_running):
        watch._stay_in_parent()
    _running.clear()


forks.after_fork(_after_fork)
