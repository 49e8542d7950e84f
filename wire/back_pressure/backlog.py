"""Back-pressure for responses: how many of their bytes a member holds for its clients.

1. A connection is always read, and no call is refused because of unsent bytes.
2. A call that may return much is admitted to an `Account` of its connection before its response is
   built, and waits while that account is full.  Short and long responses have an account each, so a
   list delays no get or update.  Calls that return little never wait.
3. Events of a watch wait while the streams of its connection have much unsent.  Streams that the
   client does not read delay no stream that it reads.
4. When the connections whose clients lag hold more than TOTAL_BYTES together, the one that holds
   most and reads least is closed.  Each kind of `Reader` pays for itself, so a large response is
   not given up for many small ones that nobody reads.  A large event that many connections
   share counts once.
5. A client also lags if it sends its unfinished requests as slowly.  Requests that wait for the
   member, for a window or in the socket never make a client lag.

Pure: callers pass the time or the clock.
"""

from __future__ import annotations

import math
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable
from enum import IntEnum
from itertools import cycle, repeat
from typing import Any, TypeVar

# Sizes are not known in advance, so a call reserves one of these until it is answered.
VALUE_BYTES = 1 << 20  # for each value that it may return
LIST_BYTES = 32 << 20  # for a response of any length
RESERVED_BYTES = 128 << 20  # in one account; further calls wait
# Unsent bytes at which an account is full.
SHORT_BYTES, LONG_BYTES, STREAMS_BYTES = 8 << 20, 1 << 20, 8 << 20
LITTLE_BYTES = 16 << 10  # that any stream may have unsent
SHARED_BYTES = 64 << 10  # of a piece of a message, from which its sharers are counted

TOTAL_BYTES = 512 << 20  # of all connections that lag
OWN_PART = 8  # each kind of `Reader` may hold TOTAL_BYTES / OWN_PART, whatever the others hold
REPORT_SECONDS = 1.0  # between two reports of a connection that holds bytes, at most
JUDGED_SECONDS = 0.25  # for which a connection has held bytes before it can lag
SOCKET_BYTES = 4 << 20  # that the kernel may accept although the client reads nothing
RATE_SECONDS = 5.0  # over which reading is averaged; a client lags if it needs longer for the rest
FROZEN_RATE = 65_536 / RATE_SECONDS  # bytes a second, below which a client reads next to nothing
SLOW_CHECKS = 3  # in a row in which a client sends too little; then its requests count

T = TypeVar("T")


class Reader(IntEnum):
    """What is known of a client that lags; the first kind has the first claim to TOTAL_BYTES."""

    SLOW = 0
    # In a client's first RATE_SECONDS the delay may be the member's own.
    NEW_SLOW = 1
    NEW_FROZEN = 2
    FROZEN = 3


class Account:
    """One kind of response on a connection: its unsent bytes, and the calls that will add more.

    Invariant: a call is admitted or waits, never both, from `admit` until `leave`.
    """

    __slots__ = (
        "_admitted",
        "_from_newest",
        "_reserved",
        "limit",
        "request_bytes",
        "unsent",
        "waiting",
    )

    def __init__(self, limit: float, *, both_ends: bool = False) -> None:
        """Waiting calls are admitted in order; with `both_ends`, the newest and oldest in turn."""
        self._from_newest = cycle((True, False)) if both_ends else repeat(False)
        self.limit = limit
        self.unsent = 0  # bytes; after lowering it, call `advance`
        self.waiting: OrderedDict[Any, tuple[int, int, Callable[[Any], object]]] = OrderedDict()
        self.request_bytes = 0  # of the waiting calls
        self._admitted: dict[object, int] = {}
        self._reserved = 0

    @property
    def is_full(self) -> bool:
        """If not, a response that is built in this very step needs no admission."""
        return self.unsent >= self.limit

    def admit(self, call: T, size: int, request_bytes: int, resume: Callable[[T], object]) -> bool:
        """Reserve `size` bytes for a call's response; False if the call has to wait.

        `resume` gets it once it is admitted, and must only schedule the work.  It may ask again.
        """
        earlier = self._admitted.pop(call, 0)
        self._reserved -= earlier
        has_turn = earlier or (not self.waiting and self._reserved < RESERVED_BYTES)
        if has_turn and self.unsent < self.limit:
            self._admitted[call] = size
            self._reserved += size
            return True
        self.waiting[call] = size, request_bytes, resume
        self.request_bytes += request_bytes
        return False

    def leave(self, call: object) -> None:
        """Forget a call that is answered or cancelled.  Add its response to `unsent` first."""
        self._reserved -= self._admitted.pop(call, 0)
        if self.waiting:
            if call in self.waiting:
                self.request_bytes -= self.waiting.pop(call)[1]
            self.advance()

    def advance(self) -> None:
        """Admit waiting calls as far as there is capacity."""
        while self.waiting and self._reserved < RESERVED_BYTES and not self.is_full:
            call, (size, request_bytes, resume) = self.waiting.popitem(last=next(self._from_newest))
            self.request_bytes -= request_bytes
            self._admitted[call] = size
            self._reserved += size
            resume(call)


class Backlog:
    """What one connection holds for its client."""

    def __init__(
        self, total: Backlogs | None = None, close: Callable[[int], object] = lambda held: None
    ) -> None:
        """`close` closes the connection, when `total` has chosen it; it gets the bytes held."""
        self.short = Account(SHORT_BYTES)  # also all frames that wait only for the socket
        self.long = Account(LONG_BYTES)
        self.streams = Account(STREAMS_BYTES)  # see `accepts`
        self.stalled = 0  # bytes of `streams` that wait for their own window, while it is full
        self.held = 0  # bytes, at the last report
        self.received = 0  # bytes of input; `check_input` resets it
        self.expansion = 0  # unsent bytes by which shared pieces have grown as JSON
        self.close = close
        self._total = total or Backlogs()
        self._is_over = False
        self._shared: list[tuple[int, int]] = []  # identity and least unsent bytes; see `share`
        self._slow_checks = 0  # in a row
        self._overdue = 0  # bytes of the requests of a client that sends too little
        self._unsent = 0  # bytes, at the last report
        self._began = 0.0  # since when bytes are unsent
        self._since = 0.0  # the same, but moved on to keep the average recent
        self._read = 0.0  # bytes that the client has taken since then
        self._doubtful = 0.0  # of those, that may only have filled its socket
        self._read_at = 0.0  # when it last took any

    @property
    def has_capacity(self) -> bool:
        """Whether a stream that has nothing unsent may add any message."""
        return self.streams.unsent - self.stalled < self.streams.limit

    def accepts(self, size: int, unsent: int) -> bool:
        """Whether a stream that has `unsent` bytes may add a message of `size` bytes."""
        if not self.streams.is_full or unsent + size <= LITTLE_BYTES:
            return True
        return not unsent and self.has_capacity

    def share(self, pieces: Iterable[bytes]) -> None:
        """A stream has added bytes that other connections may hold, too, without a copy."""
        for piece in pieces:
            if len(piece) >= SHARED_BYTES and not self._is_over:
                self._shared.append((id(piece), len(piece)))
                self._total.sharers[id(piece)] += 1

    def _drop_shared(self, count: int) -> None:
        """Forget the oldest `count` shared bytes."""
        shared, sharers = self._shared, self._total.sharers
        while shared and count >= shared[0][1]:
            identity, size = shared.pop(0)
            count -= size
            sharers[identity] -= 1
            if not sharers[identity]:
                del sharers[identity]
        if shared:
            shared[0] = shared[0][0], shared[0][1] - count

    @property
    def _shared_bytes(self) -> int:
        return sum(size for _, size in self._shared)

    def report(self, read: int, clock: Callable[[], float]) -> None:
        """Apply the rule after a write, of which the client has taken `read` bytes.

        Call it at least every REPORT_SECONDS while `held` is not 0.
        """
        short, long = self.short, self.long
        if short.waiting or long.waiting:
            short.advance()
            long.advance()
        if self._shared or self.expansion:
            grown = min(read, self.expansion)
            self.expansion = min(self.expansion - grown, self.streams.unsent + short.unsent)
            self._drop_shared(max(read - grown, self._shared_bytes - self.streams.unsent))
        unsent = short.unsent + long.unsent + self.streams.unsent
        if not (unsent or self.held or self._overdue) or self._is_over:
            return
        now = clock()
        if not self._unsent:
            self._began = self._since = self._read_at = now
            self._read, self._doubtful = 0.0, SOCKET_BYTES
        else:
            self._average(read, now)
        self._unsent = unsent
        held = unsent and unsent + short.request_bytes + long.request_bytes
        for identity, size in self._shared:
            sharers = self._total.sharers[identity]
            held -= size * (sharers - 1) // sharers
        self._total.update(self, held + self._overdue)
        self._total.enforce(now)

    def _average(self, read: int, now: float) -> None:
        if read:
            self._read += read
            self._read_at = now
        if now - self._since > RATE_SECONDS:
            kept = RATE_SECONDS / (now - self._since)
            self._read *= kept
            self._doubtful *= kept
            self._since = now - RATE_SECONDS

    def check_input(
        self, unfinished: int, others: int, has_input: bool, clock: Callable[[], float]
    ) -> None:
        """Apply the rule to `unfinished` bytes of requests whose rest the client is free to send.

        Call it every REPORT_SECONDS, up to and including the first time that there are none.
        `others` are bytes of requests that may be waiting for them.  `has_input` says that bytes
        wait in the socket.  Time is counted in checks, so that a pause of the member is not taken
        for one of the client.
        """
        share = (self._slow_checks + 1) * REPORT_SECONDS / RATE_SECONDS
        if unfinished and not has_input and self.received < LITTLE_BYTES + unfinished * share:
            self._slow_checks += 1
        else:
            self._slow_checks = self.received = 0
        self._overdue = unfinished + others if self._slow_checks >= SLOW_CHECKS else 0
        self.report(0, clock)

    def end(self) -> None:
        """The connection has closed."""
        self._is_over = True
        self._drop_shared(self._shared_bytes)
        self._total.update(self, 0)

    def lag(self, now: float) -> float:
        """The seconds in which the client would read what is unsent; 0 until that can be told."""
        if self._overdue:
            return math.inf
        return 0.0 if now - self._since < JUDGED_SECONDS else self._unsent / self._rate(now)

    def reader(self, now: float) -> Reader:
        if self._overdue:
            return Reader.FROZEN
        is_new = now - self._began < RATE_SECONDS
        if self._rate(now) < FROZEN_RATE:
            return Reader.NEW_FROZEN if is_new else Reader.FROZEN
        return Reader.NEW_SLOW if is_new else Reader.SLOW

    def _rate(self, now: float) -> float:
        """Bytes a second.  A socket that still takes bytes is not full, so they all count."""
        has_paused = now - self._read_at >= JUDGED_SECONDS / 2
        return max(self._read - self._doubtful * has_paused, 1) / (now - self._since)


class Backlogs:
    """The backlogs of all connections of a server.  Invariant: `held` is the sum of theirs."""

    def __init__(self, limit: int = TOTAL_BYTES) -> None:
        self.limit = limit
        self.held = 0
        self.peak = 0  # of `held`, since its reader last reset it
        self.admitted = 0  # bytes of large requests; see `RequestAdmission`
        self.sharers: Counter[int] = Counter()  # connections, by the identity of a piece
        self._holders: dict[Backlog, None] = {}
        self._enforced_at = -math.inf

    def update(self, backlog: Backlog, held: int) -> None:
        self.held += held - backlog.held
        backlog.held = held
        if held:
            self.peak = max(self.peak, self.held)
            self._holders[backlog] = None
        else:
            self._holders.pop(backlog, None)

    def enforce(self, now: float) -> None:
        """Close the worst of the lagging connections until the rest are within the limit."""
        if self.held <= self.limit or now < self._enforced_at + JUDGED_SECONDS / 4:
            return
        self._enforced_at = now  # thousands of connections may report in one pass
        lagging: dict[Reader, list[Backlog]] = {kind: [] for kind in Reader}
        for backlog in self._holders:
            if backlog.lag(now) > RATE_SECONDS:
                lagging[backlog.reader(now)].append(backlog)
        free_bytes = self.limit
        for backlogs in lagging.values():
            free_bytes -= self._close_worst(backlogs, free_bytes, now)

    def _close_worst(self, backlogs: list[Backlog], free_bytes: int, now: float) -> int:
        """Close connections of one kind until the rest fit, and return the bytes that these hold.

        With any bytes free, the long responses of the worst one fit, so a list of any size can be
        read.
        """

        def badness(backlog: Backlog) -> float:
            # Among clients that read next to nothing, only the bytes count.
            return backlog.held * min(backlog.lag(now), backlog.held / FROZEN_RATE)

        total = sum(backlog.held for backlog in backlogs)
        for worst in sorted(backlogs, key=badness, reverse=True):
            if total <= self.limit // OWN_PART or (
                free_bytes > 0 and total <= free_bytes + worst.long.unsent
            ):
                break
            held = worst.held
            total -= held
            worst.end()
            worst.close(held)
        return total
