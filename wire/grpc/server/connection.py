"""One server connection: a reader task, a timer task, a writer task, and a task per long call.

- The reader feeds `ServerProtocol` and hands complete calls to their methods.  It stops reading
  while a method asks for it, or while the peer takes too little of what is sent.  Mostly one task
  reads for all busy connections of a port; see `ready_sockets.py`.
- After each chunk that was read, all output goes out as one write: at once if the socket takes it,
  else by the writer.  The writer is the only task that waits for the socket, and starts when it is
  first needed.
- The timer ends overdue calls, pings a silent peer and starts the end when the server drains.

Until a client has made its first call there is no `Connection`: see `idle_connection.py`.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md; grpc-go internal/transport/http2_server.go.
"""

from __future__ import annotations

from collections.abc import Awaitable
from contextlib import suppress

import trio

from trioetcd.wire.grpc.server.connection_timer import ConnectionTimer
from trioetcd.wire.grpc.server.h2_calls import H2Calls
from trioetcd.wire.grpc.server.idle_connection import ClientPreface
from trioetcd.wire.grpc.server.server_protocol import ServerProtocol
from trioetcd.wire.grpc.server.service import Registry, Rest
from trioetcd.wire.grpc.server.unary_tasks import UnaryTasks
from trioetcd.wire.http import BodyRefusal, HTTPHandler
from trioetcd.wire.http2.frames import ConnectionFault
from trioetcd.wire.http2.keepalive import PingMonitor
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.input_callbacks import after_input
from trioetcd.wire.net.network import Peer
from trioetcd.wire.port.lifecycle import ConnectionLifecycle
from trioetcd.wire.port.transport import Sender, receiver_of, sender_of
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.long_steps import long_steps

READ_BYTES = 65536
BURST_BYTES = 256 * 1024  # of the send queue, in one write
OPENING_SECONDS = 10.0  # for preface and SETTINGS; handshakes are timed before
LINGER_SECONDS = 1.0  # for the peer to stop sending after our GOAWAY; grpc-go's value
LINGER_BYTES = 1 << 20  # that it may still send then
FLUSH_SECONDS = 5.0  # for the last bytes of a connection that ends
REFILL_SECONDS = 1.0  # between two refills of the budgets, while anything comes in
REFILL_SHARE = 0.1  # of the budgets that one second gives back


class Connection:
    """One connection, from its client's first call to its end; `run` is the whole of it."""

    nursery: trio.Nursery

    def __init__(
        self,
        stream: trio.abc.Stream,
        registry: Registry,
        log: Log,
        peer: Peer,
        limits: Limits,
        pings: PingMonitor,
        http_handler: HTTPHandler,
        refuse_body: BodyRefusal,
        lifecycle: ConnectionLifecycle,
    ) -> None:
        self._stream = stream
        self._send_now = sender_of(stream)
        self._sender = Sender(stream)
        self._registry = registry
        self._log = log
        self._peer = peer
        self._limits = limits
        self._lifecycle = lifecycle
        self._tasks = UnaryTasks(log)
        self.error_response = self._tasks.error_response
        self._protocol = ServerProtocol(registry, limits, peer, tasks=self._tasks)
        self._responses = self._protocol.responses
        self._responses.wake = self.wake_writer
        self._responses.flush = self._flush
        self._responses.cancel_task = self._tasks.cancel
        self._responses.socket_taken = self._sender.taken
        self._responses.sent_status = pings.sent
        self._streams = H2Calls(
            self, self._protocol, registry, peer, http_handler, refuse_body, limits
        )
        self._clock = trio.lowlevel.current_clock()
        self._refilled_at = self._clock.current_time()
        self._pings = pings
        self._steps = long_steps()
        self._timer = ConnectionTimer(self, self._protocol, self._tasks, pings, lifecycle)
        self._writer: trio.lowlevel.Task | None = None  # None: it has not been started
        self._writer_is_free = False  # it waits for output, or has not been started
        self._after_input = after_input()
        self._is_flush_due = False
        self._unsent = b""  # taken from `_responses`; the writer sends it first
        self._writable = trio.lowlevel.ParkingLot()
        self._ending = False  # the connection ends once its output is sent
        self._waits: list[Awaitable[None]] = []  # of handlers that can take no more calls now
        self._has_more = False  # input that was read waits for them, too

    def repeat(self, preface: ClientPreface | None) -> None:
        """Feed the client's preface to the protocol; the response has been sent before."""
        if preface is not None:
            self._protocol.receive(preface.received)
            self._protocol.step(self._refilled_at)
            self._responses.take(0)

    async def run(self, initial: bytes) -> None:
        try:
            async with trio.open_nursery() as nursery:
                self.nursery = self._tasks.nursery = nursery
                self._lifecycle.call_on_drain(self._timer.change)
                nursery.start_soon(self._timer.run)
                self._free_writer()
                try:
                    await self._read(initial)
                finally:  # from here on the nursery may close at any time
                    self._writer_is_free = self._responses.is_idle = False
                await self._lifecycle.turn()
                nursery.cancel_scope.cancel()
        finally:
            self._lifecycle.forget_call(self._timer.change)
            self._protocol.end()
            # They refer to this object; see `H2Adapter.end`.
            del self._protocol, self._streams, self._responses, self._timer

    # -- Reading

    async def _read(self, initial: bytes) -> None:
        """Read until the peer is gone, or has broken a rule and been sent GOAWAY."""
        try:
            if initial and not self._handle(initial):
                await self._catch_up()
            if not self._protocol.is_open and not await self._opened():
                return
            while await self._lifecycle.ready_sockets.feed(self._stream, self._handle):
                await self._catch_up()
        except ConnectionFault as fault:
            self._log.debug("connection fault", peer=self._peer.address, reason=fault.why)
            self._protocol.fail(fault)
            self._finish()
            await self._discard_input()
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            pass

    def _take_lone_message(self, data: bytes) -> bool:
        """Hand one message to its stream; False if `data` is anything else.

        Between members nearly every read brings one message, and `_step` is made for many calls.
        """
        call = self._streams.consumer
        if call is None or not call.is_between_messages:
            return False
        message = self._protocol.lone_message(data, call.stream_id)
        if message is None:
            return False
        now = self._clock.current_time()
        self._pings.heard(now)
        call.take(message)
        self._flush()  # what gives the windows back
        self._steps.ended("calls", now)
        return True

    async def _opened(self) -> bool:
        """Wait for preface and SETTINGS; False if they are late.  Mostly `repeat` has fed them."""
        receive = receiver_of(self._stream)
        with trio.move_on_after(OPENING_SECONDS):
            while not self._protocol.is_open:
                data = bytes(await receive(READ_BYTES))
                if not data:
                    break
                if not self._handle(data):
                    await self._catch_up()
        return self._protocol.is_open

    async def _discard_input(self) -> None:
        """Read and drop what the peer sends until it stops; the writer limits the time."""
        rest = LINGER_BYTES
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            while rest > 0 and (data := await self._stream.receive_some(READ_BYTES)):
                rest -= len(data)

    def _handle(self, data: bytes) -> bool:
        """Handle bytes from the socket; False if `_catch_up` has to follow."""
        if self._take_lone_message(data):
            return True
        self._protocol.receive(data)
        return self._go_on()

    def _go_on(self) -> bool:
        """Handle one batch of calls after the other; False if something has to be waited for."""
        more = True
        while more:
            more = self._step()
            if self._waits or self._is_stuck:
                self._has_more = more
                return False
        return True

    async def _catch_up(self) -> None:
        """Wait for what `_handle` could not wait for, and handle the rest of the input."""
        is_behind = True
        while is_behind:
            waits, self._waits = self._waits, []
            for wait in waits:
                await wait
            while self._is_stuck:
                await self._writable.park()
            is_behind = self._has_more and not self._go_on()

    def _step(self) -> bool:
        """Handle one batch of calls, and send what can be answered; True if there is more input."""
        protocol, requests, responses = self._protocol, self._protocol.requests, self._responses
        now = self._clock.current_time()
        self._pings.heard(now)
        if now >= self._refilled_at + REFILL_SECONDS:
            protocol.refill_share(min(1.0, REFILL_SHARE * (now - self._refilled_at)))
            self._refilled_at = now
        responses.is_idle = False  # responses need not wake the writer: `_flush` follows
        more = protocol.step(now)
        rests: list[Rest] = []
        for batch in requests.ready:
            calls, batch.calls = batch.calls, []
            if responses.has_cancelled:
                calls = [call for call in calls if not call.closed]
            rest = batch.handler.submit(calls)
            if rest is not None:
                rests.append(rest)
        requests.ready.clear()
        responses.has_cancelled = False
        for event in protocol.h2_adapter.events:
            self._streams.handle(event)
        if protocol.pings:
            self._check_pings(now)
        if protocol.bandwidth_pings.unanswered:
            self._timer.answer_bandwidth_pings(now)
        if requests.soonest < self._timer.next_sweep:
            self._timer.change()
        self._flush()
        for rest in rests:
            wait = rest()
            if wait is not None:
                self._waits.append(wait)
        self._steps.ended("calls", now)
        if protocol.peer_leaves:
            self.wake_writer()  # it ends the connection if no call is under way
        return more

    @property
    def _is_stuck(self) -> bool:
        """Whether the socket takes nothing and more than `Limits.output_bytes` waits for it.

        Replies that wait for the peer's windows alone do not count: WINDOW_UPDATEs must be read.
        """
        if self._writer_is_free:
            return False
        waiting = len(self._unsent) + self._responses.output_bytes + self._protocol.send_queue.size
        return waiting > self._limits.output_bytes

    def _check_pings(self, now: float) -> None:
        protocol = self._protocol
        count, protocol.pings = protocol.pings, 0
        self._pings.check_client_pings(
            count, now, has_streams=protocol.is_busy or len(self._streams) > 0
        )

    # -- Writing

    def wake_writer(self) -> None:
        self._responses.is_idle = False
        if self._writer_is_free:
            self._writer_is_free = False
            if self._writer is None:
                self.nursery.start_soon(self._write)
            else:
                trio.lowlevel.reschedule(self._writer)

    def send_soon(self) -> None:
        """Send the output when the present input is handled, if need be by the writer."""
        if self._writer_is_free and not self._is_flush_due:
            self._is_flush_due = self._after_input(self._flush)
            if not self._is_flush_due:
                self.wake_writer()

    def _flush(self) -> None:
        """Send all output now, as far as the socket takes it; the writer sends the rest."""
        self._is_flush_due = False
        if not self._writer_is_free:
            return
        if not self._responses.output_bytes and not self._protocol.send_queue.ready:
            self._responses.is_idle = True
            return
        if self._send_now is None or self._ending:
            self.wake_writer()
            return
        data = self._responses.take(BURST_BYTES)
        sent = self._send_now(data)
        self._count_responses()
        if sent < len(data):
            self._unsent = data[sent:]
        if self._unsent or self._protocol.send_queue.ready:
            self.wake_writer()
        else:
            self._responses.is_idle = True
            self._responses.taken()
        if self._is_over:
            self._finish()

    def _count_responses(self) -> None:
        """Count the responses in the output just taken; they give budgets back."""
        responses = self._responses
        if responses.answers:
            self._protocol.refill(responses.answers)
            self._pings.sent()
            self._registry.sent_bytes += responses.message_bytes
            responses.answers = responses.message_bytes = 0

    async def _write(self) -> None:
        self._writer = trio.lowlevel.current_task()
        try:
            while True:
                data = self._unsent or self._responses.take(BURST_BYTES)
                self._unsent = b""
                self._count_responses()
                if data:
                    await self._send(data)
                    self._responses.taken()
                    if self._writable:
                        self._writable.unpark_all()
                elif self._ending or self._is_over:
                    break
                else:
                    await self._writer_has_work()
            await self._linger()
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            pass
        self.nursery.cancel_scope.cancel()

    async def _send(self, data: bytes) -> None:
        """Send output of the writer, without a task switch if the socket takes it and it is all."""
        sent = 0 if self._send_now is None else self._send_now(data)
        if sent < len(data):
            await self._sender.send_all(data[sent:])
        elif self._protocol.send_queue.ready:
            await trio.lowlevel.checkpoint()

    async def _linger(self) -> None:
        """Let the peer read the last output: closing a socket with unread bytes resets it."""
        with trio.move_on_after(LINGER_SECONDS):
            if isinstance(self._stream, trio.abc.HalfCloseableStream):
                await self._stream.send_eof()
            await trio.sleep_forever()  # the reader cancels this when the peer has closed

    def _free_writer(self) -> None:
        self._writer_is_free = self._responses.is_idle = True
        # What is left in the queue waits for the peer's windows, so the reader must go on.
        if self._writable:
            self._writable.unpark_all()

    async def _writer_has_work(self) -> None:
        self._free_writer()

        def abort(_: object) -> trio.lowlevel.Abort:
            self._writer_is_free = self._responses.is_idle = False
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)

    # -- The end

    def drain(self) -> None:
        """See `TimedConnection`."""
        self._protocol.goodbye()
        self._streams.stop()
        self.wake_writer()

    @property
    def _is_over(self) -> bool:
        """Whether one side wants to end the connection, and no call is left to wait for."""
        protocol, streams = self._protocol, self._streams
        if (protocol.is_accepting and not protocol.peer_leaves) or protocol.is_busy:
            return False
        return (not protocol.is_accepting and not streams.will_end) or (
            protocol.peer_leaves and not len(streams)
        )

    def _finish(self) -> None:
        """End the connection once the output is sent, after FLUSH_SECONDS at the latest."""
        self._ending = True
        self.nursery.cancel_scope.deadline = trio.current_time() + FLUSH_SECONDS
        self.wake_writer()
