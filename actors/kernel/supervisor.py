"""Supervisors: start children in order, stop them in reverse, and restart those that fail.

A supervisor runs its children in a nursery of its own. Each child has a cancel scope that is
shielded from outside once the child has started. So however the supervisor is stopped, its children
end one by one, the last first, each with its own grace period. A child that may not be restarted,
or has failed more than `burst` times in `period` seconds, ends the supervisor: the other children
are stopped, and an exception group names the child and its error.
Source: Erlang/OTP supervisor (strategies, restart types, intensity and period).
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Protocol

import trio

from trioetcd.actors.kernel.inbox import Inbox


class ActorState(Enum):
    STARTING = "starting"
    RUNNING = "running"
    STOPPING = "stopping"
    STOPPED = "stopped"
    FAILED = "failed"


@dataclass
class TreeNode:
    """An actor or supervisor in the live tree, which /debug/actors and `ctl actors` show."""

    name: str
    state: ActorState = ActorState.STOPPED
    restarts: int = 0
    last_error: str = ""
    started_at: float | None = None  # Trio time
    inbox: Inbox | None = None
    children: list[TreeNode] = field(default_factory=list)

    def child(self, name: str, inbox: Inbox | None = None) -> TreeNode:
        """Add a node below this one."""
        node = TreeNode(name, inbox=inbox)
        self.children.append(node)
        return node

    def as_dict(self) -> dict[str, Any]:
        """The tree as JSON values."""
        shown: dict[str, Any] = {"name": self.name, "state": self.state.value}
        if self.restarts:
            shown["restarts"] = self.restarts
        if self.last_error:
            shown["last_error"] = self.last_error
        if self.started_at is not None:
            shown["started_at"] = round(self.started_at, 3)
        if self.inbox is not None:
            shown["inbox"] = {
                "depth": self.inbox.depth,
                "peak": self.inbox.peak,
                "dropped": self.inbox.dropped,
            }
        if self.children:
            shown["children"] = [child.as_dict() for child in self.children]
        return shown

    def as_text(self) -> str:
        """The tree with one line per node, indented."""
        return "\n".join(self._lines("", ""))

    def _lines(self, first: str, rest: str) -> Iterator[str]:
        line = f"{first}{self.name}  {self.state.value}"
        if self.restarts:
            line += f"  restarts {self.restarts}"
        if self.inbox is not None:
            line += f"  inbox {self.inbox.depth} (peak {self.inbox.peak})"
        if self.last_error:
            line += f"  last error: {self.last_error}"
        yield line
        for child in self.children:
            last = child is self.children[-1]
            yield from child._lines(
                rest + ("└─ " if last else "├─ "), rest + ("   " if last else "│  ")
            )


class Strategy(Enum):
    """Which children are restarted when one of them ends."""

    ONE_FOR_ONE = "one_for_one"  # only that child
    ONE_FOR_ALL = "one_for_all"  # all children


class Restart(Enum):
    """When a child that ended is restarted."""

    PERMANENT = "permanent"  # always
    TRANSIENT = "transient"  # when it failed, but not when it returned
    TEMPORARY = "temporary"  # never; its failure does not end the supervisor


class Run(Protocol):
    """Main function of an actor; it calls `task_status.started()` once others may use the actor."""

    def __call__(self, *, task_status: trio.TaskStatus[Any]) -> Awaitable[object]: ...


@dataclass(eq=False)
class Child:
    """One child, and how to run it.

    `stop`, if given, asks the child to finish by itself; after `grace` seconds it is cancelled. A
    restart reopens `inbox`, so handles to the child stay valid; calls made while it is down raise
    ActorStopped.
    """

    name: str
    run: Run
    restart: Restart = Restart.PERMANENT
    inbox: Inbox | None = None
    stop: Callable[[], None] | None = None
    grace: float = 5.0
    own_node: TreeNode | None = None  # its node in the live tree, if it has made one: a supervisor
    node: TreeNode = field(init=False)
    scope: trio.CancelScope = field(init=False)
    ended: trio.Event = field(init=False)


class ChildEnded(Exception):
    """A child that should run until it is stopped has returned."""


class Supervisor:
    """Runs `children` until it is cancelled, or all of them have ended for good, or one fails.

    A supervisor that is created without children waits for those that `start_child` adds, and does
    not return when they have ended.
    """

    def __init__(
        self,
        node: TreeNode,
        children: Sequence[Child],
        *,
        strategy: Strategy,
        burst: int,
        period: float,
        on_failure: Callable[[str, BaseException], None] = lambda name, error: None,
    ) -> None:
        """Allow `burst` restarts in `period` seconds; `on_failure` is called for every failure."""
        self._node = node
        self._children = list(children)
        self._is_dynamic = not children
        self._strategy = strategy
        self._burst = burst
        self._period = period
        self._on_failure = on_failure
        self._restarts: deque[float] = deque()  # their times, within the last period
        # Children that have failed or returned by themselves, with their errors, for `_watch`.
        self._endings: deque[tuple[Child, Exception | None]] = deque()
        self._changed = trio.Event()
        self._failure: Exception | None = None
        self._nursery: trio.Nursery | None = None  # while the supervisor runs
        self._added: set[Child] = set()  # children that `start_child` has added
        for child in self._children:
            self._add_node(child)

    def _add_node(self, child: Child) -> None:
        """Add a child to the live tree."""
        if child.own_node is None:
            child.node = self._node.child(child.name, child.inbox)
        else:
            child.node = child.own_node
            self._node.children.append(child.node)

    def start_child(self, child: Child) -> None:
        """Add a child, without waiting for its start; before `run`, it starts with the others.

        It is supervised like the others, and removed from the tree once it has ended for good.
        """
        self._children.append(child)
        self._added.add(child)
        self._add_node(child)
        if self._nursery is not None:
            self._nursery.start_soon(self._start, [child])

    def _remove(self, child: Child) -> None:
        if child in self._added:
            self._added.remove(child)
            self._children.remove(child)
            self._node.children.remove(child.node)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the children.

        Raises:
            ExceptionGroup: named after the child that could not be restarted.
        """
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                try:
                    self._node.state = ActorState.STARTING
                    if await self._start(self._children):
                        self._node.state = ActorState.RUNNING
                        task_status.started()
                        await self._watch()
                finally:
                    with trio.CancelScope(shield=True):
                        self._node.state = ActorState.STOPPING
                        await self._stop(self._children)
                        self._note_last_failures()
                        self._node.state = ActorState.STOPPED
                        nursery.cancel_scope.cancel()  # children that are still starting
        finally:
            if self._failure is not None:
                self._node.state = ActorState.FAILED
                raise self._failure

    async def _watch(self) -> None:
        while self._failure is None and (
            self._is_dynamic
            or self._endings
            or any(child.node.state is ActorState.RUNNING for child in self._children)
        ):
            await self._changed.wait()
            self._changed = trio.Event()
            while self._endings and self._failure is None:
                child, error = self._endings.popleft()
                await self._handle_end(child, error)

    async def _handle_end(self, child: Child, error: Exception | None) -> None:
        if error is not None:
            self._on_failure(child.name, error)
        if child.restart is Restart.TEMPORARY or (
            child.restart is Restart.TRANSIENT and error is None
        ):
            self._remove(child)
            return
        if error is None:
            error = ChildEnded(f"{child.name} returned")
        if not self._may_restart():
            self._fail(child, error)
            return
        restarted = self._restarted_with(child)
        await self._stop(restarted)
        self._endings = deque((one, end) for one, end in self._endings if one not in restarted)
        for one in restarted:
            one.node.restarts += 1
        await self._start(restarted)

    def _restarted_with(self, child: Child) -> list[Child]:
        if self._strategy is Strategy.ONE_FOR_ONE:
            return [child]
        return [one for one in self._children if one.restart is not Restart.TEMPORARY]

    def _note_last_failures(self) -> None:
        """Report children that failed while they were stopped; the first such failure is raised."""
        for child, error in self._endings:
            if error is not None:
                self._on_failure(child.name, error)
                if self._failure is None and child.restart is not Restart.TEMPORARY:
                    self._fail(child, error)
        self._endings.clear()

    def _may_restart(self) -> bool:
        now = trio.current_time()
        while self._restarts and self._restarts[0] <= now - self._period:
            self._restarts.popleft()
        if len(self._restarts) >= self._burst:
            return False
        self._restarts.append(now)
        return True

    def _fail(self, child: Child, error: Exception) -> None:
        self._failure = ExceptionGroup(f"{self._node.name}: {child.name} failed", [error])
        self._changed.set()

    async def _start(self, children: Sequence[Child]) -> bool:
        """Start children in order; returns False, and ends the supervisor, if one cannot start."""
        nursery = self._nursery
        assert nursery is not None
        for child in tuple(children):  # others may be added meanwhile
            if child.inbox is not None and child.inbox.closed:
                child.inbox.reopen()
            child.scope = trio.CancelScope()
            child.ended = trio.Event()
            child.node.state = ActorState.STARTING
            try:
                await nursery.start(self._run_child, child)
            except Exception as error:
                self._note_end(child, error)
                self._on_failure(child.name, error)
                self._fail(child, error)
                return False
            except BaseException:  # cancelled: the nursery has seen the child end already
                self._note_end(child, None)
                raise
            child.node.started_at = trio.current_time()
            if child.node.state is ActorState.STARTING:
                child.node.state = ActorState.RUNNING
        return True

    async def _run_child(self, child: Child, *, task_status: trio.TaskStatus[Any]) -> None:
        status = _ShieldWhenStarted(child.scope, task_status)
        try:
            with child.scope:
                await child.run(task_status=status)
        except Exception as error:
            if not status.is_started:
                raise
            self._note_end(child, error)
            self._endings.append((child, error))
        else:
            if not status.is_started:
                task_status.started()
            cancelled = child.scope.cancelled_caught or child.node.state is ActorState.STOPPING
            self._note_end(child, None)
            if not cancelled:
                self._endings.append((child, None))
        self._changed.set()

    def _note_end(self, child: Child, error: Exception | None) -> None:
        child.node.state = ActorState.STOPPED if error is None else ActorState.FAILED
        if error is not None:
            child.node.last_error = describe(error)
        child.ended.set()

    async def _stop(self, children: Sequence[Child]) -> None:
        for child in reversed(children):
            if child.node.state not in (ActorState.RUNNING, ActorState.STARTING):
                continue
            child.node.state = ActorState.STOPPING
            if child.stop is not None:
                child.stop()
                with trio.move_on_after(child.grace):
                    await child.ended.wait()
            child.scope.cancel()
            await child.ended.wait()


class _ShieldWhenStarted:
    """Passes on `started`, and from then on shields the child from cancellation outside.

    If the cancellation came first, the child is not shielded: Trio then leaves it to the task that
    starts it, which waits for it to end.
    """

    def __init__(self, scope: trio.CancelScope, inner: trio.TaskStatus[Any]) -> None:
        self._scope = scope
        self._inner = inner
        self.is_started = False

    def started(self, value: Any = None) -> None:
        self.is_started = True
        is_cancelled = trio.current_effective_deadline() == -math.inf
        self._scope.shield = not is_cancelled
        self._inner.started(value)


def describe(error: BaseException) -> str:
    """One line about an error: that of a group lists the errors inside it."""
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(describe(inner) for inner in error.exceptions)
    return f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
