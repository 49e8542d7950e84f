"""Logs slow requests, with the time that each stage took.

The hot path measures no single request.  The proposals of one chunk travel together, so their
stages are timed together, and share one line.
Source: etcd server/etcdserver/api/v3rpc/interceptor.go (logUnaryRequestStats), txn/util.go
(warnOfExpensiveGenericRequest).
"""

import datetime
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.mvcc.txn_cursor import Cursor
from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.types import Entry, Result
from trioetcd.server.api.observe.request_summary import summarize, summarize_message
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.go import show_duration
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log

APPLY_SECONDS = 0.1  # etcd's defaults
REQUEST_SECONDS = 0.3
MAX_LINES = 20  # in WINDOW_SECONDS; further ones are counted, to spare a slow disk
WINDOW_SECONDS = 1.0
NO_RESPONSE = -1  # the logged size of a response that is refused, or is not made yet


class SlowRequestLog:
    """The log of slow requests of one member."""

    def __init__(
        self,
        log: Log,
        unix_seconds: Callable[[], float],
        *,
        apply_seconds: float = APPLY_SECONDS,
        request_seconds: float = REQUEST_SECONDS,
    ) -> None:
        self.log = log
        self._unix_seconds = unix_seconds
        self.apply_seconds = apply_seconds
        self.request_seconds = request_seconds
        self.listings = 0  # number of slow lists
        # Start of the period in which lines are counted, in Trio time.
        self._window = -WINDOW_SECONDS
        self._lines = 0
        self._suppressed = 0

    # -- Times from request to response

    def proposals(
        self, calls: Sequence[UnaryCall], results: Sequence[Result], timing: ProposalTiming
    ) -> None:
        """Log the proposals of one chunk, which were slow; without results, all were refused."""
        now = trio.current_time()
        first = results[0] if results else None
        size = len(first[1]) if isinstance(first, tuple) else NO_RESPONSE  # (revision, body)
        more: dict[str, object] = {
            "stages": {name: show(took) for name, took in timing.durations(now).items()}
        }
        if len(calls) > 1:
            more["others in the batch"] = len(calls) - 1
        self._request(calls[0], now - timing.received, size, more)

    def waited(self, calls: Sequence[UnaryCall], seconds: float) -> None:
        """Log the reads of one batch, which waited long for a read index."""
        more: dict[str, object] = {"stages": {"read index": show(seconds)}}
        if len(calls) > 1:
            more["others in the batch"] = len(calls) - 1
        self._request(calls[0], seconds, NO_RESPONSE, more)

    def watch(self, registry: Registry) -> None:
        """Time the unary methods that run in tasks.  Call it before the registry is served."""
        for key, method in registry.methods.items():
            if method.unary is not None:
                registry.methods[key] = replace(method, unary=self.timed(method.unary))

    def timed(
        self, handler: Callable[[UnaryCall], Awaitable[bytes]]
    ) -> Callable[[UnaryCall], Awaitable[bytes]]:
        """Wrap a handler, so that its slow calls are logged."""

        async def run(call: UnaryCall) -> bytes:
            began = trio.current_time()
            size = NO_RESPONSE
            try:
                response = await handler(call)
                size = len(response)
                return response
            finally:
                took = trio.current_time() - began
                if took > self.request_seconds:
                    self._request(call, took, size, {})

        return run

    def _request(
        self, call: UnaryCall, took: float, response_bytes: int, more: dict[str, object]
    ) -> None:
        began = datetime.datetime.fromtimestamp(self._unix_seconds() - took, datetime.UTC)
        fields: dict[str, object] = {
            "start time": began.strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
            "time spent": show(took),
            "remote": call.context.peer.address,
            "response type": call.method.path,
            "request size": len(call.payload),
            "response size": response_bytes,
            "request content": summarize(call.method.path, call.payload),
        }
        self._warn("request stats", fields | more)

    # -- Times of applying entries, and of reading lists

    def applied(self, entries: list[Entry], results: list[Result], seconds: float) -> None:
        """Log entries that were slow to apply."""
        first = next((at for at, entry in enumerate(entries) if entry.data), 0)
        result = results[first]
        fields: dict[str, object] = {
            "took": show(seconds),
            "expected-duration": show_duration(self.apply_seconds),
            "prefix": "",
            "request": _summarize_entry(entries[first]),
            "response": "" if isinstance(result, EtcdError) else f"size:{len(result[1])}",
            "entries": len(entries),
        }
        if isinstance(result, EtcdError):
            fields["error"] = str(result)
        self._warn("apply request took too long", fields)

    def long_range(self, call: UnaryCall, cursor: Cursor, seconds: float) -> None:
        """Log a list that was read in slices, if it was slow."""
        if seconds <= self.apply_seconds:
            return
        self.listings += 1
        # Joining the pieces would cost more than the log line.
        size = sum(map(len, cursor.pieces(b"")))
        fields: dict[str, object] = {
            "took": show(seconds),
            "expected-duration": show_duration(self.apply_seconds),
            "prefix": f"read-only {call.method.name.lower()} ",
            "request": summarize(call.method.path, call.payload),
            "response": f"range_response_count:{cursor.size} size:{size}",
        }
        self._warn("apply request took too long", fields)

    def _warn(self, message: str, fields: dict[str, object]) -> None:
        now = trio.current_time()
        if now - self._window >= WINDOW_SECONDS:
            self._window, self._lines = now, 0
        if self._lines >= MAX_LINES:
            self._suppressed += 1
            return
        self._lines += 1
        if self._suppressed:
            fields["not logged before"], self._suppressed = self._suppressed, 0
        self.log.warning(message, **fields)


def show(seconds: float) -> str:
    """A duration as Go shows it, rounded to a microsecond."""
    return show_duration(round(seconds, 6))


def _summarize_entry(entry: Entry) -> str:
    """An entry as etcd logs it, such as `header:<ID:7> put:<key:"a" value_size:3>`."""
    try:
        return summarize_message(etcdserverpb.InternalRaftRequest.FromString(entry.data))
    except DecodeError:
        return ""
