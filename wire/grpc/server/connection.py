"""One HTTP/2 connection of a gRPC server.

- Input: the port's I/O loop passes each chunk to `Connection.receive`, which feeds
  `ServerProtocol`.  `serve` submits the complete calls to their handlers.  Reading never pauses;
  see `backlog.py`.
- Output: `Connection.flush` writes all of it, without waiting.  If the socket does not accept
  everything, a task sends the remainder and flushes again.
- One of the port's timers expires overdue calls, pings a silent peer, reports a backlog, and starts
  the shutdown when the port drains.
- Each call whose handler is a coroutine has a task of its own.

Until a client has made its first call there is no `Connection`: see `idle_connection.py`.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md; grpc-go internal/transport/http2_server.go.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import islice

import trio

from trioetcd.wire.back_pressure.backlog import REPORT_SECONDS, Backlog
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.handlers import UnaryTasks
from trioetcd.wire.grpc.server.idle_connection import Handshake, IdleConnection, PrefaceCache
from trioetcd.wire.grpc.server.plain_http import HTTPCall
from trioetcd.wire.grpc.server.server_protocol import ServerProtocol
from trioetcd.wire.grpc.server.service import BatchHandler, Registry
from trioetcd.wire.http import BodyRefusal, HTTPHandler, evict, not_found, plain_refusal
from trioetcd.wire.http2.frames import ConnectionFault
from trioetcd.wire.http2.limits import KeepAlive, Limits, PingMonitor
from trioetcd.wire.net.network import Peer, close_unused, send_eof_now
from trioetcd.wire.net.streams import LINGER_BYTES, LINGER_SECONDS, Sender, has_input, sender_of
from trioetcd.wire.port.io_loop import Input, OneStageReceiver
from trioetcd.wire.port.lifecycle import ConnectionLifecycle, close
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.timing import long_steps
from trioetcd.wire.tls.errors import TransportClosed

BURST_BYTES = 256 * 1024  # of the send queue, in one write
OPENING_SECONDS = 10.0  # for preface and SETTINGS; the TLS handshake has its own deadline
FLUSH_SECONDS = 5.0  # for the last output after a connection fault
REFILL_SECONDS = 1.0  # between two refills of the budgets, while there is input
REFILL_SHARE = 0.1  # of the budgets that one second gives back
SWEEP_SECONDS = 0.01  # between two scans of the deadlines of all calls
CLOSED_STREAMS = 100  # in one pass of the loop: cancelling thousands of tasks takes seconds
PING = b"trioetcd"  # the eight bytes of our pings


async def serve_connection(
    stream: trio.abc.Stream,
    registry: Registry,
    *,
    lifecycle: ConnectionLifecycle,
    log: Log,
    peer: Peer | None = None,
    limits: Limits | None = None,
    keep_alive: KeepAlive | None = None,
    http_handler: HTTPHandler = not_found,
    refuse_body: BodyRefusal = plain_refusal,
    initial: bytes = b"",
    prefaces: PrefaceCache | None = None,
) -> None:
    """Serve HTTP/2 on `stream` until either side closes the connection; then close the stream.

    `initial` holds bytes that were read from it already.  Once `lifecycle` drains, new calls are
    refused, and the connection closes when the open calls are over; cancel to close it sooner.
    Connections of one port share `prefaces`.
    """
    limits = limits or Limits()
    policy = keep_alive or KeepAlive()
    source = lifecycle.io.attach(stream)
    prefaces = prefaces or PrefaceCache(limits)
    peer = peer or Peer()
    connection: Connection | None = None

    def begin(handshake: Handshake) -> Connection:
        nonlocal connection
        connection = Connection(
            stream,
            nursery,
            lifecycle,
            registry,
            log,
            peer,
            limits,
            PingMonitor(policy, handshake.received_at),
            http_handler,
            refuse_body,
            handshake.template,
        )
        connection.start(handshake.unsent)
        return connection

    try:
        async with trio.open_nursery() as nursery:
            cancel = nursery.cancel_scope.cancel
            idle = IdleConnection(
                stream, source, prefaces, lifecycle, policy.interval, begin, cancel
            )
            try:
                peer.ending.has_fin = await idle.run(initial or source.ahead(), OPENING_SECONDS)
            except trio.BrokenResourceError as error:
                peer.ending.has_fin = isinstance(error.__cause__, TransportClosed)
            except trio.ClosedResourceError:
                pass
            except ConnectionFault as fault:
                assert connection is not None
                await connection.fail(fault, source)
            finally:
                if connection is not None:
                    connection.end_input()
            if connection is not None:
                await connection.close_streams()
        if connection is None:
            await lifecycle.turn()
    finally:
        if connection is not None:
            connection.release()
        if not close_unused(stream):
            await close(stream)


class Connection:
    """One connection, from its client's first call until it closes.

    It is an `InputReceiver` of the port's I/O loop, and the `Transport` of its protocol.  For a
    batch, the loop calls `receive`, `serve`, `respond` and `end_batch`, in this order.

    While `_is_blocked`, `flush` writes nothing.  That lasts until a task has sent what the socket
    did not accept.  It lasts for good after an error, and after `_close` has closed our half, which
    follows a connection fault, or a GOAWAY once its calls are over.  `_is_closed` is set when the
    input has ended, for whatever reason.  From then on no output is written and no timer is set.

    `streams.is_flush_due` is true while a flush is sure to follow: one is scheduled or running, or
    input is being handled.  New output then schedules none.
    """

    def __init__(
        self,
        stream: trio.abc.Stream,
        nursery: trio.Nursery,
        lifecycle: ConnectionLifecycle,
        registry: Registry,
        log: Log,
        peer: Peer,
        limits: Limits,
        pings: PingMonitor,
        http_handler: HTTPHandler,
        refuse_body: BodyRefusal,
        template: ServerProtocol | None,
    ) -> None:
        """`nursery` is for the connection's tasks; cancelling it closes the connection."""
        self.nursery = nursery
        self._stream = stream
        self._send_now = sender_of(stream)
        self._sender = Sender(stream)
        self._lifecycle = lifecycle
        self._log = log
        self._peer = peer
        self._pings = pings
        self.backlog = Backlog(registry.backlogs, partial(evict, nursery.cancel_scope, log, peer))
        self._tasks = UnaryTasks(nursery, log)
        plain = partial(HTTPCall, http_handler, refuse_body, peer)
        self._protocol = ServerProtocol(registry, limits, peer, self, self._tasks, plain, template)
        self._streams = self._protocol.streams
        self._now = trio.lowlevel.current_clock().current_time
        self._refilled_at = self._now()
        self._steps = long_steps()
        self._submitted: list[BatchHandler] = []  # that have got calls in this batch
        self._has_unflushed_input = False  # `serve` has run in this batch, and no flush since
        self._is_blocked = False
        self._is_closed = False
        self._has_failed = False  # GOAWAY for a connection fault is in the output
        self._is_draining = False
        self._timer = 0  # the number by which the port's `Timers` cancel it; 0: none
        # In Trio's time:
        self._wakes_at = math.inf  # the timer's deadline
        self._sweeps_from = -math.inf  # the earliest next scan for overdue calls
        self._reports_at = math.inf  # the next report of a backlog
        self._opens_by = self._refilled_at + OPENING_SECONDS  # for the client's SETTINGS
        self._closes_at = math.inf  # when to stop waiting for the client to close its half

    def start(self, unsent: bytes) -> None:
        """Prepare for input.  `unsent` is the first output."""
        self._protocol.bandwidth_pings.begin_pause(self._now())
        self._streams.put(unsent)
        self._streams.is_flush_due = False
        self._lifecycle.call_on_drain(self._wake_now)
        self._wake_by(self._now() if self._lifecycle.is_draining else self._next_deadline())

    def end_input(self) -> None:
        """From here on the nursery may close at any time, so `flush` must start no task."""
        self._is_closed = True
        self._lifecycle.timers.cancel(self._timer)

    async def close_streams(self) -> None:
        """Cancel the open calls, a few in each pass of the event loop, and then the nursery."""
        await self._lifecycle.turn()
        while len(self._streams.by_id) > CLOSED_STREAMS:
            for stream in list(islice(self._streams.by_id.values(), CLOSED_STREAMS)):
                if not stream.is_closed:
                    stream.close()
            await trio.lowlevel.checkpoint()
        if self.nursery.child_tasks:
            self.nursery.cancel_scope.cancel()

    def release(self) -> None:
        """Cancel the open calls and break reference cycles, after the nursery has closed."""
        self._lifecycle.forget_call(self._wake_now)
        self._streams.is_flush_due = True  # so that closing the calls schedules no flush
        self.backlog.end()
        self._protocol.end()
        del self._protocol, self._streams

    # -- Input

    async def fail(self, fault: ConnectionFault, source: Input) -> None:
        """Send GOAWAY to a peer that has violated the protocol, and wait until it has read that."""
        self._log.debug("connection fault", peer=self._peer.address, reason=fault.why)
        self._protocol.send_goaway(fault.code, fault.why)
        self._has_failed = True
        self._close_within(FLUSH_SECONDS)
        self.flush()
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await self._lifecycle.io.feed(source, _Discard())

    def receive(self, data: bytes) -> bool:
        """Handle one chunk; see `InputReceiver.receive`."""
        self.backlog.received += len(data)
        self._protocol.receive(data)
        while self._parse():
            self.serve()
            self.flush()
        return True

    def _parse(self) -> bool:
        """Find up to `Limits.calls_in_batch` calls; True if there is more input."""
        protocol, now = self._protocol, self._now()
        self._pings.note_input(now)
        if now >= self._refilled_at + REFILL_SECONDS:
            protocol.refill_share(min(1.0, REFILL_SHARE * (now - self._refilled_at)))
            self._refilled_at = now
        self._streams.is_flush_due = True  # a flush follows `serve`
        more = protocol.step(now)
        self._steps.ended("calls", now)
        return more

    def serve(self) -> None:
        """Submit the calls that `_parse` has found, and handle the pings."""
        protocol, streams = self._protocol, self._streams
        now, bandwidth = self._now(), protocol.bandwidth_pings
        streams.is_flush_due = True
        if streams.ready_batches:
            self._submit()
        if protocol.pings:
            count, protocol.pings = protocol.pings, 0
            self._pings.check_client_pings(count, now, has_streams=protocol.open_streams > 0)
            self._acknowledge_bandwidth_pings(now)
        elif bandwidth.unanswered and (now >= bandwidth.next_answer or streams.send_queue.size):
            self._acknowledge_bandwidth_pings(now)
        streams.is_flush_due = False
        self._has_unflushed_input = True
        self._steps.ended("calls", now)

    def respond(self) -> None:
        """Write if a response is ready.  Other output waits, so that one write may carry both."""
        if self._streams.answers:
            self.flush()

    def end_batch(self) -> None:
        flushes = self._streams.consumer_flushes
        while flushes:
            flushes.pop()(True)  # True tells a `Flush` that the port's batch has ended
        if self._submitted:
            began = self._now()
            while self._submitted:
                self._submitted.pop().flush()
            self._steps.ended("calls", began)
        if self._has_unflushed_input and not self._streams.is_flush_due:
            self.flush()

    def _submit(self) -> None:
        streams = self._streams
        for batch in streams.ready_batches:
            calls, batch.calls = batch.calls, []
            if streams.has_closed_calls:
                calls = [call for call in calls if not call.closed]
            if calls:
                self._submitted.append(batch.handler)
                batch.handler.submit(calls)
        streams.ready_batches.clear()
        streams.has_closed_calls = False

    # -- For the protocol; see `Transport`

    def start_task(self, run: Callable[[], Awaitable[None]]) -> None:
        self.nursery.start_soon(run)

    def error_response(self, path: str, error: Exception) -> EtcdError:
        return self._tasks.error_response(path, error)

    def peer_progress(self) -> int:
        return self._sender.progress()

    # -- Output

    def flush_soon(self) -> None:
        """Have the output written after the current step, unless a flush is due already."""
        if not self._is_closed and not self._streams.is_flush_due:
            self._streams.is_flush_due = True
            self._lifecycle.io.flush_soon(self.flush)

    def flush(self) -> None:
        """Write the output, as far as the socket accepts it without waiting.

        The caller may be working for another connection, so errors go to this one's nursery.
        """
        if self._is_closed:
            return
        streams, sent = self._streams, 0
        queue = streams.send_queue
        streams.is_flush_due = True  # this flush also takes the output that is added during it
        self._has_unflushed_input = False
        try:
            if streams.before_write:
                for add_output in streams.before_write:
                    add_output()
                streams.before_write.clear()
            if not self._is_blocked and (streams.output or queue.ready):
                data = streams.take(BURST_BYTES)
                sent = self._send_now(data) if data else 0
                if streams.answers:  # responses refill the budgets against floods
                    self._protocol.refill(streams.answers)
                    self._pings.sent()
                    streams.answers = 0
                if sent < len(data):
                    self._block(self._send_remainder, data, sent)
        except Exception as error:
            self._block(_raise, error)
        self._report(sent)
        # Also while blocked, so that further output is reported to the backlog at once.
        streams.is_flush_due = False
        if self._is_blocked:
            return
        if queue.ready and queue.has_window:  # other connections write before the next burst
            self.flush_soon()
        elif self._has_failed or self._protocol.is_over:
            self._close()

    def _report(self, sent: int) -> None:
        """Tell the backlog that the socket has accepted `sent` bytes, and set the timer."""
        backlog = self.backlog
        backlog.short.unsent -= sent
        if backlog.streams.unsent or backlog.stalled or self._streams.capacity_waiters:
            self._streams.check_capacity()
        backlog.report(sent, self._now)
        if self._reports_at == math.inf and (backlog.held or self._has_requests):
            self._reports_at = self._now() + REPORT_SECONDS
            self._wake_by(self._reports_at)
        if self._streams.earliest_deadline < self._wakes_at:
            self._wake_by(self._next_sweep)

    @property
    def _has_requests(self) -> bool:
        return bool(self._streams.admission.buffered_bytes or self._protocol.header_bytes)

    def _check_input(self) -> None:
        """Tell the backlog of requests that the client has left unfinished.

        If one is unfinished, all other buffered requests count too, since they may wait for it.
        """
        streams = self._streams.by_id.values() if self._has_requests else ()
        bodies = sum(stream.unfinished_bytes for stream in streams)
        others = self._streams.admission.buffered_bytes - bodies if bodies else 0
        unfinished = bodies + self._protocol.header_bytes
        self.backlog.check_input(unfinished, others, has_input(self._stream), self._now)

    def _block(self, task: Callable[..., Awaitable[None]], *arguments: object) -> None:
        """Stop writing, and leave the stream to a task."""
        self._is_blocked = True
        self.nursery.start_soon(task, *arguments)

    async def _send_remainder(self, data: bytes, sent: int) -> None:
        try:
            for start in range(sent, len(data), BURST_BYTES):
                piece = data[start : start + BURST_BYTES]
                await self._sender.send_all(piece)
                self._report(len(piece))
        except trio.BrokenResourceError, trio.ClosedResourceError:
            self.nursery.cancel_scope.cancel()
            return
        self._is_blocked = False
        self.flush()

    def _close(self) -> None:
        """Let the peer read the last output: closing a socket with unread input resets it."""
        self._close_within(LINGER_SECONDS)  # `run` ends sooner when the peer has closed
        self._is_blocked = True
        if not send_eof_now(self._stream):
            self._block(self._send_eof)

    async def _send_eof(self) -> None:
        try:
            if isinstance(self._stream, trio.abc.HalfCloseableStream):
                await self._stream.send_eof()
        except trio.BrokenResourceError, trio.ClosedResourceError:
            self.nursery.cancel_scope.cancel()

    def _close_within(self, seconds: float) -> None:
        self._closes_at = min(self._closes_at, self._now() + seconds)
        self._wake_by(self._closes_at)

    # -- Timer

    def _wake_by(self, deadline: float) -> None:
        """Have `_wake` called at this time or earlier."""
        if deadline < self._wakes_at and not self._is_closed:
            timers = self._lifecycle.timers
            timers.cancel(self._timer)
            self._wakes_at, self._timer = deadline, timers.call_at(deadline, self._wake)

    def _wake_now(self) -> None:
        self._wake_by(self._now())

    def _wake(self) -> None:
        """Do what is due.  This runs in the port's task, so errors go to the nursery."""
        now, self._wakes_at = self._now(), math.inf
        if now >= self._close_deadline or self._pings.is_dead(now):
            self.nursery.cancel_scope.cancel()
            return
        try:
            self._handle_deadlines(now)
        except Exception as error:
            self._block(_raise, error)
        else:
            self._wake_by(self._next_deadline())

    def _next_deadline(self) -> float:
        return min(
            self._next_sweep,
            self._pings.next_check,
            self._protocol.bandwidth_pings.deadline,
            self._reports_at,
            self._close_deadline,
        )

    @property
    def _next_sweep(self) -> float:
        return max(self._streams.earliest_deadline, self._sweeps_from)

    @property
    def _close_deadline(self) -> float:
        return self._closes_at if self._protocol.is_open else min(self._closes_at, self._opens_by)

    def _handle_deadlines(self, now: float) -> None:
        if self._lifecycle.is_draining and not self._is_draining:
            self._is_draining = True
            self._protocol.send_goaway()
            for stream in list(self._streams.by_id.values()):
                stream.stop()
        if self._pings.should_ping(now):
            self._streams.h2.ping(PING)
            self._streams.put_h2()
        if now >= self._next_sweep:
            self._protocol.expire_calls(now)
            self._sweeps_from = self._now() + SWEEP_SECONDS
        if now >= self._reports_at:
            self._reports_at = math.inf
            self._check_input()
            self._report(0)
        self._acknowledge_bandwidth_pings(now)

    def _acknowledge_bandwidth_pings(self, now: float) -> None:
        """Send the acknowledgements that are due, or set the timer for them.

        A client sends these pings to estimate the bandwidth, so their acknowledgements may wait.
        """
        pings = self._protocol.bandwidth_pings
        answers = pings.take_acks(now, is_output_waiting=self._streams.send_queue.size > 0)
        if answers:
            self._streams.put(answers)
        else:
            self._wake_by(pings.deadline)


class _Discard(OneStageReceiver):
    """Drops up to LINGER_BYTES until the peer has read our GOAWAY."""

    def __init__(self) -> None:
        self._left = LINGER_BYTES

    def receive(self, data: bytes) -> bool:
        self._left -= len(data)
        return self._left > 0


async def _raise(error: Exception) -> None:
    raise error
