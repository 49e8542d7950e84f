"""The timers of all connections of one port, in one task.

Most timers of a connection never expire.  A task or a cancel scope for each would cost more than
the connection's first call.
"""

import heapq
import math
from collections.abc import Callable
from itertools import count

import trio

CALLS_IN_PASS = 64  # of the event loop; the timers of thousands of connections may expire together
SPARE_ENTRIES = 256  # outdated ones that the heap may have in addition to one for each timer

type Callback = Callable[[], object]


class Timers:
    """Calls functions at their deadlines while `run` is running.

    Invariant: each timer has an entry in `_heap`.  Entries hold only the timer's number, so an
    outdated entry does not keep a closed connection in memory.
    """

    def __init__(self) -> None:
        self._heap: list[tuple[float, int]] = []  # deadlines in Trio's time, with numbers
        self._callbacks: dict[int, Callback] = {}
        self._numbers = count(1)
        self._wait = trio.CancelScope()

    def call_at(self, deadline: float, callback: Callback) -> int:
        """Start a timer, and return its number, which is never 0.  `callback` must not raise."""
        number = next(self._numbers)
        self._callbacks[number] = callback
        heapq.heappush(self._heap, (deadline, number))
        if deadline < self._wait.deadline:
            self._wait.deadline = deadline
        return number

    def cancel(self, number: int) -> None:
        """Stop a timer; does nothing if there is none with this number."""
        self._callbacks.pop(number, None)
        if len(self._heap) > 2 * len(self._callbacks) + SPARE_ENTRIES:
            self._heap = [entry for entry in self._heap if entry[1] in self._callbacks]
            heapq.heapify(self._heap)

    async def run(self) -> None:
        while True:
            with trio.move_on_at(self._next_deadline()) as self._wait:
                await trio.sleep_forever()
            now = trio.current_time()
            for _ in range(CALLS_IN_PASS):
                if self._next_deadline() > now:
                    break
                self._callbacks.pop(heapq.heappop(self._heap)[1])()

    def _next_deadline(self) -> float:
        while self._heap and self._heap[0][1] not in self._callbacks:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else math.inf
