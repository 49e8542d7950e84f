"""Limits of one connection, and their enforcement: flood budgets and ping policies.

Pure: callers pass the time.
"""

import math
from dataclasses import dataclass
from typing import NamedTuple

from trioetcd.wire.http2.frames import Code, ConnectionFault, Flag, Type, frame

MAX_STREAMS = (1 << 32) - 1  # SETTINGS_MAX_CONCURRENT_STREAMS at its largest, etcd's default


class Limits(NamedTuple):
    """Each connection has these limits of its own; `control_frames` and `resets` are budgets."""

    message_bytes: int = 2_097_152  # of one request message
    concurrent_streams: int = MAX_STREAMS  # announced to the client, and enforced
    open_streams: int = 20_000  # enforced whatever is announced; one may cost 10 KiB
    connection_window: int = 4 << 20  # bytes that the peer may have in flight
    stream_window: int = 1 << 20
    unread_bytes: int = 16 << 20  # of large requests that are not answered; others wait
    calls_in_batch: int = 512  # given to a handler at once
    control_frames: int = 1000  # PING, SETTINGS, PRIORITY, unknown and empty frames
    resets: int = 5000  # streams that the peer resets at once, or violates the protocol on
    http_body_bytes: int = 8 << 20  # of a plain HTTP request


# -- Flood protection
#
# Pings, settings, and streams that are opened only to be reset cost the peer nothing, so they are
# charged to a budget.  Sent responses and time refill it; an empty budget closes the connection.
# Source: CVE-2019-9512 (pings), 9515 (settings), 9518 (empty frames), CVE-2023-44487 (rapid
# reset), CVE-2025-8671 (making the server reset).


class Budget:
    """The number of frames of one kind that the peer may still send."""

    def __init__(self, whole: int, what: str) -> None:
        self.spent = 0
        self._whole = whole
        self._what = what

    def spend(self) -> None:
        """Charge one frame.  Raises ConnectionFault if the budget is exhausted."""
        self.spent += 1
        if self.spent > self._whole:
            raise ConnectionFault(Code.ENHANCE_YOUR_CALM, f"too many {self._what}")

    def refill(self, count: int) -> None:
        self.spent = max(0, self.spent - count)

    def refill_share(self, share: float) -> None:
        self.refill(int(self._whole * share) + 1)


RAPID_RESET_SECONDS = 0.05  # seconds; a stream that is reset sooner counts as part of a flood


class ResetBudget:
    """Budgets for RST_STREAM: a small one for floods, a large one for cancelled calls.

    A client may cancel all its calls at once, or they may time out together.  In a flood a stream
    is reset as soon as it is open, and the next one opened in its place.  So a stream counts as
    cancelled if it was open for RAPID_RESET_SECONDS, or was open together with another one that was
    reset.  Stream numbers rise, so one number each tells which streams these are.
    """

    def __init__(self, whole: int, open_streams: int) -> None:
        self.flood = Budget(whole, "streams reset")
        self.cancelled = Budget(open_streams, "streams given up")
        self.highest = 0  # number of the newest stream; set before `peer_reset`
        self._together = 0  # streams up to this number were open at an earlier reset
        self._old = 0  # streams up to this number have been open for RAPID_RESET_SECONDS
        self._marked = 0  # number of the newest stream at `_marked_at`
        self._marked_at = self._noted_at = float("-inf")

    def note_input(self, highest: int, now: float) -> None:
        """Note the newest stream's number, `highest`, before a chunk of frames is handled."""
        if now - self._noted_at >= RAPID_RESET_SECONDS:
            self._old = self._marked = highest
            self._marked_at = now
        elif now - self._marked_at >= RAPID_RESET_SECONDS:
            self._old, self._marked, self._marked_at = self._marked, highest, now
        self._noted_at = now

    def spend(self) -> None:
        """Charge a stream that this side has reset, for a protocol violation of the peer."""
        self.flood.spend()

    def peer_reset(self, stream: int) -> None:
        """Charge a stream that the peer has reset; it may have been closed."""
        if stream <= max(self._old, self._together):
            self.cancelled.spend()
        else:
            self._together = self.highest
            self.flood.spend()

    def refill(self, count: int) -> None:
        self.flood.refill(count)
        self.cancelled.refill(count)

    def refill_share(self, share: float) -> None:
        self.flood.refill_share(share)
        self.cancelled.refill_share(share)


# -- Keepalive
#
# A ping that follows another too soon is a strike, unless data or headers were sent in between:
# then the client may be measuring the connection.  Too many strikes close the connection.
# Source: gRPC proposal A8; grpc-go internal/transport/http2_server.go (handlePing, keepalive).


@dataclass(frozen=True)
class KeepAlive:
    """The keepalive policy of a server; times in seconds, defaults as in etcd."""

    interval: float = 7200.0  # idle time before the server pings; 0: never
    timeout: float = 20.0  # for the answer
    min_time: float = 5.0  # between a client's pings while it has streams
    without_stream: float = 7200.0  # between a client's pings while it has none
    strikes: int = 2  # pings that may come too soon before the connection is closed


class PingMonitor:
    """The pings of one connection, in both directions."""

    def __init__(self, policy: KeepAlive, now: float) -> None:
        self._policy = policy
        self._last_client_ping = float("-inf")
        self._strikes = 0
        self._sent_something = False
        self._received_at = now
        self._pinged_at: float | None = None  # our ping, while it is unanswered

    def sent(self) -> None:
        """Data or headers were sent."""
        self._sent_something = True

    def check_client_pings(self, count: int, now: float, *, has_streams: bool) -> None:
        """Count pings of the client.  Raises ConnectionFault if they are too many."""
        pause = self._policy.min_time if has_streams else self._policy.without_stream
        for _ in range(count):
            if self._sent_something:
                self._sent_something = False
                self._strikes = 0
            elif now - self._last_client_ping < pause:
                self._strikes += 1
            self._last_client_ping = now
        if self._strikes > self._policy.strikes:
            raise ConnectionFault(Code.ENHANCE_YOUR_CALM, "too_many_pings")

    def note_input(self, now: float) -> None:
        """Note input, which shows that the peer is alive."""
        self._received_at = now
        self._pinged_at = None

    @property
    def next_check(self) -> float:
        """When `should_ping` or `is_dead` becomes true, if no input arrives.

        Both compare with this very number: another sum could differ by a rounding error, and the
        timer would wake again and again without effect.
        """
        if self._pinged_at is not None:
            return self._pinged_at + self._policy.timeout
        return self._received_at + (self._policy.interval or math.inf)

    def should_ping(self, now: float) -> bool:
        """Whether it is time to ping the peer; if so, the ping counts as sent."""
        if self._pinged_at is not None or now < self.next_check:
            return False
        self._pinged_at = now
        return True

    def is_dead(self, now: float) -> bool:
        """Whether the peer has not answered a ping in time."""
        return self._pinged_at is not None and now >= self.next_check


# -- Bandwidth pings
#
# grpc-go, as a client and as a server, sends such a ping whenever data arrives and its last ping is
# acknowledged; from the data that arrives until the ACK it decides whether to widen its windows.
# With immediate ACKs a ping would follow nearly every request, response and watch event, and wake
# both sides once more.  So at most one is acknowledged in PAUSE_SECONDS, unless output waits for
# the peer's windows: only then does the measurement matter.  A connection begins with such a pause,
# so a short one needs no ACK.  Other pings have other payloads and are never delayed.
# Source: grpc-go internal/transport/bdp_estimator.go; RFC 9113 §6.7.


BANDWIDTH_PAYLOAD = bytes((2, 4, 16, 16, 9, 14, 7, 7))
BANDWIDTH_ACK = frame(Type.PING, Flag.ACK, 0, BANDWIDTH_PAYLOAD)
PAUSE_SECONDS = 5.0  # longer than most clients with a connection of their own take between calls
IDLE_SECONDS = 0.5  # after the pause; a timer for each ping would cost as much as it saves


class BandwidthPings:
    """The unanswered pings of one connection."""

    def __init__(self) -> None:
        self.unanswered = 0
        self.next_answer = -math.inf  # the end of the pause

    def begin_pause(self, now: float) -> None:
        self.next_answer = now + PAUSE_SECONDS

    @property
    def deadline(self) -> float:
        """When a server calls `take_acks` at the latest; a client waits for its next input."""
        return self.next_answer + IDLE_SECONDS if self.unanswered else math.inf

    def take_acks(self, now: float, *, is_output_waiting: bool) -> bytes:
        """Return the frames to send now, if any."""
        count = self.unanswered
        # A peer that sends a second one before the answer is not grpc-go.
        if not count or (count == 1 and now < self.next_answer and not is_output_waiting):
            return b""
        self.unanswered = 0
        self.begin_pause(now)
        return BANDWIDTH_ACK * count
