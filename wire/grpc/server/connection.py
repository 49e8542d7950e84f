"""One HTTP/2 connection of a gRPC server.

- Input: the port's I/O loop passes each chunk to `Connection.receive`, which feeds `ServerProtocol`
  and submits complete calls to their handlers.  Reading pauses while a handler applies
  back-pressure, or while too much output waits for the peer.
- Output: `Connection.flush` writes all of it, without waiting.  If the socket does not accept
  everything, a task sends the remainder and flushes again.
- A timer task expires overdue calls, pings a silent peer and starts the shutdown when the port
  drains.  Each call whose handler is a coroutine has a task of its own.

Until a client has made its first call there is no `Connection`: see `idle_connection.py`.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md; grpc-go internal/transport/http2_server.go.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress

import trio

from trioetcd.wire.errors import DeadlineExceeded, EtcdError
from trioetcd.wire.grpc.server.h2_calls import H2Calls
from trioetcd.wire.grpc.server.handlers import UnaryTasks
from trioetcd.wire.grpc.server.idle_connection import FirstCall, IdleConnection, PrefaceCache
from trioetcd.wire.grpc.server.server_protocol import ServerProtocol
from trioetcd.wire.grpc.server.service import Registry, Rest, UnaryCall
from trioetcd.wire.http import BodyRefusal, HTTPHandler, not_found, plain_refusal
from trioetcd.wire.http2.frames import ConnectionFault, Type, frame
from trioetcd.wire.http2.limits import KeepAlive, Limits, PingMonitor
from trioetcd.wire.net.network import Peer
from trioetcd.wire.net.streams import LINGER_BYTES, LINGER_SECONDS, Sender, sender_of
from trioetcd.wire.port.io_loop import Input
from trioetcd.wire.port.lifecycle import ConnectionLifecycle, close
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.timing import long_steps

BURST_BYTES = 256 * 1024  # of the send queue, in one write
OPENING_SECONDS = 10.0  # for preface and SETTINGS; the TLS handshake has its own deadline
FLUSH_SECONDS = 5.0  # for the last output after a connection fault
REFILL_SECONDS = 1.0  # between two refills of the budgets, while there is input
REFILL_SHARE = 0.1  # of the budgets that one second gives back
SWEEP_SECONDS = 0.01  # between two scans of the deadlines of all calls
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
    try:
        idle = IdleConnection(stream, source, prefaces, lifecycle, policy.interval)
        first = await idle.run(initial, OPENING_SECONDS)
        await lifecycle.turn()
        if first is None:
            return
        with ExitStack() as stack:
            async with trio.open_nursery() as nursery:
                connection = Connection(
                    stream,
                    nursery,
                    lifecycle,
                    registry,
                    log,
                    peer or Peer(),
                    limits,
                    PingMonitor(policy, first.received_at),
                    http_handler,
                    refuse_body,
                )
                stack.callback(connection.release)
                await connection.run(source, first)
    except (trio.BrokenResourceError, trio.ClosedResourceError):
        pass  # the client has disconnected
    finally:
        await close(stream)


class Connection:
    """One connection, from its client's first call until it closes.

    It is a `Consumer` of the port's I/O loop, and the `Transport` of its protocol.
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
    ) -> None:
        """`nursery` is for the connection's tasks; cancelling it closes the connection."""
        self.nursery = nursery
        self._stream = stream
        self._send_now = sender_of(stream)
        self._sender = Sender(stream)
        self._lifecycle = lifecycle
        self._registry = registry
        self._log = log
        self._peer = peer
        self._limits = limits
        self._pings = pings
        self._tasks = UnaryTasks(nursery, log)
        self._protocol = ServerProtocol(registry, limits, peer, self)
        self._responses = self._protocol.responses
        self._requests = self._protocol.requests
        self._http = H2Calls(self, self._protocol, peer, http_handler, refuse_body, limits)
        self._now = trio.lowlevel.current_clock().current_time
        self._refilled_at = self._now()
        self._steps = long_steps()
        # Input
        self._rests: list[Rest] = []  # of the handlers in this batch
        self._waits: list[Awaitable[None]] = []  # of handlers that apply back-pressure
        self._has_more = False  # the protocol has input left, which waits for `_catch_up`
        self._flushed: trio.Event | None = None  # while `_catch_up` waits for the socket
        # Output
        self._is_blocked = False  # a task is using the stream: see `_block`
        self._unsent_bytes = 0  # that this task sends
        self._is_closed = False
        self._has_failed = False  # GOAWAY for a connection fault is in the output
        # Timer
        self._next_sweep = math.inf  # Trio time of the next scan for overdue calls
        self._wakes_at = math.inf
        self._timer_changed = trio.Event()

    async def run(self, source: Input, first: FirstCall) -> None:
        """Serve the connection; cancel the nursery when it has closed."""
        if first.preface is not None:  # the idle connection has sent the response
            self._protocol.receive(first.preface.received)
            self._protocol.step(self._now())
            self._responses.take(0)
        self._responses.is_idle = True
        self._lifecycle.call_on_drain(self._wake_timer)
        self.nursery.start_soon(self._run_timer)
        try:
            await self._read(source, first.more)
        finally:  # from here on the nursery may close at any time, so `flush` must start no task
            self._is_closed = True
        await self._lifecycle.turn()
        self.nursery.cancel_scope.cancel()

    def release(self) -> None:
        """Cancel the open calls and break reference cycles, after the nursery has closed."""
        self._lifecycle.forget_call(self._wake_timer)
        self._responses.is_idle = False
        self._protocol.end()
        del self._protocol, self._http, self._requests, self._responses

    # -- Input

    async def _read(self, source: Input, initial: bytes) -> None:
        """Read until the peer disconnects, or has violated the protocol and been sent GOAWAY."""
        io = self._lifecycle.io
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            try:
                while await io.feed(source, self, initial):
                    initial = b""
                    await self._catch_up()
            except ConnectionFault as fault:
                self._log.debug("connection fault", peer=self._peer.address, reason=fault.why)
                self._protocol.fail(fault)
                self._has_failed = True
                self.nursery.cancel_scope.deadline = self._now() + FLUSH_SECONDS
                self.flush()
                await io.feed(source, _Discard())

    def receive(self, data: bytes) -> bool:
        """Handle one chunk; False if `_catch_up` has to follow.  See `Consumer.receive`."""
        if self._requests.consumer is not None and self._receive_lone_message(data):
            return True
        self._protocol.receive(data)
        return self._handle_input()

    def end_batch(self) -> bool:
        """Let the handlers finish; False if `_catch_up` has to follow."""
        if self._rests:
            began = self._now()
            rests, self._rests = self._rests, []
            for rest in rests:
                wait = rest()
                if wait is not None:
                    self._waits.append(wait)
            self._steps.ended("calls", began)
        return not self._waits

    def _receive_lone_message(self, data: bytes) -> bool:
        """Pass one message to its stream's consumer; False if `data` is anything else.

        Between members nearly every chunk is one message, and `_step` is made for many calls.
        """
        call = self._requests.consumer
        if call is None or not call.is_between_messages:
            return False
        message = self._protocol.lone_message(data, call)
        if message is None:
            return False
        now = self._now()
        self._pings.note_input(now)
        call.deliver_message(message)
        if self._responses.output_bytes:  # WINDOW_UPDATE
            self.flush()
        self._steps.ended("calls", now)
        return True

    def _handle_input(self) -> bool:
        """Handle the protocol's input step by step; False if too much output waits."""
        while True:
            self._has_more = self._step()
            if not self._responses.is_idle and self._is_stuck:
                return False
            if not self._has_more:
                return True

    async def _catch_up(self) -> None:
        """Wait until the connection may read again, and handle the input that is left."""
        while True:
            while self._waits:
                await self._waits.pop(0)
            while self._is_stuck:
                self._flushed = trio.Event()
                await self._flushed.wait()
                self._flushed = None
            if not self._has_more:
                return
            try:
                self._handle_input()
            finally:
                self.end_batch()

    def _step(self) -> bool:
        """Submit up to `Limits.calls_in_batch` calls and flush; True if there is more input."""
        protocol, requests, responses = self._protocol, self._requests, self._responses
        now = self._now()
        self._pings.note_input(now)
        if now >= self._refilled_at + REFILL_SECONDS:
            protocol.refill_share(min(1.0, REFILL_SHARE * (now - self._refilled_at)))
            self._refilled_at = now
        responses.is_idle = False  # `flush` follows
        more = protocol.step(now)
        for batch in requests.ready:
            calls, batch.calls = batch.calls, []
            if responses.has_cancelled:
                calls = [call for call in calls if not call.closed]
            rest = batch.handler.submit(calls)
            if rest is not None:
                self._rests.append(rest)
        requests.ready.clear()
        responses.has_cancelled = False
        for event in protocol.h2_adapter.events:
            self._http.handle(event)
        if protocol.pings:
            count, protocol.pings = protocol.pings, 0
            has_streams = protocol.is_busy or bool(requests.streams or self._http)
            self._pings.check_client_pings(count, now, has_streams=has_streams)
        if protocol.bandwidth_pings.unanswered:
            self._acknowledge_bandwidth_pings(now)
        if requests.soonest < self._next_sweep:
            self._wake_timer()
        self.flush()
        self._steps.ended("calls", now)
        return more

    @property
    def _is_stuck(self) -> bool:
        """Whether more than `Limits.output_bytes` wait for the socket.

        Responses that wait only for the peer's windows do not count: WINDOW_UPDATEs must be read.
        """
        responses = self._responses
        waiting = self._unsent_bytes + responses.output_bytes + self._protocol.send_queue.size
        return not responses.is_idle and waiting > self._limits.output_bytes

    # -- For the protocol; see `Transport`

    def submit(self, calls: list[UnaryCall]) -> None:
        self._tasks.submit(calls)

    def cancel_task(self, stream_id: int) -> None:
        self._tasks.cancel(stream_id)

    def start_task(self, run: Callable[[], Awaitable[None]]) -> None:
        self.nursery.start_soon(run)

    def error_response(self, path: str, error: Exception) -> EtcdError:
        return self._tasks.error_response(path, error)

    def status_sent(self) -> None:
        self._pings.sent()

    def peer_progress(self) -> int:
        return self._sender.progress()

    # -- Output

    def flush_soon(self) -> None:
        """Have the output written after the current step, unless a flush is due already."""
        if not self._is_closed and self._responses.is_idle:
            self._responses.is_idle = False
            self._lifecycle.io.flush_soon(self.flush)

    def flush(self) -> None:
        """Write the output, as far as the socket accepts it without waiting.

        The caller may be working for another connection, so errors go to this one's nursery.
        """
        if self._is_blocked or self._is_closed:
            return
        responses, protocol, queue = self._responses, self._protocol, self._protocol.send_queue
        try:
            if responses.output_bytes or queue.ready:
                data = responses.take(BURST_BYTES)
                sent = self._send_now(data) if data else 0
                if responses.answers:  # responses refill the budgets
                    protocol.refill(responses.answers)
                    self._pings.sent()
                    self._registry.sent_bytes += responses.message_bytes
                    responses.answers = responses.message_bytes = 0
                if sent < len(data):
                    self._unsent_bytes = len(data) - sent
                    self._block(self._send_remainder, data[sent:])
                    return
                responses.backlog_shrunk()
        except Exception as error:
            self._block(_raise, error)
            return
        responses.is_idle = True
        if queue.ready and queue.has_window:  # other connections write before the next burst
            self.flush_soon()
        elif (protocol.has_peer_goaway or not protocol.is_accepting) and self._is_over:
            self._block(self._close)
        if self._flushed is not None:
            self._flushed.set()

    def _block(self, task: Callable[..., Awaitable[None]], *arguments: object) -> None:
        """Stop flushing, and leave the stream to a task."""
        self._is_blocked, self._responses.is_idle = True, False
        self.nursery.start_soon(task, *arguments)

    async def _send_remainder(self, data: bytes) -> None:
        try:
            await self._sender.send_all(data)
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            self.nursery.cancel_scope.cancel()
            return
        self._unsent_bytes = 0
        self._responses.backlog_shrunk()
        if self._flushed is not None:
            self._flushed.set()
        self._is_blocked = False
        self.flush()

    @property
    def _is_over(self) -> bool:
        """Whether a connection on which either side has sent GOAWAY has no call to wait for."""
        protocol, streams = self._protocol, self._requests.streams
        if self._has_failed:
            return True
        if protocol.is_busy:
            return False
        if not protocol.is_accepting and not self._http.will_end:
            return all(call.long_lived for call in streams.values())
        return protocol.has_peer_goaway and not streams and not self._http

    async def _close(self) -> None:
        """Let the peer read the last output: closing a socket with unread input resets it."""
        gone = (trio.BrokenResourceError, trio.ClosedResourceError)
        with trio.move_on_after(LINGER_SECONDS), suppress(*gone):
            if isinstance(self._stream, trio.abc.HalfCloseableStream):
                await self._stream.send_eof()
            await trio.sleep_forever()  # `run` cancels this when the peer has closed
        self.nursery.cancel_scope.cancel()

    # -- Timer

    def _wake_timer(self) -> None:
        """Notify the timer that it may have an earlier deadline."""
        self._timer_changed.set()

    async def _run_timer(self) -> None:
        protocol, pings = self._protocol, self._pings
        opens_by, is_draining = self._now() + OPENING_SECONDS, False
        while True:
            if self._lifecycle.is_draining and not is_draining:
                is_draining = True
                protocol.send_goaway()
                self._http.stop()
                self.flush_soon()
            self._next_sweep = protocol.requests.soonest
            self._timer_changed = trio.Event()
            self._wakes_at = min(
                self._next_sweep,
                pings.next_check,
                protocol.bandwidth_pings.deadline,
                math.inf if protocol.is_open else opens_by,
            )
            with trio.move_on_at(self._wakes_at):
                await self._timer_changed.wait()
                continue
            now = self._now()
            if pings.is_dead(now) or (not protocol.is_open and now >= opens_by):
                self.nursery.cancel_scope.cancel()
            elif pings.should_ping(now):
                self._responses.put(frame(Type.PING, 0, 0, PING))
                self.flush_soon()
            self._acknowledge_bandwidth_pings(now)
            if now >= self._next_sweep:
                self._expire_calls(now)
                await trio.sleep(SWEEP_SECONDS)

    def _acknowledge_bandwidth_pings(self, now: float) -> None:
        """Send the acknowledgements that are due, or set the timer for them."""
        protocol, pings = self._protocol, self._protocol.bandwidth_pings
        answers = pings.take_acks(now, is_output_waiting=protocol.send_queue.size > 0)
        if answers:
            self._responses.put(answers)
            self.flush_soon()
        elif pings.deadline < self._wakes_at:
            self._wake_timer()

    def _expire_calls(self, now: float) -> None:
        soonest = math.inf
        for call in list(self._responses.open.values()):
            if call.deadline is None:
                continue
            if call.deadline > now:
                soonest = min(soonest, call.deadline)
                continue
            call.refuse(DeadlineExceeded())
            call.close()
            self._tasks.cancel(call.stream_id)
        for stream in list(self._requests.streams.values()):
            if stream.deadline is not None and stream.deadline > now:
                soonest = min(soonest, stream.deadline)
            elif stream.deadline is not None:
                stream.abort(DeadlineExceeded())
        self._requests.soonest = soonest


class _Discard:
    """A `Consumer` that drops up to LINGER_BYTES, while the peer has yet to read our GOAWAY."""

    def __init__(self) -> None:
        self._left = LINGER_BYTES

    def receive(self, data: bytes) -> bool:
        self._left -= len(data)
        return self._left > 0

    def end_batch(self) -> bool:
        return True


async def _raise(error: Exception) -> None:
    raise error
