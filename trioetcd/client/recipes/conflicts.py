"""How often an STM or an increment tries again after a conflict, and how long it waits first."""

from collections import OrderedDict
from math import inf
from random import Random
from weakref import WeakValueDictionary

import trio

MAX_ATTEMPTS = 1000
FIRST_PAUSE, MAX_PAUSE = 0.001, 0.2  # seconds at most, before the next attempt
TURN_SECONDS = 10.0  # at most, to wait in a line that stands still before trying anyway


def conflict_pause(conflicts: int, rng: Random) -> float:
    """The seconds to wait after so many conflicts.  The first conflict needs no pause."""
    longest = min(FIRST_PAUSE * 2 ** min(conflicts - 1, 30), MAX_PAUSE)
    return rng.uniform(0, longest) if conflicts > 1 else 0


class RetryOrder:
    """Lets STMs of one client that had a conflict about a key try again one at a time, in order.

    So each needs two or three attempts, however many compete, and none is overtaken.  Conflicts
    with other clients are only avoided by random pauses.
    """

    def __init__(self) -> None:
        self._lines: WeakValueDictionary[bytes, _Line] = WeakValueDictionary()

    def join(self, key: bytes) -> Turn:
        return Turn(self._lines.setdefault(key, _Line()))


class _Line:
    def __init__(self) -> None:
        self.turns: OrderedDict[Turn, trio.Event] = OrderedDict()  # the first one may try
        self.answered_at = -inf  # the last response to a commit of the first one

    @property
    def first(self) -> Turn | None:
        return next(iter(self.turns), None)


class Turn:
    """A place in the line of a key, until `leave`."""

    def __init__(self, line: _Line) -> None:
        self._line = line
        line.turns[self] = trio.Event()

    async def wait(self, seconds: float) -> bool:
        """Wait until this turn is the first, and return whether it had to wait.

        It leaves a line that has stood still for `seconds`, because in an outage each earlier task
        takes that long to fail, and an STM may wait inside the first one.  A limit on the whole
        wait would make all tasks of a long line try at once, and conflict again.
        """
        line, arrived_at = self._line, trio.current_time()
        has_to_wait = line.first is not self
        while line.first is not self:
            deadline = max(arrived_at, line.answered_at) + min(seconds, TURN_SECONDS)
            if trio.current_time() >= deadline:
                self.leave()
                break
            with trio.move_on_at(deadline):
                await line.turns[self].wait()
        return has_to_wait

    def note_response(self) -> None:
        if self._line.first is self:
            self._line.answered_at = trio.current_time()

    def leave(self) -> None:
        self._line.turns.pop(self, None)
        if (first := self._line.first) is not None:
            self._line.turns[first].set()
