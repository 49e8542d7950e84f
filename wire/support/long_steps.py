"""Counts steps of the event loop that take too long, by kind.

All tasks wait for such a step, also those of other members in the same program.  So there is one
counter for each event loop, and code whose steps may be long reports when they began.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import trio

LONG_SECONDS = 0.02


@dataclass(slots=True)
class Kind:
    """Long steps of one kind."""

    count: int = 0
    longest: float = 0.0  # in seconds


class LongSteps:
    """The long steps of one event loop, by kind."""

    def __init__(self, now: Callable[[], float]) -> None:
        """`now` is Trio's clock, which can be read on any thread."""
        self.kinds: dict[str, Kind] = {}
        self.now = now

    def ended(self, kind: str, began: float) -> None:
        """Report the end of a step that began at the Trio time `began`."""
        took = self.now() - began
        if took > LONG_SECONDS:
            found = self.kinds.setdefault(kind, Kind())
            found.count += 1
            found.longest = max(found.longest, took)


_of_this_loop: trio.lowlevel.RunVar[LongSteps] = trio.lowlevel.RunVar("long steps")


def long_steps() -> LongSteps:
    """Return the counter of the event loop that runs the caller."""
    try:
        return _of_this_loop.get()
    except LookupError:
        found = LongSteps(trio.lowlevel.current_clock().current_time)
        _of_this_loop.set(found)
        return found
