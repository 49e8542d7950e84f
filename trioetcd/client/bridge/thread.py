"""Trio on a thread of its own, for code that blocks."""

from __future__ import annotations

import atexit
import threading
import weakref
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import Context, ContextVar
from functools import partial
from queue import Empty, SimpleQueue
from threading import Event
from typing import Any, Generic, TypeVar

import outcome
import trio

from trioetcd import gevent_support, trio_internals
from trioetcd.client.bridge import limits
from trioetcd.client.bridge.interrupts import Undisturbed
from trioetcd.client.bridge.task_pool import PooledCall, TaskPool
from trioetcd.gevent_support import GreenletQueue
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support import portability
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
        self.pool = TaskPool(lambda work: self.nursery.start_soon(work))
        self.open = set[Callable[[], object]]()  # ends open blocks; called in Trio by `stop`
        self.is_foreign = False  # this is a forked child, and the thread is its parent's
        self.ended = ended  # the message for calls after the end
        self._manager = manager
        self._starting = gevent_support.native("allocate_lock")()  # held until Trio is ready
        self._is_ready = False
        self._scope = trio.CancelScope()
        self._failure: BaseException | None = None
        under_gevent = gevent_support.is_patched()
        self._instruments = [trio_internals.bypass_gevent()] if under_gevent else []
        thread = gevent_support.NativeThread if under_gevent else threading.Thread
        self._thread = thread(target=self._run, name="trioetcd", daemon=True)

    @property
    def has_ended(self) -> bool:
        """Whether calls are refused."""
        return self.is_foreign or not self._thread.is_alive()

    def start(self) -> None:
        """Raises what the manager raises."""
        with Undisturbed():
            _running.add(self)
            self._starting.acquire()
            self._thread.start()
            self._starting.acquire()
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
            trio.run(self._hold, instruments=self._instruments)
        except BaseException as error:
            self._failure = error
        finally:
            _running.discard(self)
            self._report_ready()

    async def _hold(self) -> None:
        self.token = trio.lowlevel.current_trio_token()
        with self._scope:
            async with self._manager as self.value, trio.open_nursery() as self.nursery:
                self._report_ready()
                await trio.sleep_forever()

    def _report_ready(self) -> None:
        if not self._is_ready:
            self._is_ready = True
            self._starting.release()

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

        Raises what the function raises, and the error of the caller's limits.

        Raises:
            RuntimeError: the loop has ended, it is another process's, or the caller is Trio's code.
        """
        if self.loop.is_foreign:
            raise RuntimeError(FORKED)
        if is_in_trio():
            raise RuntimeError("this client blocks; for Trio there is trioetcd.open_client")
        around = limits.entered() if is_limited else ()
        call = Call(self.loop, function, limits.remaining(around))
        limits.begin(call, around)
        try:
            limits.check(around)
            with Undisturbed() as undisturbed:
                call.start()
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
    """Revoke the leases of clients that the program has not closed."""
    is_exiting.set()
    for loop in tuple(_running):
        with suppress(Exception):
            loop.stop()


def _after_fork() -> None:
    for loop in _running:
        loop.is_foreign = True
    _running.clear()


portability.after_fork(_after_fork)


is_exiting = Event()  # set when the interpreter exits
current_call: ContextVar[Call] = ContextVar("current_call")  # the one that a Trio task runs for


class Callback:
    """A function that Trio's side has the calling thread run, such as an STM's."""

    def __init__(self, function: Callable[[], Any], token: trio.lowlevel.TrioToken) -> None:
        self._function = function
        self._token = token
        self._has_run = trio.Event()
        self._outcome: outcome.Outcome[Any]

    def run(self) -> None:
        self._end(outcome.capture(self._function))

    def refuse(self) -> None:
        self._end(outcome.Error(RuntimeError("the calling thread was interrupted")))

    def _end(self, how: outcome.Outcome[Any]) -> None:
        self._outcome = how
        self._token.run_sync_soon(self._has_run.set)

    async def result(self) -> Any:
        """In Trio."""
        with trio.CancelScope(shield=True):  # the function cannot be cancelled
            await self._has_run.wait()
        return self._outcome.unwrap()


class Call(PooledCall):
    """An async function that Trio runs while the calling thread waits for its outcome.

    The outcome is None if the call was cancelled, and a trio.RunFinishedError if Trio has ended.
    """

    def __init__(
        self, loop: Loop[Any], function: Callable[[], Awaitable[Any]], seconds: float
    ) -> None:
        self.function = function
        self.seconds = seconds
        self._token = loop.token
        self._pool = loop.pool
        self._callbacks: SimpleQueue[Callback | None] | GreenletQueue[Callback | None] = (
            GreenletQueue() if gevent_support.is_patched() else SimpleQueue()
        )  # None: the call has ended
        self._outcome: outcome.Outcome[Any] | None = None

    # -- In the calling thread

    def start(self) -> None:
        """Raises trio.RunFinishedError."""
        context = limits.context_for_trio()
        context.run(current_call.set, self)
        self._token.run_sync_soon(self._begin, context)

    def wait(self, undisturbed: Undisturbed) -> outcome.Outcome[Any] | None:
        """Ctrl-C cancels the call; KeyboardInterrupt is raised once the call has ended."""
        try:
            with undisturbed.interruptible():
                while (callback := self._next_callback()) is not None:
                    callback.run()
        except BaseException:
            self.cancel()
            while (callback := self._next_callback()) is not None:
                callback.refuse()
            raise
        return self._outcome

    def _next_callback(self) -> Callback | None:
        if isinstance(self._callbacks, GreenletQueue):
            return self._callbacks.get()
        while True:
            with suppress(Empty):
                return self._callbacks.get(timeout=portability.INTERRUPTIBLE_WAIT)

    def cancel(self) -> None:
        """Any thread may cancel it."""
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(self.cancel_in_trio)

    # -- In Trio

    def _begin(self, context: Context) -> None:
        try:
            self._pool.start(self, context)
        except RuntimeError:  # the nursery is closed
            self.on_trio_exit()

    def on_result(self, value: Any) -> None:
        self._end(outcome.Value(value))

    def on_error(self, error: BaseException) -> None:
        if isinstance(error, EtcdError):  # the traceback of this thread is of no use to the caller
            error = error.with_traceback(None)
        self._end(outcome.Error(error))

    def on_cancel(self) -> None:
        self._end(None)

    def on_trio_exit(self) -> None:
        if not is_exiting.is_set():  # then only daemon threads wait: see `Portal.run`
            self._end(outcome.Error(trio.RunFinishedError()))

    def _end(self, how: outcome.Outcome[Any] | None) -> None:
        self._outcome = how
        for _ in range(2):  # one more for `wait`, if Ctrl-C comes as it takes the first
            self._callbacks.put(None)

    async def ask(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Have the calling thread run a function.  Returns or raises what the function does."""
        callback = Callback(partial(function, *arguments), self._token)
        self._callbacks.put(callback)
        return await callback.result()
