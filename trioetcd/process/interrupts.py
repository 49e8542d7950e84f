"""Delays Ctrl-C until code that must not be interrupted has ended.

`signals.py` cannot wrap the handler of `asyncio.run`, which removes that handler at its end only if
it is still installed itself.  The handler cancels a task, and raises KeyboardInterrupt at a second
Ctrl-C.  So the asyncio client replaces it while it works on Trio's state.
"""

from signal import SIGINT, getsignal, raise_signal, signal
from threading import current_thread, main_thread
from types import FrameType
from typing import Any, ClassVar, Self

from trioetcd.process import signals
from trioetcd.process.c_handlers import SignalAction, handler_address


class Undisturbed:
    """Ctrl-C takes effect at the end of the block, since in between it would break Trio."""

    _pythons_address: ClassVar[int | None] = None  # of its C function for signals, once it is known

    def __init__(self, *, always: bool = False) -> None:
        """`always`: even after `leave_signals_alone`."""
        is_allowed = always or not signals.are_left_alone
        # Signals reach the main thread only, and a handler that is not Python's cannot be restored.
        self._is_needed = (
            is_allowed and current_thread() is main_thread() and getsignal(SIGINT) is not None
        )
        self._interrupted: list[FrameType | None] = []
        self._c_handler: SignalAction | None = None

    def __enter__(self) -> Self:
        if self._is_needed:
            # This runs for each step of Trio, so the usual case avoids further system calls.
            handler = getsignal(SIGINT)
            usual = Undisturbed._pythons_address if callable(handler) else handler
            if handler_address(SIGINT) != usual:
                self._c_handler = SignalAction(SIGINT)
            self._handler: Any = signal(SIGINT, self._defer)
            if self._c_handler is not None:
                Undisturbed._pythons_address = handler_address(SIGINT)
                self._c_handler.restore()
        return self

    def _defer(self, _: int, frame: FrameType | None) -> None:
        self._interrupted = [frame]

    def __exit__(self, *_: object) -> None:
        if self._is_needed and getsignal(SIGINT) == self._defer:  # or the program has a new handler
            signal(SIGINT, self._handler)
            if self._c_handler is not None:
                self._c_handler.restore()
        self._deliver()

    def _deliver(self) -> None:
        if not self._interrupted:
            return
        frame = self._interrupted.pop()
        if callable(self._handler):  # called directly: an event loop has seen the signal already
            self._handler(SIGINT, frame)
        else:
            signal(SIGINT, self._handler)
            raise_signal(SIGINT)
