"""asyncio's side of a block: stops the tasks of a lost body, and tells whose a cancellation is.

The *body* is the code in an `async with` statement, such as a lock's, or the function of a job.
The task that runs it is its *owner*.  The *host* is the program with its frameworks, which may
cancel the owner for reasons of its own.  This module observes and acts, and `BlockState` decides.

When the block is lost, for example with its lease, the body has to stop:

1. `lose` cancels the owner once, with a message that identifies the cancellation as ours.
2. A task may drop a cancellation.  So `_recheck` keeps inspecting the owner and the tasks that it
   waits for.  It cancels those again that go on working, and leaves time to those that clean up.
3. Each call of the client first passes `admit_call`, which refuses the calls of working tasks.

asyncio merges cancellations that overlap, so ours may replace one of the host's, such as that of
`asyncio.timeout`.  From step 1 on, the messages of the owner's cancellations are therefore
recorded.  `end` takes our cancellations back.  If the owner still counts more than it began with,
`end` finds or rebuilds the host's exception, and the statement raises that.

The block of a client itself also finds out whether it surrounds all callers of that client.  Only
then may the exception of a signal handler be raised from it.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar
from enum import IntEnum, auto
from itertools import cycle
from typing import Any

import trio

from trioetcd.client.bridge.block_state import Activity, BlockState, Phase
from trioetcd.client.errors import LeaseLost, log
from trioetcd.client.lease import Lease
from trioetcd.process import asyncio_internals as internals
from trioetcd.process import signals

# Between two looks at a lost body.  The pauses are uneven, because a steady timer would always fire
# just after a step that blocks the loop, which is when `wait_for` drops a cancellation.
RECHECK_SECONDS = (0.25, 0, 0, 0, 0.001, 0.01)
SPREAD_PASSES = 4  # of the loop, in which a new cancellation reaches the task of a `wait_for`
ORPHANED = (
    "the task that entered %s has ended, but the block is still open.  If it is lost, the client "
    "cannot stop the work in it.  Put `async with` into the task that does the work, and not into "
    "a framework's dependency, a generator that several tasks step, `gather` or `wait_for`; or "
    "check `is_lost` before each step"
)

_entered = ContextVar[tuple["TaskBody", ...]]("bodies", default=())  # the outermost first
_client_bodies = trio.lowlevel.RunVar[tuple["TaskBody", ...]]("client_bodies", ())


class LossMessage(str):
    """The message of our own cancellations.  Each body recognizes its message by identity."""

    __eq__, __hash__ = object.__eq__, object.__hash__


class Rank(IntEnum):
    """Of overlapping cancellations, only the one whose message has the highest rank is raised.

    Ours and anyio's are repeated until they have taken effect, so they can give way.
    """

    OURS = auto()
    ANYIO = auto()
    NO_MESSAGE = auto()
    OTHER_MESSAGE = auto()


class TaskBody:
    """The code that an asyncio task runs in a block, or as a job."""

    def __init__(self, loop: asyncio.AbstractEventLoop, background: BaseException | None) -> None:
        """`background` is the exception that was already being handled when the block began."""
        self.state = BlockState(background, is_cancellable=True)
        self._loop = loop
        self._lease: Lease | None = None
        self._owner: asyncio.Task[Any] | None = None  # while the body runs
        self._has_outside_callers = False  # only for the block of a client
        self._warn: Callable[[object], None] | None = None  # at the owner's end
        self._cancels_before = 0  # the owner's count of cancellations when the body began
        self._own_cancels = 0  # what we have added to that count
        self._message = LossMessage("trioetcd has cancelled this block")
        self._recorder: internals.CancelRecorder | None = None  # from our first cancellation on
        # The tasks to stop, each with the first LeaseLost that it was seen to handle.
        self._tasks: dict[asyncio.Task[Any], BaseException | None] = {}

    # -- Events

    def enter(self, lease: Lease | None) -> None:
        self._lease = lease
        self.state.enter(0 if lease is None else lease.id)

    def govern_context(self, *, alone: bool = False) -> None:
        """Check the calls of the current context, and of the tasks that it starts."""
        _entered.set((self,) if alone else (*_open_bodies(), self))

    def begin(self, owner: asyncio.Task[Any]) -> None:
        self._owner, self._cancels_before = owner, owner.cancelling()
        self.state.begin()
        if self.state.phase is Phase.LOST:
            self.lose()

    def warn_if_orphaned(self, name: str) -> None:
        """Log it if the owner ends before the body does, since a loss could then stop nothing."""
        assert self._owner is not None
        self._warn = lambda _: log.warning(ORPHANED, name)
        self._owner.add_done_callback(self._warn, context=Context())

    def lose(self) -> None:
        self.state.lose(self._loop.time())
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon(self._cancel_first)

    def end(self, error: BaseException | None) -> None:
        """Take our cancellations back.  Any that the task still counts are the host's."""
        owner, self._owner = self._owner, None
        if owner is not None and self._warn is not None:
            owner.remove_done_callback(self._warn)
        if owner is not None and self._recorder is not None:
            self._recorder.stop()
            self._tasks.pop(owner, None)
            for _ in range(self._own_cancels):
                owner.uncancel()
            # Any other error is the body's own, and stays.  The LeaseLost of an inner block does
            # not: as in Trio, the outermost of several lost blocks reports its own loss.
            if (
                error is None
                or isinstance(error, asyncio.CancelledError | LeaseLost)
                or self.state.reports_loss(error)
            ):
                is_hosts = owner.cancelling() > self._cancels_before
                error = self._hosts_error(error, is_cancelled_by_host=is_hosts)
        self.state.end(error)
        if not isinstance(error, GeneratorExit):  # the collector runs in an arbitrary context
            _entered.set(_open_bodies())

    def cancel(self, error: asyncio.CancelledError) -> None:
        """The task was cancelled while it waited for the manager's exit."""
        earlier = self.state.cancellation
        self.state.cancel(error if earlier is None else max(earlier, error, key=_rank_of_error))

    @property
    def was_interrupted(self) -> bool:
        return self._own_cancels > 0

    @contextmanager
    def as_client(self) -> Iterator[None]:
        """`with`, in Trio, around the block of a client, which may get a signal's exception."""
        signals.encloses_callers.set(self._encloses_callers)
        _client_bodies.set((*_client_bodies.get(), self))
        yield
        _client_bodies.set(tuple(body for body in _client_bodies.get() if body is not self))

    def _encloses_callers(self) -> bool:
        return not self._has_outside_callers and not (self._owner and self._owner.done())

    def _hosts_error(
        self, error: BaseException | None, *, is_cancelled_by_host: bool
    ) -> BaseException | None:
        """The host's exception that our cancellation has replaced, or None if there is none."""
        found = [one for one in self._causes([error]) if not isinstance(one, Exception)]
        if is_cancelled_by_host:
            assert self._recorder is not None
            found += map(_error_with, self._recorder.messages)
        else:
            found = [one for one in found if isinstance(one, SystemExit | KeyboardInterrupt)]
        foreign = (one for one in found if _message_of(one) is not self._message)
        return max(foreign, key=_rank_of_error, default=None)

    # -- Stopping the tasks.  These are callbacks of the loop, so all tasks are suspended.

    def _cancel_first(self) -> None:
        if self._owner is not None and self._recorder is None:
            self._tasks[self._owner] = None
            self._recorder = internals.CancelRecorder(self._owner)
            self._recorder.messages += self._messages_under_way()
            # One outage ends all blocks of a task, and the first has begun the cleanup of all.
            if not self._recorder.is_nested:
                self._cancel(self._owner)
            pauses = cycle(RECHECK_SECONDS)
            self._loop.call_later(next(pauses), self._recheck, pauses)

    def _messages_under_way(self) -> Iterator[object]:
        """The messages of the cancellations that ours may replace."""
        for task in self._find_tasks():
            yield from internals.pending_messages(task)
            for error in self._causes(internals.exceptions_in(task)):
                if isinstance(error, asyncio.CancelledError):
                    yield _message_of(error)

    def _recheck(self, pauses: Iterator[float]) -> None:
        self._cancel_again()
        if self._is_stopping_tasks():
            self._loop.call_later(next(pauses), self._recheck, pauses)

    def _is_stopping_tasks(self) -> bool:
        """This can outlast the block, because `gather` does not wait for all that it cancels."""
        return any(task is self._owner or task.cancelling() for task in self._tasks)

    def _cancel_again(self) -> None:
        for task in self._find_tasks():
            if self.state.cancels(self._activity(task), self._loop.time()):
                self._cancel(task)

    def _cancel(self, task: asyncio.Task[Any]) -> None:
        if task.cancel(self._message) and task is self._owner:
            self._own_cancels += 1

    def _find_tasks(self) -> list[asyncio.Task[Any]]:
        self._tasks = {task: error for task, error in self._tasks.items() if not task.done()}
        tasks = list(self._tasks)
        for task in tasks:  # which grows
            for subtask in internals.subtasks_of(task):
                if subtask not in self._tasks and not subtask.done():
                    self._tasks[subtask] = None
                    tasks.append(subtask)
        return tasks

    def _activity(self, task: asyncio.Task[Any]) -> Activity:
        """Whether a suspended task works, cleans up, or is a helper that was never cancelled."""
        if task is not self._owner and not task.cancelling():
            return Activity.HELPING
        errors = self._causes(internals.exceptions_in(task))
        if internals.awaits_cancellation(task) or any(not isinstance(e, Exception) for e in errors):
            return Activity.UNWINDING
        # A task that handles one LeaseLost after another is retrying, and not cleaning up.
        losses = [error for error in errors if isinstance(error, LeaseLost)]
        if losses and self._tasks.get(task) is None:
            self._tasks[task] = losses[-1]
        return Activity.UNWINDING if self._tasks.get(task) in losses else Activity.WORKING

    def _causes(self, errors: Iterable[BaseException | None]) -> list[BaseException]:
        """These errors, their members, and the errors during whose handling they were raised."""
        found: dict[int, BaseException] = {}
        pending = list(errors)
        for error in pending:  # which grows
            if error is not None and error is not self.state.background and id(error) not in found:
                found[id(error)] = error
                if isinstance(error, BaseExceptionGroup):
                    pending += error.exceptions
                if isinstance(error, TimeoutError) and error.__cause__ is not None:
                    error = error.__cause__  # a timeout has consumed this cancellation
                pending.append(error.__context__)
        return list(found.values())

    # -- Calls

    def _is_lost(self) -> bool:
        """This reads the clock, since after a blocked loop a call may precede the lease's timer."""
        state, lease = self.state, self._lease
        if state.lost_at is None and (lease is None or not lease.is_lost):
            return False
        has_tasks = state.phase is not Phase.ENDED or self._is_stopping_tasks()
        return has_tasks and self._loop is asyncio.get_running_loop()

    async def _admit(self) -> None:
        """Let a call of the lost body pass, or else raise LeaseLost or have its task cancelled.

        Only suspended tasks can be inspected, so a callback of the loop decides.
        """

        def decide() -> None:
            if caller is not None and not is_refused.done():
                others = map(self._activity, self._find_tasks())
                activity = self._activity(caller)
                is_refused.set_result(self.state.refuses(activity, others, self._loop.time()))

        self.lose()
        await _let_cancellations_spread()
        caller, is_refused = asyncio.current_task(), self._loop.create_future()
        self._loop.call_soon(decide)
        if await is_refused:
            if self._lease is not None and self._lease.is_lost:
                raise self._lease._loss()
            self._loop.call_soon(self._cancel_again)  # only the manager's exit knows the error
            await _let_cancellations_spread()


async def admit_call() -> None:
    """Raise LeaseLost, or be cancelled, if the caller goes on working in a block that is lost."""
    for body in _entered.get():
        if body._is_lost():
            await body._admit()


def note_caller() -> None:
    """Record it if the caller is outside a client's block, as a request is outside a lifespan."""
    for body in _client_bodies.get():
        if body not in _entered.get() and not signals.is_in_job.get():
            body._has_outside_callers = True


def rank(message: object) -> Rank:
    if isinstance(message, LossMessage):
        return Rank.OURS
    if isinstance(message, str) and "cancel scope" in message:
        return Rank.ANYIO
    return Rank.NO_MESSAGE if message is None else Rank.OTHER_MESSAGE


def _rank_of_error(error: BaseException) -> tuple[bool, Rank]:
    """Any other exception, such as KeyboardInterrupt, outranks all cancellations."""
    return not isinstance(error, asyncio.CancelledError), rank(_message_of(error))


def _error_with(message: object) -> asyncio.CancelledError:
    return asyncio.CancelledError() if message is None else asyncio.CancelledError(message)


def _message_of(error: BaseException) -> object:
    return error.args[0] if error.args else None


def _open_bodies() -> tuple[TaskBody, ...]:
    return tuple(body for body in _entered.get() if body.state.phase is not Phase.ENDED)


async def _let_cancellations_spread() -> None:
    for _ in range(SPREAD_PASSES):
        await asyncio.sleep(0)
