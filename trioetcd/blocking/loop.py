"""Trio on a thread of its own, for code that blocks."""

from __future__ import annotations

import atexit
import os
import threading
import weakref
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import copy_context
from typing import Any, Generic, TypeVar

import trio

from trioetcd.blocking import limits
from trioetcd.blocking.calls import Call, is_exiting
from trioetcd.client.interrupts import Undisturbed
from trioetcd.wire.support.tasks import is_in_trio

STOP_SECONDS = 20.0
ENDED = "the client is closed"
FORKED = "this belongs to the parent process: in a child process, ask the client for a new one"
T = TypeVar("T")


class Loop(Generic[T]):
    """A thread that runs Trio, with an async context manager open in it until `stop`."""

    def __init__(self, manager: AbstractAsyncContextManager[T], *, ended: str = ENDED) -> None:
        self.value: T  # what the manager returned
        self.token: trio.lowlevel.TrioToken
        self.nursery: trio.Nursery  # runs the calls and blocks of other threads
        self.open = set[Callable[[], object]]()  # ends open blocks; called in Trio by `stop`
        self.is_foreign = False  # this is a forked child, and the thread is its parent's
        self.ended = ended  # the message for calls after the end
        self._manager = manager
        self._is_ready = threading.Event()
        self._scope = trio.CancelScope()
        self._failure: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name="trioetcd", daemon=True)

    @property
    def has_ended(self) -> bool:
        """Whether calls are refused."""
        return self.is_foreign or not self._thread.is_alive()

    def start(self) -> None:
        """Raises what the manager raises."""
        with Undisturbed():
            _running.add(self)
            self._thread.start()
            self._is_ready.wait()
        if self._failure is not None:
            raise self._failure

    def cancel(self) -> None:
        """Ask the thread to stop, without waiting for it."""
        if not self.is_foreign:
            with suppress(trio.RunFinishedError):
                self.token.run_sync_soon(self._end)

    def stop(self) -> None:
        """Raises the error that has ended Trio, if there was one."""
        if self.is_foreign:
            return
        self.cancel()
        self._thread.join(STOP_SECONDS)
        if self._thread.is_alive():
            raise TimeoutError(f"the client has not ended after {STOP_SECONDS:g} s")
        if self._failure is not None:
            raise self._failure

    # -- On its thread

    def _run(self) -> None:
        try:
            trio.run(self._hold)
        except BaseException as error:
            self._failure = error
        finally:
            _running.discard(self)
            self._is_ready.set()

    async def _hold(self) -> None:
        self.token = trio.lowlevel.current_trio_token()
        with self._scope:
            async with self._manager as self.value, trio.open_nursery() as self.nursery:
                self._is_ready.set()
                await trio.sleep_forever()

    def _end(self) -> None:
        for end in tuple(self.open):
            end()
        self._scope.cancel()


class Portal:
    """Calls functions in a loop from any thread.

    Each proxy holds its loop's portal.  When the last one is garbage, the loop stops.
    """

    def __init__(self, loop: Loop[Any]) -> None:
        self.loop = loop
        weakref.finalize(self, loop.cancel).atexit = False

    def run(self, function: Callable[[], Awaitable[T]], *, is_limited: bool = True) -> T:
        """Run an async function in the loop, and wait for it.

        Raises what the function raises, and the error of the thread's limits.

        Raises:
            RuntimeError: the loop has ended, it is another process's, or the caller is Trio's code.
        """
        if self.loop.is_foreign:
            raise RuntimeError(FORKED)
        if is_in_trio():
            raise RuntimeError("this client blocks; for Trio there is trioetcd.open_client")
        around = limits.entered() if is_limited else ()
        call = Call(self.loop.token, function, limits.remaining(around))
        limits.begin(call, around)
        try:
            limits.check(around)
            with Undisturbed() as undisturbed:
                begin = copy_context().run
                self.loop.token.run_sync_soon(begin, call.begin, self.loop.nursery)
                how = call.wait(undisturbed)
            if how is None:
                limits.check(around)
                raise TimeoutError("the call has taken too long")
            result: T = how.unwrap()
            return result
        except trio.RunFinishedError:
            if is_exiting.is_set() and threading.current_thread().daemon:
                threading.Event().wait()  # the interpreter ends it here, without a traceback
            raise RuntimeError(self.loop.ended) from None
        finally:
            limits.end(call, around)


_running = set[Loop[Any]]()


@atexit.register
def _stop_all() -> None:
    """Give back the leases of clients that the program has not closed."""
    is_exiting.set()
    for loop in tuple(_running):
        with suppress(Exception):
            loop.stop()


def _after_fork() -> None:
    for loop in _running:
        loop.is_foreign = True
    _running.clear()


os.register_at_fork(after_in_child=_after_fork)
