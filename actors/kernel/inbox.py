"""The inbox of an actor: a memory channel, and the loop that runs the actor's steps.

An actor is a synchronous `step(messages)`. Messages are of three kinds, which differ in what
happens when the inbox is full: a **call** waits for capacity, a **notice** merges with the previous
one of its type, a **packet** is dropped. Waiting goes one way, from the edge to storage; only
replies and notices go back.

A message normally travels through the channel and wakes the actor's task. A sender may ask for an
**inline step** instead: if the actor is idle, its step then runs in the sender's task, which saves
a pass of Trio's loop for each actor on the path of a write. The actor cannot tell the difference:
steps never nest (`_RunQueue`), and a step's failure is always raised in the actor's own task.
Source: Erlang/OTP mailboxes and gen_server.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, Self, cast

import outcome
import trio

from trioetcd.wire.support.invariant import invariant

type Continuation = Callable[[], Awaitable[object]]
"""The part of a step that has to wait, for a thread or for another actor."""


class Actor(Protocol):
    """The state and behaviour behind an inbox."""

    @property
    def deadline(self) -> float:
        """The Trio time of the next step if no message arrives before; read after each step."""
        ...

    def step(self, messages: list[Any]) -> Continuation | None:
        """Handle the messages that have arrived, oldest first; there may be none.

        A returned continuation runs in the actor's task. Messages wait until it has finished, and
        then the next step follows at once. So long work returns `trio.lowlevel.checkpoint`.
        """
        ...


class Inbox:
    """The messages that wait for one actor. Any task of the same Trio run may send.

    `with inbox:` around `serve` closes the inbox at the end, and refuses all open calls.

    A message takes one of three ways (`_deliver`). If a step is queued, it joins that step. If the
    sender asks for it and the actor is idle, a step is queued for it, and runs in the sender's
    task. Otherwise it enters the channel, and so do all later ones until the actor's task has
    emptied the channel; this keeps them in order. A step that returns a continuation or fails
    leaves that to the actor's task, and no further step runs before the task has dealt with it.

    Invariant: at most `calls` calls, `packets` packets and one notice of each type wait, apart
    from those of `send_beyond_limit`. These limits bound the channel, whose single capacity could
    not tell the three kinds apart.
    """

    def __init__(
        self, name: str, *, calls: int, packets: int = 0, inline_steps: bool = False
    ) -> None:
        """Without `inline_steps`, every message travels through the channel."""
        self.name = name
        self.dropped = 0  # packets that did not fit
        self.closed = False
        self._max_calls = calls
        self._max_packets = packets
        self._inline_steps = inline_steps
        # An item is the messages of one send; an empty one only wakes the actor's task.
        self._sender, self._receiver = trio.open_memory_channel[Sequence[Any]](math.inf)
        self._received: list[Sequence[Any]] = []  # items for the next step
        self._calls = 0
        self._packets = 0
        self._notices: dict[type, list[Notice]] = {}  # the item of each waiting notice
        self._peak = 0
        self._blocked_senders = trio.lowlevel.ParkingLot()
        self._unanswered: dict[Reply[Any], None] = {}  # oldest first
        self._actor: Actor | None = None  # while it is served
        self._run_queue = _RunQueue()  # that of the event loop, once the actor is served
        self._deadline = math.inf  # the actor's, after its latest step
        self._timer = trio.CancelScope()  # around the task's wait; expires by that deadline
        self._timer_at = -math.inf  # when it expires; minus infinity between two waits
        self._may_step_inline = False  # the channel is empty, and no continuation is pending
        self._is_step_queued = False  # a step is in the run queue, and has not begun
        self._continuation: Continuation | None = None
        self._failure: BaseException | None = None

    # Sending

    async def call[T](self, message: Call[T]) -> T:
        """Send a call and wait for its reply.

        Raises:
            ActorStopped: the actor has stopped without replying.
            Exception: the error with which the actor refused the call.
        """
        await self.send(message)
        return await message.reply.wait()

    async def send(self, message: Call[Any]) -> None:
        """Send a call; waits for capacity, but not for the reply.

        Never inline, so that the calls of all tasks in a pass of the loop share one step.

        Raises:
            ActorStopped: the actor has stopped.
        """
        while self._calls >= self._max_calls and not self.closed:
            await self._blocked_senders.park()
        if not self.try_send(message):
            raise ActorStopped(self.name)

    def try_send(self, message: Call[Any], *, inline: bool = False) -> bool:
        """Send a call without waiting; returns False if the inbox is full or closed."""
        return self._calls < self._max_calls and self.send_beyond_limit(message, inline=inline)

    def send_beyond_limit(self, message: Call[Any], *, inline: bool = False) -> bool:
        """Send a call even if the inbox is full; returns False if it is closed.

        This is for a sender that limits its calls itself, and needs them to keep their order.
        Senders that wait for capacity go on in any order.
        """
        if self.closed:
            return False
        self._calls += 1
        message.reply.opened(self._unanswered)
        self._deliver((message,), inline)
        return True

    def notify(self, notice: Notice, *, inline: bool = False) -> None:
        """Send a notice. It is lost if the actor has stopped: a restart reads the state anew."""
        if self.closed:
            return
        item = self._notices.get(type(notice))
        if item is None:
            self._notices[type(notice)] = item = [notice]
            self._deliver(item, inline)
        else:
            item[0] = notice.merge(item[0])  # in place: the item is already on its way

    def post(self, packets: Sequence[object], *, inline: bool = False) -> bool:
        """Send packets for one step; returns False if any was dropped."""
        accepted = () if self.closed else packets[: self._max_packets - self._packets]
        self.dropped += len(packets) - len(accepted)
        if accepted:
            self._packets += len(accepted)
            self._deliver(accepted, inline)
        return len(accepted) == len(packets)

    def _deliver(self, item: Sequence[Any], inline: bool) -> None:
        if self._is_step_queued:
            self._received.append(item)
        elif inline and self._may_step_inline:
            self._received.append(item)
            self._is_step_queued = True
            self._run_queue.run(self._step)
        else:
            self._may_step_inline = False
            self._sender.send_nowait(item)

    @property
    def has_capacity(self) -> bool:
        """Whether the next call is accepted without waiting."""
        return self._calls < self._max_calls and not self.closed

    @property
    def depth(self) -> int:
        """The number of messages that wait."""
        return self._calls + self._packets + len(self._notices)

    @property
    def peak(self) -> int:
        """The highest `depth` so far."""
        return max(self._peak, self.depth)

    @property
    def unanswered(self) -> int:
        """The number of calls without a reply, received or not."""
        return len(self._unanswered)

    # Running the actor

    async def serve(self, actor: Actor) -> None:
        """Run the actor's steps, the first one at once, until cancelled or until one fails.

        A cancellation between steps loses no message, so an actor may be served under one cancel
        scope after another, for example one for each role.
        """
        invariant(self._actor is None, "two tasks serve one inbox", inbox=self.name)
        self._actor, self._run_queue = actor, _RunQueue.current()
        try:
            while self._failure is None:
                if self._continuation is not None:
                    await self._continuation()
                    self._continuation = None
                self._receive_nowait()
                self._may_step_inline, self._is_step_queued = self._inline_steps, True
                self._run_queue.run(self._step)
                if self._continuation is None and self._failure is None:
                    await self._wait()
        except trio.Cancelled:
            if self._failure is None:  # otherwise the cancellation must not hide a failed step
                raise
        finally:
            self._actor, self._may_step_inline = None, False
        raise self._failure

    async def _wait(self) -> None:
        """Wait for an item in the channel, or for the actor's deadline.

        Inline steps may change the deadline meanwhile.  A follower postpones its election with
        every message, and moving a cancel scope is slow.  So the timer only follows a deadline that
        comes closer, and is set again if it expires too early.
        """
        while True:
            self._timer_at = self._deadline
            with trio.CancelScope(deadline=self._deadline) as self._timer:
                self._received.append(await self._receiver.receive())
            if not self._timer.cancelled_caught or self._deadline <= self._timer_at:
                self._timer_at = -math.inf
                return

    def _receive_nowait(self) -> None:
        for _ in range(self._receiver.statistics().current_buffer_used):
            self._received.append(self._receiver.receive_nowait())

    def _step(self) -> None:
        """Run one step, in whichever task; what needs the actor's own task wakes that task."""
        self._is_step_queued = False
        actor = self._actor
        if actor is None or self._continuation is not None or self._failure is not None:
            return
        try:
            self._continuation = actor.step(self._pop_messages())
        except BaseException as error:  # KeyboardInterrupt too: the state may be half changed
            self._failure = error
        if self._continuation is not None or self._failure is not None:
            self._may_step_inline = False
            self._sender.send_nowait(())
        else:
            self._deadline = deadline = actor.deadline
            if deadline < self._timer_at:
                self._timer.deadline = self._timer_at = deadline

    def _pop_messages(self) -> list[Any]:
        messages: list[Any] = []
        for item in self._received:
            messages += item
        self._received.clear()
        if len(messages) > self._peak:
            self._peak = len(messages)
        self._notices.clear()
        if self._calls and self._blocked_senders:
            self._blocked_senders.unpark(count=self._max_calls)
        self._calls = self._packets = 0
        return messages

    def discard(self, kind: type[Notice]) -> None:
        """Drop the waiting notice of this type; for an actor that has just read the state."""
        self._notices.pop(kind, []).clear()

    def drain(self) -> list[Any]:
        """Remove and return the waiting messages, oldest first; for an actor that stops."""
        self._receive_nowait()
        return self._pop_messages()

    # Stopping

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Accept no more messages, and refuse all open calls with ActorStopped, oldest first."""
        self.closed = True
        self.drain()
        self._continuation = self._failure = None
        self._blocked_senders.unpark_all()
        for reply in list(self._unanswered):
            if not reply.done:
                reply.refuse(ActorStopped(self.name))

    def reopen(self) -> None:
        """Accept messages for a restarted actor; handles to the actor stay valid."""
        invariant(self.closed, "an open inbox is reopened", inbox=self.name)
        self.closed = False


class _RunQueue:
    """Runs the steps of one event loop one after another, never one inside another.

    The actor that was addressed last runs first. So a request and its response complete before
    other work: a follower acknowledges new entries before it applies older ones.
    """

    def __init__(self) -> None:
        self._steps: list[Callable[[], None]] = []
        self._is_running = False

    @staticmethod
    def current() -> _RunQueue:
        try:
            return _current_run_queue.get()
        except LookupError:
            _current_run_queue.set(_RunQueue())
            return _current_run_queue.get()

    def run(self, step: Callable[[], None]) -> None:
        """Run `step` now, or after the step in progress."""
        self._steps.append(step)
        if self._is_running:
            return
        self._is_running = True
        try:
            while self._steps:
                self._steps.pop()()
        finally:
            self._is_running = False


_current_run_queue: trio.lowlevel.RunVar[_RunQueue] = trio.lowlevel.RunVar("run queue")


# Messages and replies


class ActorStopped(Exception):
    """The actor stopped before it replied. It may or may not have acted on the call."""


class Reply[T]:
    """The response to one call: a value or an error. Source: Erlang/OTP gen_server:reply.

    Invariant: it is given at most once, and a waiting task is woken exactly once.
    """

    __slots__ = ("_answered", "_open", "_outcome", "_refused", "_waiter", "done")

    def __init__(
        self,
        answered: Callable[[T], None] | None = None,
        refused: Callable[[BaseException], None] | None = None,
    ) -> None:
        """Pass both callbacks, or none and call `wait`.

        Callbacks are for the edge, where a task per call would cost more than the call. They run
        in the actor's step, so they must neither raise nor take long.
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
class Call[T]:
    """A message that gets a reply; subclasses add the request."""

    reply: Reply[T] = field(kw_only=True, repr=False, compare=False, default_factory=Reply)


class Notice:
    """A message that merges with others of its type: `persisted up to 812` replaces `… 811`."""

    __slots__ = ()

    def merge(self, older: Self) -> Self:
        """Return the notice to deliver instead of `older` and this one; by default, this one."""
        return self
