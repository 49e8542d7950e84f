"""Histories of concurrent calls, and the check that they are linearizable.

A history is linearizable if the calls, made one after the other in some order, would have had the
same results, and no call moves before one that had returned when it was made.

The search is Wing and Gong's with Lowe's improvement: it places a call that may come next, keeps
it if the model gives the same result, and takes the last choice back when nothing fits.  A pair of
(placed calls, state) is tried once.
Source: Wing, Gong: Testing and Verifying Concurrent Objects (1993); Lowe: Testing for
Linearizability (2017); Porcupine.
"""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any, Protocol

MAX_STEPS = 2_000_000  # of one search, which take about half a minute
NEVER = float("inf")


class NotLinearizable(Exception):
    """There is no sequential order of the calls that would have given their results."""


class SearchLimitExceeded(RuntimeError):
    """The search has taken `MAX_STEPS` without a result."""


class Operation(Protocol):
    """A call as the search sees it."""

    @property
    def called(self) -> float: ...

    @property
    def returned(self) -> float: ...

    @property
    def is_known(self) -> bool:
        """Whether it returned; else it may have taken effect at any later time, or never."""
        ...


@dataclass
class _Call:
    """A call of a `CallHistory`; its times are numbers of events."""

    request: Any
    called: float
    returned: float = NEVER
    result: object = None

    @property
    def is_known(self) -> bool:
        return self.returned != NEVER

    def __str__(self) -> str:
        times = f"{self.called:4.0f} .. {self.returned:<4.0f}"
        return f"{times} {self.request!r} -> {self.result if self.is_known else 'unknown'}"


class CallHistory:
    """Records the calls of concurrent tasks, and checks that their results are linearizable.

    The check is fastest if you use a separate history for each independent object, such as each
    key.
    """

    def __init__(self) -> None:
        self._calls: list[_Call] = []
        self._events = count()  # finer than the clock, on which much happens at once

    async def record[T](
        self, request: object, async_fn: Callable[..., Awaitable[T]], *args: object
    ) -> T:
        """Await `async_fn(*args)`, record its result, and return that result.

        `request` describes the call for the model in `check`.  If the call raises an exception or
        is cancelled, its outcome counts as unknown: it may have taken effect, may still do so
        later, or may never do so.
        """
        call = _Call(request, next(self._events))
        self._calls.append(call)
        result = await async_fn(*args)
        call.result, call.returned = result, next(self._events)
        return result

    def check(self, model: Callable[[Any, Any], tuple[Hashable, object]], state: Hashable) -> None:
        """Check that the calls, made one at a time in some order, would give the same results.

        `model(state, request)` must return the state after the request, and the request's result.
        `state` is the initial state.  States must be hashable, so use tuples and frozensets instead
        of lists and sets.

        Raises:
            NotLinearizable: there is no such order.  The message shows the history.
            RuntimeError: the history is too long to be checked.
        """

        # The search takes None for "impossible", so each state is wrapped in a tuple.
        def step(state: tuple[Hashable], call: _Call) -> tuple[Hashable] | None:
            after, result = model(state[0], call.request)
            # An unknown call matters only if it changes the state, so the search skips the others.
            is_possible = result == call.result if call.is_known else after != state[0]
            return (after,) if is_possible else None

        if not is_linearizable(self._calls, step, (state,)):
            raise NotLinearizable(
                f"not linearizable: no order of these calls explains their results:\n{self}"
            )

    def __str__(self) -> str:
        return "\n".join(map(str, self._calls))


class _Event:
    """A call or a return, in a list ordered by time from which placed operations are taken."""

    __slots__ = ("match", "next", "number", "operation", "previous")

    def __init__(self, operation: Any, number: int) -> None:
        self.operation = operation  # None: a return
        self.number = number
        self.match: _Event | None = None  # a call's return, if there is one
        self.previous: _Event
        self.next: _Event | None = None


def _timeline(operations: Sequence[Operation]) -> _Event:
    """The list's head.  Calls precede returns of the same time, so that they are concurrent."""
    head = _Event(None, -1)
    events: list[tuple[float, int, _Event]] = []  # with the time, and 0 for a call, 1 for a return
    for number, operation in enumerate(operations):
        call = _Event(operation, number)
        events.append((operation.called, 0, call))
        if operation.is_known and operation.returned != NEVER:
            call.match = _Event(None, number)
            events.append((operation.returned, 1, call.match))
    last = head
    for _, _, event in sorted(events, key=lambda entry: entry[:2]):
        last.next, event.previous = event, last
        last = event
    return head


def _remove(call: _Event) -> None:
    for event in (call, call.match):
        if event is not None:
            event.previous.next = event.next
            if event.next is not None:
                event.next.previous = event.previous


def _restore(call: _Event) -> None:
    """The reverse of `_remove`, in reverse order."""
    for event in (call.match, call):
        if event is not None:
            event.previous.next = event
            if event.next is not None:
                event.next.previous = event


def is_linearizable[AnyOperation: Operation, State: Hashable](
    operations: Sequence[AnyOperation],
    step: Callable[[State, AnyOperation], State | None],
    state: State,
) -> bool:
    """Whether some order of the operations explains their results.

    `step` returns the state after an operation, or None if it cannot have had its result.

    Raises:
        SearchLimitExceeded: it is not known.
    """
    head = _timeline(operations)
    open_returns = sum(one.is_known for one in operations)  # known, and not placed
    placed = 0  # a bit for each operation
    seen: set[tuple[int, State]] = set()
    choices: list[tuple[_Event, State]] = []  # the placed calls, each with the state before it
    event = head.next
    for _ in range(MAX_STEPS):
        if not open_returns:
            return True
        if event is not None and event.operation is not None:
            after = step(state, event.operation)
            if after is None or (placed | 1 << event.number, after) in seen:
                event = event.next
                continue
            placed |= 1 << event.number
            seen.add((placed, after))
            choices.append((event, state))
            state = after
            open_returns -= operations[event.number].is_known
            _remove(event)
            event = head.next
        elif choices:  # a call has returned that could not be placed
            event, state = choices.pop()
            placed ^= 1 << event.number
            open_returns += operations[event.number].is_known
            _restore(event)
            event = event.next
        else:
            return False
    raise SearchLimitExceeded(f"{len(operations)} operations, {len(seen)} states")
