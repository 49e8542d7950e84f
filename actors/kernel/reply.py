"""Answer to one call: given once, and waited for by at most one task.

Source: Erlang/OTP gen_server:call, gen_server:reply.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, TypeVar, cast

import outcome
import trio

from trioetcd.wire.support.invariant import invariant

T = TypeVar("T")


class ActorStopped(Exception):
    """The actor has ended before it answered. It may or may not have acted on the call."""


class Reply(Generic[T]):
    """One answer, or one refusal.

    Invariant: it is given at most once, and a waiting task is woken exactly once.
    """

    __slots__ = ("_answered", "_open", "_outcome", "_refused", "_waiter", "done")

    def __init__(
        self,
        answered: Callable[[T], None] | None = None,
        refused: Callable[[BaseException], None] | None = None,
    ) -> None:
        """With both callbacks no task waits.

        One of them is called in the step that gives the answer. That is for the edge, where a task
        per answer would cost more than the answer. They run in the actor's step, so they must
        neither raise nor take long.
        """
        self.done = False
        self._answered = answered
        self._refused = refused
        self._outcome: outcome.Outcome[T] | None = None  # for the waiting task
        self._waiter: trio.lowlevel.Task | None = None
        # The inbox's unanswered calls, once it was sent.
        self._open: dict[Reply[Any], None] | None = None

    def answer(self, value: T) -> None:
        self._end()
        if self._answered is not None:
            self._answered(value)
        else:
            self._set_outcome(outcome.Value(value))

    def refuse(self, error: BaseException) -> None:
        """Raise `error` in the caller."""
        self._end()
        if self._refused is not None:
            self._refused(error)
        else:
            self._set_outcome(outcome.Error(error))

    def capture(
        self,
        function: Callable[..., T],
        *args: object,
        refusals: type[Exception] | tuple[type[Exception], ...],
    ) -> None:
        """Answer with the result of `function`, or refuse with one of `refusals` that it raises.

        Any other exception is the actor's own failure and propagates.
        """
        try:
            value = function(*args)
        except refusals as refusal:
            self.refuse(refusal)
        else:
            self.answer(value)

    async def wait(self) -> T:
        """Return the answer or raise the refusal.

        One task may wait; a cancelled one may wait again.
        """
        if self._outcome is None:
            invariant(self._waiter is None, "two tasks wait for one reply")
            self._waiter = trio.lowlevel.current_task()

            def abort(_: object) -> trio.lowlevel.Abort:
                self._waiter = None
                return trio.lowlevel.Abort.SUCCEEDED

            await trio.lowlevel.wait_task_rescheduled(abort)
        else:
            await trio.lowlevel.checkpoint()
        return cast("outcome.Outcome[T]", self._outcome).unwrap()

    def opened(self, unanswered: dict[Reply[Any], None]) -> None:
        """List the reply in `unanswered` of the inbox that holds the call, until it is answered."""
        if not self.done:
            self._open = unanswered
            unanswered[self] = None

    def _end(self) -> None:
        invariant(not self.done, "a reply is given twice")
        self.done = True
        if self._open is not None:
            del self._open[self]

    def _set_outcome(self, result: outcome.Outcome[T]) -> None:
        self._outcome = result
        if self._waiter is not None:
            waiter, self._waiter = self._waiter, None
            trio.lowlevel.reschedule(waiter)
