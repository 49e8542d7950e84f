"""Limits the memory that a member spends on responses which its clients have not read yet.

A request of twenty bytes can ask for a list of a hundred megabytes.  If a client sends many such
requests and reads slowly, or freezes, the responses pile up until the member runs out of memory.

The usual remedy is to stop reading that client's socket.  Here that would do harm, because one
HTTP/2 connection carries all calls of a client: the renewals of its leases would wait behind its
lists, and it would lose its locks.  Refusing calls would fail clients that are merely busy.  So the
member keeps reading, and protects itself in two other ways.

First, it delays building responses.  Each connection has a `Backlog`, which counts its unsent bytes
in three `Account`s: for short responses, for long ones, and for streams such as watches.  A list
therefore delays no get.  A call whose response may be large asks its account for admission:

    if backlog.long.admit(call, LIST_BYTES, len(request), resume):
        backlog.long.unsent += len(build_response(call))
        backlog.long.leave(call)
    # Otherwise the account calls `resume(call)` when the client has read enough.

A watch asks `Backlog.accepts` instead, and leaves its events in the store if the answer is no.
After each write to its socket, the connection lowers `unsent` and calls `Backlog.report`.

That bounds each connection, but not their sum.  So, second, the member closes connections as a last
resort.  The hard part is to choose them, since a healthy client in the middle of a large list holds
more than a frozen one.  `report` measures how fast the client reads.  A client *lags* if it would
need more than RATE_SECONDS for its unsent bytes, or if it sends a request as slowly.  When lagging
clients together hold more than TOTAL_BYTES, the server's `Backlogs` closes the connections that
hold most and read least.  A client that does not lag is never closed.

The module does no I/O, and callers pass the time or the clock.  docs/internals/back-pressure.md
shows how it fits in with the limits on requests.
"""

import math
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable
from enum import IntEnum
from itertools import cycle, repeat
from typing import Any

# Sizes are not known in advance, so a call reserves one of these until it is answered.
VALUE_BYTES = 1 << 20  # for each value that it may return
LIST_BYTES = 32 << 20  # for a response of any length
RESERVED_BYTES = 128 << 20  # in one account; further calls wait
# Unsent bytes at which an account is full.
SHORT_BYTES, LONG_BYTES, STREAMS_BYTES = 8 << 20, 1 << 20, 8 << 20
LITTLE_BYTES = 16 << 10  # any stream may have so much unsent, even if its account is full
SHARED_BYTES = 64 << 10  # the smallest piece of a message that `Backlog.share` tracks

TOTAL_BYTES = 512 << 20  # the limit for all lagging connections together
OWN_PART = 8  # each kind of `Reader` may hold TOTAL_BYTES / OWN_PART, whatever the others hold
REPORT_SECONDS = 1.0  # the longest time between two reports of a connection that holds bytes
JUDGED_SECONDS = 0.25  # a connection cannot lag before it has held bytes for so long
SOCKET_BYTES = 4 << 20  # the kernel may accept so much although the client reads nothing
RATE_SECONDS = 5.0  # over which reading is averaged; a client lags if it needs longer for the rest
FROZEN_RATE = 65_536 / RATE_SECONDS  # bytes a second, below which a client reads next to nothing
SLOW_CHECKS = 3  # a client lags if it sends too little in so many checks in a row


class Reader(IntEnum):
    """The kinds of lagging clients, in the order in which they may use up TOTAL_BYTES.

    Without this order, many frozen clients with small responses would get the connection of a slow
    client closed, only because its one response is larger than any of theirs.
    """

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
        # By call, the other arguments of its `admit`: size, request bytes and `resume`.
        self.waiting: OrderedDict[Any, tuple[int, int, Callable[[Any], object]]] = OrderedDict()
        self.request_bytes = 0  # of the waiting calls
        self._admitted: dict[object, int] = {}  # the bytes that each call has reserved
        self._reserved = 0  # their sum

    @property
    def is_full(self) -> bool:
        """Whether calls have to wait.  If not, a response that is built at once skips `admit`."""
        return self.unsent >= self.limit

    def admit[T](
        self, call: T, size: int, request_bytes: int, resume: Callable[[T], object]
    ) -> bool:
        """Reserve `size` bytes for a call's response; False if the call has to wait.

        A waiting call is passed to `resume` once it is admitted, which must only schedule the work.
        An admitted call may ask again with another size, and then skips the queue.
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
    """The bytes that one connection holds for its client, and how fast the client reads them.

    The connection itself updates each account's `unsent`, `stalled` and `received`, because a call
    for each change would be too slow.  The JSON gateway adds to `expansion`.

    Reading is measured anew in each *spell*: a period throughout which some bytes are unsent.
    """

    def __init__(
        self, total: Backlogs | None = None, close: Callable[[int], object] = lambda held: None
    ) -> None:
        """To close the connection, `total` calls `close` with the number of bytes that it holds."""
        self.short = Account(SHORT_BYTES)  # also all frames that wait only for the socket
        self.long = Account(LONG_BYTES)
        self.streams = Account(STREAMS_BYTES)  # events of watches; see `accepts`
        self.stalled = 0  # bytes of `streams` that wait for their own window, while it is full
        self.held = 0  # bytes, at the last report
        self.received = 0  # bytes of input; `check_input` resets it
        self.expansion = 0  # unsent bytes by which shared pieces have grown as JSON
        self.close = close
        self._total = total or Backlogs()
        self._is_over = False
        # For each shared piece, the oldest first: its `id`, and how many bytes are surely unsent.
        self._shared: list[tuple[int, int]] = []
        self._slow_checks = 0  # calls of `check_input` in a row that found too little input
        self._overdue = 0  # bytes of the requests of a client that sends too little
        self._unsent = 0  # bytes, at the last report
        self._spell_began_at = 0.0  # when the present spell began
        self._averaged_since = 0.0  # the start of the spell's last RATE_SECONDS
        self._read_bytes = 0.0  # bytes that the socket has taken in that period
        self._doubtful_bytes = 0.0  # so many of those may only have filled the kernel's buffers
        self._read_at = 0.0  # when the socket last took any bytes

    @property
    def has_capacity(self) -> bool:
        """Whether a stream that has nothing unsent may add any message."""
        return self.streams.unsent - self.stalled < self.streams.limit

    def accepts(self, size: int, unsent: int) -> bool:
        """Whether a stream that has `unsent` bytes may add a message of `size` bytes.

        A client may read some of its watches and ignore others.  So even if the ignored ones have
        filled the account, a stream that has sent everything may continue.
        """
        if not self.streams.is_full or unsent + size <= LITTLE_BYTES:
            return True
        return not unsent and self.has_capacity

    def share(self, pieces: Iterable[bytes]) -> None:
        """Note that a stream has added bytes which other connections may hold, too.

        A large event for a thousand watchers is in memory only once.  If each connection counted
        all of it, many would be closed for nothing, so each counts only its fraction.
        """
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
        """Note that the socket has taken `read` more bytes.

        This admits waiting calls, and may close this connection or others.
        Call it at least every REPORT_SECONDS while `held` is not 0.
        """
        short, long = self.short, self.long
        if short.waiting or long.waiting:
            short.advance()
            long.advance()
        if self._shared or self.expansion:
            # It is unknown which bytes were read.  They count against the expansion first, and then
            # against the oldest shared pieces.  Neither can exceed what is still unsent.
            grown = min(read, self.expansion)
            self.expansion = min(self.expansion - grown, self.streams.unsent + short.unsent)
            self._drop_shared(max(read - grown, self._shared_bytes - self.streams.unsent))
        unsent = short.unsent + long.unsent + self.streams.unsent
        if not (unsent or self.held or self._overdue) or self._is_over:
            return
        now = clock()
        if not self._unsent:
            self._spell_began_at = self._averaged_since = self._read_at = now
            self._read_bytes, self._doubtful_bytes = 0.0, SOCKET_BYTES
        else:
            self._average(read, now)
        self._unsent = unsent
        # The requests of waiting calls count only while there are unsent responses.
        held = unsent + short.request_bytes + long.request_bytes if unsent else 0
        for identity, size in self._shared:
            sharers = self._total.sharers[identity]
            held -= size * (sharers - 1) // sharers
        self._total.update(self, held + self._overdue)
        self._total.enforce(now)

    def _average(self, read: int, now: float) -> None:
        """Add `read` bytes to a moving average over the last RATE_SECONDS."""
        if read:
            self._read_bytes += read
            self._read_at = now
        if now - self._averaged_since > RATE_SECONDS:
            kept = RATE_SECONDS / (now - self._averaged_since)
            self._read_bytes *= kept
            self._doubtful_bytes *= kept
            self._averaged_since = now - RATE_SECONDS

    def check_input(
        self, unfinished: int, others: int, has_input: bool, clock: Callable[[], float]
    ) -> None:
        """Check whether the client lags because it leaves large requests unfinished.

        `unfinished` counts the bytes of requests whose rest the client is free to send.  Call this
        every REPORT_SECONDS, up to and including the first time that there are none.
        `others` are bytes of requests that may be waiting for them.  `has_input` says that bytes
        wait in the socket.  Time is counted in checks, so that a pause of the member is not taken
        for one of the client.
        """
        # `received` adds up over the slow checks.  A client keeps pace if it sends as much again as
        # is unfinished within RATE_SECONDS.
        share = (self._slow_checks + 1) * REPORT_SECONDS / RATE_SECONDS
        if unfinished and not has_input and self.received < LITTLE_BYTES + unfinished * share:
            self._slow_checks += 1
        else:
            self._slow_checks = self.received = 0
        self._overdue = unfinished + others if self._slow_checks >= SLOW_CHECKS else 0
        self.report(0, clock)

    def end(self) -> None:
        """Stop counting this connection, which has closed."""
        self._is_over = True
        self._drop_shared(self._shared_bytes)
        self._total.update(self, 0)

    def lag(self, now: float) -> float:
        """The seconds in which the client would read what is unsent; 0 until that can be told."""
        if self._overdue:
            return math.inf
        is_too_early = now - self._averaged_since < JUDGED_SECONDS
        return 0.0 if is_too_early else self._unsent / self._rate(now)

    def reader(self, now: float) -> Reader:
        if self._overdue:
            return Reader.FROZEN
        is_new = now - self._spell_began_at < RATE_SECONDS
        if self._rate(now) < FROZEN_RATE:
            return Reader.NEW_FROZEN if is_new else Reader.FROZEN
        return Reader.NEW_SLOW if is_new else Reader.SLOW

    def _rate(self, now: float) -> float:
        """Estimate how many bytes the client reads in a second.

        The kernel accepts the first megabytes even for a frozen client.  So they are deducted, but
        only once the socket has stopped taking more.
        """
        has_paused = now - self._read_at >= JUDGED_SECONDS / 2
        taken = self._read_bytes - self._doubtful_bytes * has_paused
        return max(taken, 1) / (now - self._averaged_since)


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

        While any bytes are free, the long responses of the worst connection are exempt.  Otherwise
        a slow client could never read a list that is larger than the limit.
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
