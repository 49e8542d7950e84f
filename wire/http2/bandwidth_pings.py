"""Says when to answer the pings by which grpc-go measures a connection's bandwidth.  Pure.

grpc-go sends such a ping whenever data arrive and its last one is answered; from what arrives until
the answer it decides whether to widen its windows.  Answered at once, the pings come after nearly
every response and watch event, and each wakes server and client once more.  So at most one is
answered in PAUSE_SECONDS, unless output waits for the client's windows: only then does the
measurement matter.  Other pings, such as those of keepalive, have other payloads and never wait.
Source: grpc-go internal/transport/bdp_estimator.go; RFC 9113 §6.7.
"""

from __future__ import annotations

import math

from trioetcd.wire.http2.frames import Flag, Type, frame

_PAYLOAD = bytes((2, 4, 16, 16, 9, 14, 7, 7))
PING = frame(Type.PING, 0, 0, _PAYLOAD)
ANSWER = frame(Type.PING, Flag.ACK, 0, _PAYLOAD)
PAUSE_SECONDS = 0.1
IDLE_SECONDS = 0.9  # after the pause; a timer for each ping would cost as much as it saves


class BandwidthPings:
    """The unanswered pings of one connection."""

    def __init__(self) -> None:
        self.unanswered = 0
        self._next_answer = -math.inf

    @property
    def deadline(self) -> float:
        """When `take_answers` has to be called at the latest; mostly input comes before."""
        return self._next_answer + IDLE_SECONDS if self.unanswered else math.inf

    def take_answers(self, now: float, *, is_output_waiting: bool) -> bytes:
        """Return the frames to send now, if any."""
        count = self.unanswered
        # A client that sends a second one before the answer is not grpc-go.
        if not count or (count == 1 and now < self._next_answer and not is_output_waiting):
            return b""
        self.unanswered, self._next_answer = 0, now + PAUSE_SECONDS
        return ANSWER * count
