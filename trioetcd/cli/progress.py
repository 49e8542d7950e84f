"""Tells the user how far long work has come, without disturbing a command's output."""

from contextlib import suppress
from typing import Self

import trio

from trioetcd.cli.console import Console
from trioetcd.cli.formatting import one_line
from trioetcd.cli.terminal import CLEAR_LINE, LOGGED_SECONDS, REDRAW_SECONDS

QUIET_SECONDS = 0.5  # before any progress is shown on a terminal


class Progress:
    """Shows progress in one line of standard error, if that is a terminal.

    Short work shows nothing.  The end of a `with` block clears the line.  A file or a pipe gets a
    line at times only with `is_logged`, because cron mails whatever a job prints.
    """

    def __init__(
        self, console: Console, quiet_seconds: float = QUIET_SECONDS, *, is_logged: bool = False
    ) -> None:
        self._console = console
        self._is_logged = is_logged and console.logs_progress
        self._is_terminal = console.stderr.isatty()
        self._due = trio.current_time() + (quiet_seconds if self._is_terminal else LOGGED_SECONDS)
        self._is_drawn = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.clear()

    def reach(self, what: str, done: int, total: int) -> None:
        if total:
            self.show(f"{what}: {100 * done // total} %")

    def show(self, text: str) -> None:
        now = trio.current_time()
        if now < self._due:
            return
        self._due = now + (REDRAW_SECONDS if self._is_terminal else LOGGED_SECONDS)
        if self._is_terminal:
            self._draw(one_line(text))
        elif self._is_logged:
            self._console.complain(text)

    def clear(self) -> None:
        """Make way for other output to the terminal."""
        if self._is_drawn:
            self._draw("")

    def _draw(self, text: str) -> None:
        self._is_drawn = bool(text)
        with suppress(OSError):  # the terminal has hung up, which must not stop the work
            self._console.stderr.write(f"{CLEAR_LINE}{text}".encode(errors="replace"))
            self._console.stderr.flush()
