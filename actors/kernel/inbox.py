"""The inbox of an actor, its messages, and the replies to calls."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from types import TracebackType
from typing import Any, Generic, Self, TypeVar, cast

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


@dataclass(frozen=True, slots=True)
class Call(Generic[T]):
    """A message that is answered; subclasses add the request."""

    reply: Reply[T] = field(kw_only=True, repr=False, compare=False, default_factory=Reply)


class Notice:
    """A message that merges with others of its type: `persisted up to 812` replaces `… 811`."""

    __slots__ = ()

    def merge(self, older: Self) -> Self:
        """Return the notice to deliver instead of `older` and this one; by default, this one."""
        return self


class Inbox:
    """Messages that wait for one actor.

    Only the actor's task receives; any task of the same Trio run sends. `with inbox:` around the
    actor's loop closes the inbox at the end and answers every open call with ActorStopped.

    Invariant: at most `calls` calls, `packets` packets and one notice of each type wait.
    """

    def __init__(self, name: str, *, calls: int, packets: int = 0) -> None:
        self.name = name
        self.call_limit = calls
        self.packet_limit = packets
        self.dropped = 0  # packets dropped because the inbox was full
        self._waiting: deque[Any] = deque()
        self._peak = 0  # most messages that waited before a removal
        self._gathered = 0  # callers that waited after the last `gather`
        self._calls = 0
        self._packets = 0
        self._notices: dict[type, int] = {}  # type -> number of messages ever queued before it
        self._removed = 0  # messages ever removed: a notice's position is its number minus this
        self._closed = False
        self._receiver: trio.lowlevel.Task | None = None
        self._is_woken = False  # the actor was woken while it was not waiting
        # The actor's task, while another task runs its step.
        self._inline_receiver: trio.lowlevel.Task | None = None
        self._full_waiters = trio.lowlevel.ParkingLot()
        self._unanswered: dict[Reply[Any], None] = {}  # calls without an answer, oldest first

    # -- For senders

    async def call(self, message: Call[T]) -> T:
        """Send a call and wait for its answer.

        Raises:
            ActorStopped: the actor has ended without an answer.
            Exception: the error with which the actor refused the call.
        """
        await self.send(message)
        return await message.reply.wait()

    @property
    def has_room(self) -> bool:
        """Whether the next call will be taken at once."""
        return self._calls < self.call_limit and not self._closed

    async def send(self, message: Call[Any]) -> None:
        """Send a call and wait only for its place in the inbox, not for the reply.

        Raises:
            ActorStopped: the actor has ended.
        """
        while self._calls >= self.call_limit and not self._closed:
            await self._full_waiters.park()
        if not self.try_send(message):
            raise ActorStopped(self.name)

    def try_send(self, message: Call[Any]) -> bool:
        """Send a call without waiting; returns False if the inbox is full or closed."""
        if self._closed or self._calls >= self.call_limit:
            return False
        self._calls += 1
        message.reply.opened(self._unanswered)
        self._waiting.append(message)
        self._wake()
        return True

    def notify(self, notice: Notice, *, wake: bool = True) -> None:
        """Send a notice without waiting.

        It is lost if the actor has ended: a restart reads the state anew. Without `wake` the notice
        waits until something else wakes the actor; that is for changes which need no action of
        their own.
        """
        if self._closed:
            return
        kind = type(notice)
        place = self._notices.get(kind)
        if place is None:
            self._notices[kind] = self._removed + len(self._waiting)
            self._waiting.append(notice)
        else:
            at = place - self._removed
            self._waiting[at] = notice.merge(self._waiting[at])
        if wake:
            self._wake()

    def post(self, packet: object) -> bool:
        """Send a packet without waiting; returns False if it was dropped."""
        if self._closed or self._packets >= self.packet_limit:
            self.dropped += 1
            return False
        self._packets += 1
        self._waiting.append(packet)
        self._wake()
        return True

    @property
    def is_idle(self) -> bool:
        """Whether the actor waits and nothing has woken it.

        The task that has work for it may then run the actor's next step itself; no other task can
        tell the difference.
        """
        return self._receiver is not None

    def begin_inline_step(self) -> bool:
        """Start an idle actor's next step in the current task; returns False if it is not idle.

        Messages that are sent until `end_inline_step` wake no task: they belong to this step.
        Nothing may be awaited in between.
        """
        if self._receiver is None:
            return False
        self._inline_receiver, self._receiver = self._receiver, None
        return True

    def end_inline_step(self) -> None:
        """Let the actor wait again, or wake it if the step has left something to do."""
        self._receiver, self._inline_receiver = self._inline_receiver, None
        if self._is_woken:
            self._wake()

    def answer_later(self, reply: Reply[Any]) -> None:
        """Refuse `reply` if the actor ends before it is answered; its call was never in here."""
        reply.opened(self._unanswered)

    def wake(self) -> None:
        """Wake the actor without a message, so that it looks at its state."""
        self._wake()

    def _wake(self) -> None:
        if self._receiver is not None:
            receiver, self._receiver = self._receiver, None
            trio.lowlevel.reschedule(receiver)
        else:
            self._is_woken = True

    # -- For the actor

    @property
    def depth(self) -> int:
        """Number of messages that wait."""
        return len(self._waiting)

    @property
    def peak(self) -> int:
        """The most messages that ever waited."""
        return max(self._peak, len(self._waiting))

    @property
    def unanswered(self) -> int:
        """Number of calls without an answer, received or not."""
        return len(self._unanswered)

    async def wait(self) -> None:
        """Wait until the actor is woken.

        Always a checkpoint, so that senders can gather a batch.
        """
        if self._is_woken:
            await trio.lowlevel.checkpoint()
            return
        invariant(self._receiver is None, "two tasks receive from one inbox", inbox=self.name)
        self._receiver = trio.lowlevel.current_task()

        def abort(_: object) -> trio.lowlevel.Abort:
            self._receiver = self._inline_receiver = None
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)

    async def gather(self, size_of: Callable[[Any], int]) -> None:
        """Let senders join who come a moment later, until there are as many as last time.

        Callers who were answered together ask again together, but not within one pass of Trio's
        loop.  `size_of` tells for how many callers a message stands.
        """
        before, size = 0, sum(map(size_of, self._waiting))
        while before < size < self._gathered:
            await trio.lowlevel.checkpoint()
            before, size = size, sum(map(size_of, self._waiting))
        self._gathered = size or self._gathered

    async def batch(self, until: float = math.inf) -> list[Any]:
        """Wait for messages and remove them all; there are none if the time `until` has come.

        `until` is a Trio time. A notice only says that some state has changed, so the actor must
        look at that state after this call, never before it. A change that comes while the actor
        works, however often that work pauses, leaves its notice for the next batch, so the actor
        cannot sleep through it.
        """
        with trio.move_on_at(until):
            await self.wait()
        return self.drain()

    async def receive(self) -> Any:
        """Wait for the next message and remove it."""
        await self.wait()
        return self.receive_nowait()

    def receive_nowait(self) -> Any:
        """Remove the next message.

        Raises:
            trio.WouldBlock: there is none.
        """
        if not self._waiting:
            self._is_woken = False
            raise trio.WouldBlock
        self._peak = self.peak
        message = self._waiting.popleft()
        self._is_woken = bool(self._waiting)
        self._removed += 1
        if isinstance(message, Call):
            self._calls -= 1
            self._full_waiters.unpark()
        elif isinstance(message, Notice):
            del self._notices[type(message)]
        else:
            self._packets -= 1
        return message

    def drain(self) -> list[Any]:
        """Remove all messages, oldest first; there may be none. Not a checkpoint."""
        messages = list(self._waiting)
        count = len(messages)
        self._waiting.clear()
        self._is_woken = False
        self._removed += count
        if count > self._peak:
            self._peak = count
        self._notices.clear()
        self._calls = self._packets = 0
        if self._full_waiters:
            self._full_waiters.unpark(count=self.call_limit)
        return messages

    @property
    def closed(self) -> bool:
        return self._closed

    # -- The end

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Accept no more messages, and answer all open calls with ActorStopped, oldest first."""
        self._closed = True
        self.drain()
        self._full_waiters.unpark_all()
        for reply in list(self._unanswered):
            reply.refuse(ActorStopped(self.name))

    def reopen(self) -> None:
        """Accept messages for a restarted actor.

        Handles stay valid; calls to the old actor were refused.
        """
        invariant(self._closed and not self._waiting, "reopened in use", inbox=self.name)
        self._closed = False
