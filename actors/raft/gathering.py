"""Whether a leader sends new entries at once, or waits for more to go with them.

A message with one entry costs the members nearly as much processor time as one with ten. Where
processors are idle, sending at once is quickest all the same. Where they are busy, members wait for
them longer than for each other. There a leader sends the next entries when those before them are
committed, so that all that come in between share one message and one write.
Source: John Nagle, RFC 896, which does the same for small packets.
"""

from __future__ import annotations

from collections.abc import Callable

from trioetcd.actors.raft.log import Log

GATHERED = 16  # entries that are sent without waiting: more of them share little more


class Gathering:
    """The entries of one leadership that are held back: those after `sent`."""

    def __init__(self, log: Log, is_busy: Callable[[], bool]) -> None:
        self._log = log
        self._ask_busy = is_busy
        self.is_busy = False
        self.sent = 0  # index of the last entry that may be written and sent

    def check_processors(self) -> None:
        """Called with each heartbeat."""
        self.is_busy = self._ask_busy()

    def release(self) -> int:
        """Return the index up to which entries are to be sent now."""
        log = self._log
        waiting = log.last_index - self.sent
        if not self.is_busy or log.committed >= self.sent or waiting >= GATHERED:
            self.sent = log.last_index
        return self.sent
