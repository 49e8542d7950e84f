"""The timer of an HTTP/1.1 connection, which is set several times for each request.

Moving a cancel scope's deadline is slow.  So the scope only follows a deadline that comes closer,
and a task that wakes too early sleeps again.
"""

import math

import trio


class ConnectionTimer:
    """A deadline that any task may move, and for which one task waits."""

    def __init__(self) -> None:
        self._now = trio.lowlevel.current_clock().current_time
        self._due = math.inf  # Trio's time
        self._sleep = trio.CancelScope()

    @property
    def remaining(self) -> float:
        """The seconds until it expires; infinite while it is stopped."""
        return self._due - self._now()

    def start(self, seconds: float) -> None:
        """Replace the deadline."""
        self._due = self._now() + seconds
        if self._due < self._sleep.deadline:
            self._sleep.deadline = self._due

    def postpone(self, seconds: float) -> None:
        self._due += seconds

    def stop(self) -> None:
        self._due = math.inf

    async def wait(self) -> None:
        """Return when the timer expires, which stops it."""
        while True:
            with trio.CancelScope(deadline=self._due) as self._sleep:
                await trio.sleep_forever()
            if self._now() >= self._due:
                self.stop()
                return
