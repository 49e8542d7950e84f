"""Histogram of call durations, for `--metrics=extensive`.

Reading the clock for each call costs too much to be the default.
Source: go-grpc-prometheus server_metrics.go (EnableHandlingTimeHistogram).
"""

from __future__ import annotations

from trioetcd.server.api.interceptors import Ended
from trioetcd.wire.grpc.server.service import Context, Method, Registry
from trioetcd.wire.support.histogram import Histogram

BOUNDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)  # seconds; Prometheus'


class HandlingTimes:
    """An `Observer` that keeps a histogram for each method."""

    is_full = False

    def __init__(self) -> None:
        self.durations: dict[str, Histogram] = {}  # by path

    def expect(self, registry: Registry) -> None:
        """Add an empty histogram, so that methods are shown before their first call."""
        for method in registry.methods.values():
            self.durations[method.path] = Histogram(BOUNDS)

    def caller(self, context: Context) -> str:
        return ""

    def ended(self, call: Ended) -> None:
        self.durations[call.method.path].note(call.seconds)

    def received(self, method: Method, context: Context, message: bytes) -> None:
        pass

    async def room(self) -> None:
        pass
