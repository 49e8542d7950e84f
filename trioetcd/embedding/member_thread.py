"""The thread of `aio.open_node`, `blocking.open_node` and `testing.serve`."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from math import inf

import outcome
import trio

from trioetcd.client.bridge.thread import Call, Loop, LoopEnded, Portal
from trioetcd.wire.support.tasks import is_in_trio, outer_nursery

ENDED = "the node is closed"
FORKED = "the member runs in the parent process: connect to one of its `listen` URLs instead"


class MemberThread:
    """A thread that runs Trio, and holds a node or a cluster open until `stop`.

    Blocking code reaches the thread through `run`, and another thread's Trio through `call`.
    The thread starts empty, and `enter` is a call like any other.  So a timeout or Ctrl-C can
    interrupt a startup that waits for other members.
    """

    def __init__(self, ended: str = ENDED) -> None:
        """Start the thread.  `ended` is the message for calls after `stop`."""
        self.failure: Exception | None = None  # what the manager raised after it was entered
        self.exited = trio.Event()  # the manager has exited
        self._is_entered = False
        self._stopping = trio.Event()
        self._nursery: trio.Nursery
        self._loop = Loop(self._lifetime(), ended=ended)
        self._loop.has_member = True
        self._loop.start()
        self.portal = Portal(self._loop)

    def stop(self) -> None:
        """Cancel the calls under way, let the manager exit, and wait for the thread's end."""
        self._loop.stop()

    def require_running(self) -> None:
        """Raise RuntimeError after `stop`, and in a forked child."""
        if self._loop.has_ended:
            raise (
                RuntimeError(FORKED)
                if self._loop.is_foreign
                else LoopEnded(self._loop.ended_message)
            )

    def run[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Await `function()` on this thread, and block until it returns.

        Unlike `portal`, it accepts callers in Trio, whose tests may start a server.
        """
        self.require_running()
        if not is_in_trio():
            return self.portal.run(function)
        result: outcome.Outcome[T] | None = Call(self._loop, function, inf).run()
        assert result is not None
        return result.unwrap()

    async def call[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Await `function()` on this thread, from a Trio task of another thread.

        Cancelling the caller cancels the function, without waiting for it.

        Raises:
            RuntimeError: the thread has stopped, or stops meanwhile.
        """
        self.require_running()
        caller, scope, done = trio.lowlevel.current_trio_token(), trio.CancelScope(), trio.Event()
        result: outcome.Outcome[T] = outcome.Error(LoopEnded(self._loop.ended_message))

        async def run() -> None:
            nonlocal result
            try:
                with scope:
                    result = outcome.Value(await function())
            except Exception as error:
                result = outcome.Error(error)
            finally:
                _run_soon(caller, done.set)

        def begin() -> None:
            try:
                self._loop.nursery.start_soon(run)
            except RuntimeError:  # the nursery is closed
                _run_soon(caller, done.set)

        with suppress(trio.RunFinishedError):
            self._loop.token.run_sync_soon(begin)
            try:
                await done.wait()
            finally:
                self._loop.call_soon(scope.cancel)
        return result.unwrap()

    # -- On the thread

    async def enter[T](self, manager: AbstractAsyncContextManager[T]) -> T:
        """Enter the manager and return its value.  Raises what entering raises."""
        value: T = await self._nursery.start(self._hold, manager)
        return value

    async def _hold[T](
        self, manager: AbstractAsyncContextManager[T], *, task_status: trio.TaskStatus[T]
    ) -> None:
        try:
            async with manager as value:
                self._is_entered = True
                task_status.started(value)
                await self._stopping.wait()
        except Exception as error:
            if not self._is_entered:
                raise
            self.failure = error
        finally:
            self.exited.set()

    @asynccontextmanager
    async def _lifetime(self) -> AsyncIterator[None]:
        """Keep the loop's cancellation from the member, so that a leader hands over first."""
        async with outer_nursery() as self._nursery:
            try:
                yield
            finally:
                self._stopping.set()
                if self._is_entered:
                    with trio.CancelScope(shield=True):
                        await self.exited.wait()


def log_stop(name: str, cause: Exception) -> None:
    """Report a member that has stopped by itself: the program may not be waiting for it."""
    details = cause if isinstance(cause, ExceptionGroup) else None
    log = logging.getLogger("trioetcd.node")
    log.error("the embedded member %r has stopped: %s", name, cause, exc_info=details)


def _run_soon(token: trio.lowlevel.TrioToken, function: Callable[[], object]) -> None:
    with suppress(trio.RunFinishedError):
        token.run_sync_soon(function)
