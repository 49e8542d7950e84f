"""Writes log lines on a thread, so that a hung disk or a full pipe cannot freeze a member."""

import queue
import threading
from collections.abc import Callable

WAIT_SECONDS = 0.02  # for a line, unless the output is behind already
EXIT_SECONDS = 2.0  # for the remaining lines
MAX_WAITING_LINES = 10_000  # further lines are dropped


class LogThread:
    """The caller waits briefly for each line, so that a crash normally loses none."""

    def __init__(self) -> None:
        self.dropped = 0  # lines; the owner resets it when it has reported them
        self._lines: queue.SimpleQueue[tuple[Callable[[], None], threading.Event] | None]
        self._lines = queue.SimpleQueue()
        self._last_written = threading.Event()
        self._last_written.set()
        self._thread = threading.Thread(target=self._work, name="log", daemon=True)
        self._thread.start()

    @property
    def is_behind(self) -> bool:
        return not self._last_written.is_set()

    def submit(self, write: Callable[[], None]) -> None:
        """Have a line written after the earlier ones.  `write` must not raise."""
        if self._lines.qsize() >= MAX_WAITING_LINES:
            self.dropped += 1
            return
        seconds = 0 if self.is_behind else WAIT_SECONDS
        written = self._last_written = threading.Event()
        self._lines.put((write, written))
        written.wait(seconds)

    def close(self) -> None:
        self._lines.put(None)
        self._thread.join(EXIT_SECONDS)

    def _work(self) -> None:
        for write, written in iter(self._lines.get, None):
            write()
            written.set()
