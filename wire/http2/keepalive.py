"""Keepalive of server connections: refuses too many pings, and says when to ping the client.

Pure.  A ping that comes too soon after another counts as a strike, unless data or headers were sent
in between: then the client may be measuring the connection.  Too many strikes end the connection.
Source: gRPC proposal A8; grpc-go internal/transport/http2_server.go (handlePing, keepalive).
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from trioetcd.wire.http2.frames import Code, ConnectionFault


@dataclass(frozen=True)
class KeepAlive:
    """The keepalive policy of a server; times in seconds, defaults as in etcd."""

    interval: float = 7200.0  # idle time before the server pings; 0: never
    timeout: float = 20.0  # for the answer
    min_time: float = 5.0  # between a client's pings while it has streams
    without_stream: float = 7200.0  # between a client's pings while it has none
    strikes: int = 2  # pings that may come too soon before the connection is ended


class PingMonitor:
    """The pings of one connection, in both directions."""

    def __init__(self, policy: KeepAlive, now: float) -> None:
        self._policy = policy
        self._last_client_ping = float("-inf")
        self._strikes = 0
        self._sent_something = False
        self._heard_at = now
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

    def heard(self, now: float) -> None:
        """Something came in, so the peer is alive."""
        self._heard_at = now
        self._pinged_at = None

    @property
    def next_check(self) -> float:
        """When `should_ping` or `is_dead` becomes true, if nothing comes in.

        Both compare with this very number: another sum could differ by a rounding error, and the
        timer would wake again and again without effect.
        """
        if self._pinged_at is not None:
            return self._pinged_at + self._policy.timeout
        return self._heard_at + (self._policy.interval or math.inf)

    def should_ping(self, now: float) -> bool:
        """Whether it is time to ping the peer; if so, the ping counts as sent."""
        if self._pinged_at is not None or now < self.next_check:
            return False
        self._pinged_at = now
        return True

    def is_dead(self, now: float) -> bool:
        """Whether the peer has not answered a ping in time."""
        return self._pinged_at is not None and now >= self.next_check
