"""Moves the exceptions of signal handlers to a place where they do no harm.

Python raises such an exception, usually from `sys.exit`, in whatever code the main thread runs.  In
an event loop or in the client it would lose a task or corrupt a connection, and in a job it would
pass for the job's own result.  So while a Trio or asyncio client is open in the main thread, the
program's handlers are wrapped.  They still run at once, and only their exceptions are redirected.

An exception is raised from the client's block, if that block is around the code that uses the
client.  An asyncio client may instead have been opened by another task, which may even have ended.
The exception is then postponed to the first harmless place, as if the signal had come a bit later.

Nothing is redirected if the signal arrives in one of the program's own coroutines, or while asyncio
waits for events.  In asyncio, `SystemExit` and `KeyboardInterrupt` come out of the loop as usual.
"""

import inspect
import signal
import sys
from _signal import getsignal  # type: ignore[import-not-found]  # without the slow enums
from collections.abc import Callable
from contextvars import ContextVar
from enum import Enum, auto
from threading import current_thread, main_thread
from types import FrameType
from typing import Any, NamedTuple, Protocol, Self

import trio

from trioetcd.process import forks
from trioetcd.process.c_handlers import SignalAction
from trioetcd.process.clocks import is_time_virtual
from trioetcd.wire.support.portability import os_processes

STUCK_SECONDS = 1.0  # if the loop has not run for this long, a further exception is raised in place
BUSY_PASSES = 16  # of Trio's loop between two looks; each costs a few percent of a local call
EXITS = (SystemExit, KeyboardInterrupt)
# On Windows the enum also has the console's events, which are not signals.
_SIGNALS = tuple(sorted(signal.valid_signals().intersection(signal.Signals)))
_FRAGILE_PACKAGES = {"trio", "asyncio", "trioetcd"}
# Where asyncio waits on Windows.  An exception after its first line could lose a completed read.
_PROACTORS_WAIT = "IocpProactor.select"
_ASYNC_CODE = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


class _Route(Enum):
    """Where a handler's exception is raised, if it would do harm where the signal has arrived."""

    IN_PLACE = auto()  # there anyway: the loop is stuck, or this process is a forked child
    FROM_TRIO_BLOCK = auto()  # the Trio client's block is cancelled, and raises it at its end
    FROM_ASYNCIO_BLOCK = auto()  # the same for an asyncio client's block around its callers
    OUT_OF_LOOP = auto()  # from a callback of asyncio, which lets only `EXITS` escape
    POSTPONED = auto()  # at the first harmless place, because no block is around the callers


class _Scan(NamedTuple):
    """What decides whether the handlers need an update."""

    has_clients: bool
    handlers: tuple[Any, ...]  # in the order of `_SIGNALS`


class Host(Protocol):
    def __call__(self, function: Callable[[], None], seconds: float = 0, /) -> bool:
        """Have the asyncio loop call a function after so many seconds; False if no loop runs."""


are_left_alone = False
is_in_job = ContextVar("is_in_job", default=False)
call_in_host = trio.lowlevel.RunVar[Host | None]("host", None)  # if Trio is a loop's guest
# For an asyncio client that is being opened: whether its block is still around all of its callers.
encloses_callers = ContextVar[Callable[[], bool]]("encloses_callers", default=lambda: True)


def leave_signals_alone() -> None:
    """Keep all clients of this process from wrapping or exchanging its signal handlers.

    Call it before you open a Trio or asyncio client or node.  The blocking client needs no call.

    In return, your handlers must not raise exceptions while such a client is open in the main
    thread.  An exception, including that of `sys.exit`, can then break the client, so that its
    leases are left to expire, and can count as the result of a job.  In asyncio, the same applies
    to a Ctrl-C that raises KeyboardInterrupt, as the second one does under `asyncio.run`.
    """
    global are_left_alone
    are_left_alone = True


class SignalReceiver:
    """`with`, around a client: a redirected exception calls `interrupt`, and is raised at the end.

    The outermost client receives the exception.
    """

    def __init__(self, interrupt: Callable[[], None]) -> None:
        self._interrupt = interrupt
        self._process_flag = forks.process_flag()
        self._token = trio.lowlevel.current_trio_token()
        self._call_in_host = call_in_host.get()
        self._encloses_callers = encloses_callers.get()
        self._error: BaseException | None = None
        self._pending_since: float | None = None  # of an exception that the loop has yet to take up

    def __enter__(self) -> Self:
        if current_thread() is main_thread() and not is_time_virtual() and not are_left_alone:
            _receivers.append(self)
            if self._call_in_host is None:  # a guest updates the handlers between its steps
                trio.lowlevel.add_instrument(_rescan)
                update_handlers()
        return self

    def __exit__(self, *_: object) -> None:
        if self in _receivers:
            _receivers.remove(self)
            if not _receivers and self._call_in_host is None and trio.lowlevel.in_trio_run():
                trio.lowlevel.remove_instrument(_rescan)
                update_handlers()
        if self._error is not None:
            raise self._error from None

    def redirect(self, error: BaseException) -> bool:
        """Called in a signal handler.  False if the exception has to be raised in place."""

        def deliver() -> None:
            self._pending_since = None
            if route is _Route.OUT_OF_LOOP:
                raise error
            self._interrupt()

        now = os_processes.steady_seconds()
        route = self._route_for(error, now)
        if route is _Route.IN_PLACE:
            return False
        if self._call_in_host is None:
            self._token.run_sync_soon(deliver)
        elif route is _Route.POSTPONED:
            return self._postpone(error, self._call_in_host, now)
        elif not self._call_in_host(deliver):
            return False
        self._note_pending(now)
        if route is not _Route.OUT_OF_LOOP:
            self._error = error
        return True

    def _route_for(self, error: BaseException, now: float) -> _Route:
        is_stuck = self._pending_since is not None and now > self._pending_since + STUCK_SECONDS
        if is_stuck or not self._process_flag[0]:
            return _Route.IN_PLACE
        if self._call_in_host is None:
            return _Route.FROM_TRIO_BLOCK
        if isinstance(error, EXITS):
            return _Route.OUT_OF_LOOP
        return _Route.FROM_ASYNCIO_BLOCK if self._encloses_callers() else _Route.POSTPONED

    def _note_pending(self, now: float) -> None:
        if self._pending_since is None:
            self._pending_since = now

    def _postpone(self, error: BaseException, call_in_host: Host, now: float) -> bool:
        """Raise the exception in the program's next coroutine, or where the loop waits for events.

        A profile function is Python's only way to raise in code that has yet to run.  If a
        profiler is in the way, or no such place comes, the loop logs the exception instead.
        """

        def on_event(frame: FrameType, event: str, _: object) -> None:
            # Python also runs signal handlers when a C function has returned.
            is_harmless = event == "c_return" and not is_in_job.get() and not _is_fragile(frame)
            if is_harmless or (event == "call" and frame.f_code.co_qualname == _PROACTORS_WAIT):
                raise_once()

        def raise_once() -> None:
            if pending:
                self._pending_since = None
                if sys.getprofile() is on_event:
                    sys.setprofile(None)
                raise pending.pop()

        pending, can_watch = [error], sys.getprofile() is None
        if not call_in_host(raise_once, STUCK_SECONDS if can_watch else 0):
            return False
        self._note_pending(now)
        if can_watch:
            sys.setprofile(on_event)
        return True


class _Guard:
    """The wrapper of a signal handler."""

    def __init__(self, handler: Callable[[int, FrameType | None], object]) -> None:
        self.__wrapped__ = handler

    def __getattr__(self, name: str) -> Any:
        """Some programs find their web server through the handler's `__self__`."""
        return getattr(self.__wrapped__, name)

    def __call__(self, number: int, frame: FrameType | None) -> None:
        try:
            self.__wrapped__(number, frame)
        except BaseException as error:
            if not (_receivers and _would_harm(error, number, frame)):
                raise
            if _package_of(self.__wrapped__) == "trio" and not is_in_job.get():
                self.__wrapped__(number, None)  # without a frame, Trio interrupts its main task
            elif not _receivers[0].redirect(error):
                raise


def _would_harm(error: BaseException, number: int, frame: FrameType | None) -> bool:
    if signal.Signals(number).name == "SIGALRM" and not isinstance(error, EXITS):
        # A job may limit its own time, and a watchdog such as pytest-timeout must end any hang.
        return isinstance(error, Exception) and _is_fragile(frame)
    return is_in_job.get() or _is_fragile(frame)


def _is_fragile(frame: FrameType | None) -> bool:
    """Whether this code runs for an event loop or the client, and not for a program's coroutine."""
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if module == "selectors" or module.startswith("trioetcd.cli."):
            return False  # asyncio is idle, or the program is one of our commands
        if module.partition(".")[0] in _FRAGILE_PACKAGES:
            return True
        if frame.f_code.co_flags & _ASYNC_CODE and module != "contextlib":
            return False
        frame = frame.f_back
    return False


def update_handlers() -> None:
    """Wrap the handlers that are not wrapped yet, or unwrap all of them if no client is open."""
    global _seen
    scan = _scan()
    if scan == _seen or current_thread() is not main_thread():
        return
    for number, handler in zip(_SIGNALS, scan.handlers, strict=True):
        if isinstance(handler, _Guard):
            if not _receivers:
                _exchange(number, handler.__wrapped__)
        elif _receivers and callable(handler) and _package_of(handler) not in ("asyncio", "uvloop"):
            _exchange(number, _Guard(handler))
    _seen = _scan()


def _scan() -> _Scan:
    return _Scan(bool(_receivers), tuple(map(getsignal, _SIGNALS)))


def follow_clients() -> None:
    """Like `update_handlers`, if only a client can have opened or closed since its last call."""
    if _seen is None or _seen.has_clients != bool(_receivers):
        update_handlers()


def _exchange(number: int, handler: Callable[[int, FrameType | None], object]) -> None:
    """Replace a Python handler, and keep the C handler in front of it, and the signal's flags."""
    action = SignalAction(number)
    signal.signal(number, handler)
    action.restore()


def _package_of(handler: object) -> str:
    function = getattr(handler, "func", handler)  # of a `partial`
    return str(getattr(function, "__module__", "")).partition(".")[0]


class _Rescan(trio.abc.Instrument):
    """Looks for new handlers before the loop sleeps, and now and then while it is busy."""

    _passes = 0

    def before_io_wait(self, timeout: float) -> None:
        self._passes += 1
        if timeout or self._passes >= BUSY_PASSES:
            self._passes = 0
            update_handlers()


_rescan = _Rescan()
_receivers: list[SignalReceiver] = []
_seen: _Scan | None = None  # after the last update
forks.after_fork(_receivers.clear)
