"""Admission of large requests: limits the bytes of unanswered requests on a connection.

Clients send large requests concurrently, and each is buffered until it is complete.  Without an
order all of them could be half received when the limit is reached, and none could ever be
completed.  So a request that needs more than its stream's initial window is admitted when all of it
fits, first come, first served, and only then its window is opened; see `request_limits.py`.

Requests that fit into the initial window need no admission.  That window is large, which saves most
requests a round trip; once a connection buffers many bytes, `shrink_windows` makes it small.
Source: RFC 9113 §6.9.2, §6.9.3.
"""

from collections.abc import Callable
from typing import Protocol

from trioetcd.wire.back_pressure.backlog import Backlogs
from trioetcd.wire.back_pressure.request_limits import may_admit
from trioetcd.wire.errors import Refused, Status

SMALL_WINDOW = 16_384  # bytes that a stream of a crowded connection begins with: one frame
CROWDED_PART = 4  # a connection is crowded when it buffers more than capacity / CROWDED_PART
OVERDRAFT = 16  # times the capacity, for requests that need no admission

BUFFER_FULL = Refused(
    Status.RESOURCE_EXHAUSTED, "grpc: too many bytes of incomplete requests on one connection"
)


class WaitingRequest(Protocol):
    """An incomplete request that may need admission."""

    def open_window(self) -> None:
        """Let the client send the rest."""
        ...


class RequestAdmission:
    """Admits the large requests of one connection.

    Invariant: all admitted requests together fit into the capacity, or there is only one.
    """

    def __init__(self, capacity: int, total: Backlogs, shrink_windows: Callable[[], None]) -> None:
        """`capacity` in bytes, for admitted requests; `shrink_windows` announces SMALL_WINDOW."""
        self.buffered_bytes = 0  # of requests that are not answered; of messages not received
        self.shrink_windows = shrink_windows
        self.max_bytes = capacity * OVERDRAFT  # exceeded only if the client ignores windows
        self._capacity = capacity
        self._total = total
        self.is_crowded = False
        self._admitted: dict[WaitingRequest, int] = {}  # with their sizes in bytes
        self._waiting: dict[WaitingRequest, int] = {}  # oldest first
        self._reserved = 0  # sum of `_admitted`

    @property
    def is_full(self) -> bool:
        """Whether more is buffered than a client can send without exceeding its windows."""
        return self.buffered_bytes > self.max_bytes

    def add(self, count: int) -> None:
        """Count bytes that came in."""
        self.buffered_bytes += count
        if self.buffered_bytes * CROWDED_PART > self._capacity and not self.is_crowded:
            self.is_crowded = True
            self.shrink_windows()

    def ask(self, request: WaitingRequest, size: int) -> None:
        """Open the window of a request of `size` bytes, now or when it fits."""
        if request in self._admitted:
            request.open_window()
        elif request not in self._waiting:
            self._waiting[request] = size
            self._admit()

    def leave(self, request: WaitingRequest) -> None:
        """Release the capacity of a request that is answered or closed, if it holds any."""
        if request in self._admitted:
            self._reserve(-self._admitted.pop(request))
        elif request in self._waiting:
            del self._waiting[request]
        self._admit()

    def _admit(self) -> None:
        while self._waiting:
            request, size = next(iter(self._waiting.items()))
            if not may_admit(size, self._reserved, self._capacity, self._total.admitted):
                break
            del self._waiting[request]
            self._admitted[request] = size
            self._reserve(size)
            request.open_window()

    def _reserve(self, size: int) -> None:
        self._reserved += size
        self._total.admitted += size
