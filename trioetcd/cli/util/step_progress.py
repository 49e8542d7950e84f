"""Shows which step a command of `util` has reached.  Unlike `cli/progress.py`, it needs no Trio."""

import sys
from contextlib import suppress
from math import inf
from time import monotonic

from trioetcd.cli.formatting import one_line, printable
from trioetcd.cli.terminal import CLEAR_LINE, LOGGED_SECONDS, REDRAW_SECONDS


class StepProgress:
    """Shows on standard error what is being done: in one line on a terminal, else line by line."""

    def __init__(self, *, only_if_long: bool = False) -> None:
        """With `only_if_long`, short work shows no steps, and neither does a file or a pipe."""
        self._is_terminal = sys.stderr.isatty()
        self._pause = REDRAW_SECONDS if self._is_terminal else LOGGED_SECONDS
        quiet_seconds = REDRAW_SECONDS if self._is_terminal else inf
        self._quiet_until = monotonic() + (quiet_seconds if only_if_long else 0)
        self._shown = ""
        self._next_at = 0.0

    def __call__(self, what: str, done: int, total: int) -> None:
        """`total` is 0 if it is unknown."""
        now = monotonic()
        if now < self._quiet_until or (what == self._shown and now < self._next_at):
            return
        self._next_at = now + self._pause
        self.show(what, done, total)

    def show(self, what: str, done: int, total: int) -> None:
        """Show a step at once, for a caller that paces its own updates."""
        self._shown = what
        text = one_line(f"{what}: {min(100 * done // total, 100)} %" if total else what)
        self._write(f"{CLEAR_LINE}{text}" if self._is_terminal else f"{text}\n")

    def note(self, text: str) -> None:
        self.close()
        self._write(f"{printable(text)}\n")

    def close(self) -> None:
        if self._is_terminal and self._shown:
            self._write(CLEAR_LINE)
        self._shown = ""

    def _write(self, text: str) -> None:
        with suppress(OSError):  # nobody reads standard error, which must not stop the work
            sys.stderr.write(text)
            sys.stderr.flush()
