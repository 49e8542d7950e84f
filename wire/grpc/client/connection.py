"""One connection of a gRPC client: a reader task, a writer task and a keepalive task.

Calls have no tasks of their own.  They add frames to the protocol's output, which is sent as
follows:

- a single call, or a message on a stream, goes to the socket at once;
- calls that are likely to be followed by others, because several were answered together, are sent
  in groups of `GROUP`, so that the server works on the first while the rest are made;
- the writer sends what the socket did not accept, and an incomplete group when no more calls
  follow.

Source: RFC 9113.
"""

import math
from collections.abc import Callable, Coroutine
from functools import lru_cache
from math import inf
from typing import Any

import trio
from trio.lowlevel import current_task, wait_task_rescheduled

from trioetcd.wire.grpc.client.activity import BULK_BYTES, NO_CALL, ConnectionActivity
from trioetcd.wire.grpc.client.calls import ClientCall, ClientStreamingCall, ClientUnaryCall
from trioetcd.wire.grpc.client.errors import CLOSED, UNEXPLAINED, Breakdown, Unseen
from trioetcd.wire.grpc.client.keepalive import ClientKeepAlive, KeepaliveMonitor
from trioetcd.wire.grpc.client.response_headers import ResponseHeaders
from trioetcd.wire.grpc.framing import PREFIX
from trioetcd.wire.grpc.metadata import encode_timeout
from trioetcd.wire.http2.client_connection import ClientConnection
from trioetcd.wire.http2.client_fast_path import FastClientConnection
from trioetcd.wire.http2.client_stream import ClientStream
from trioetcd.wire.http2.frames import ConnectionFault
from trioetcd.wire.http2.headers import Headers, encode
from trioetcd.wire.net.connection_problems import ConnectionProblem
from trioetcd.wire.net.streams import UploadMeter, receiver_of, sender_of
from trioetcd.wire.tls.errors import handshake_words, problem_of
from trioetcd.wire.tls.presented import Chain

# Each read allocates this much.  From 128 KiB on, glibc may map and unmap the block every time,
# which costs a fifth of a small call.  Source: mallopt(3), M_MMAP_THRESHOLD.
READ_BYTES = 96 * 1024
FLUSH_SECONDS = 1.0  # to send GOAWAY to a server that has violated the protocol
GROUP = 16  # calls whose frames are sent together
TOO_MANY_PINGS = "too_many_pings"  # debug data in the GOAWAY of servers that get too many pings
_PING = b"keepaliv"
_pack = PREFIX.pack


class ChannelConnection:
    """One connection to a server, and the calls on it; `run` must be running."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        headers: RequestHeaders,
        receive_bytes: int,
        keep_alive: ClientKeepAlive,
        *,
        fast_path: bool,
    ) -> None:
        """`receive_bytes`: size of the largest message that is accepted."""
        kind = FastClientConnection if fast_path else ClientConnection
        self.protocol: ClientConnection[ResponseHeaders] = kind(ResponseHeaders, headers.of)
        self.protocol.bandwidth_pings.begin_pause(trio.current_time())
        self.settled = trio.Event()  # set when the server's SETTINGS have arrived, or it has closed
        self.ended = ""  # the reason, once the connection has closed
        self.breakdown = UNEXPLAINED  # the same, for code
        self.receive_bytes = receive_bytes
        self.own_chain: Chain = ()  # the client's certificates, if its channel follows them
        self._stream = stream
        self._receive = receiver_of(stream)
        self._send_now = sender_of(stream)
        # Output that the socket has not accepted is first `_leftover`, until the writer takes it,
        # and then counts in `_writer_bytes`.  Meanwhile newer output stays in the protocol.
        self._leftover = b""
        self._writer_bytes = 0
        self._unflushed_calls = 0  # calls whose frames are in the protocol's output
        self._activity = ConnectionActivity(
            self.protocol, UploadMeter(stream), self._unwritten_bytes
        )
        self._keepalive = KeepaliveMonitor(
            keep_alive, self._activity, self.protocol.streams, self._ping
        )
        self._answered = 0  # calls that the last read has ended; their callers may call again
        self._writer: trio.lowlevel.Task | None = None  # while it has nothing to do
        self.waiting_calls: trio.lowlevel.ParkingLot | None = None  # None: no call ever waited
        # Created after a protocol fault.  The writer then sends all output, sets it, and returns.
        self._goaway_sent: trio.Event | None = None
        self._scope = trio.CancelScope()

    async def run(self) -> None:
        """Run the connection's tasks until it closes; all open calls then fail with the reason."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._write)
                    nursery.start_soon(self._run_keepalive)
                    await self._read()
        except ExceptionGroup as group:
            self._end(f"the connection has failed: {group.exceptions[0]!r}")
            raise
        finally:
            self._end(CLOSED)
            await trio.aclose_forcefully(self._stream)

    def close(self, why: str, breakdown: Breakdown = UNEXPLAINED) -> None:
        self._end(why, breakdown)
        self._scope.cancel()

    def _end(self, why: str, breakdown: Breakdown = UNEXPLAINED) -> None:
        """End all calls with the reason `why`; only the first reason counts."""
        if not self.ended:
            self.ended, self.breakdown = why, breakdown
            self.protocol.lose(why)
            self.settled.set()
            if self.waiting_calls is not None:
                self.waiting_calls.unpark_all()

    def retire(self) -> None:
        """Accept no more calls, and close when the open ones have ended."""
        self.protocol.is_accepting = False
        self._wake_waiting_calls()
        if self._is_done:
            self.close(CLOSED)

    def interrupt(self, ends: Callable[[str, Headers], bool], why: str) -> None:
        """Fail the calls whose path and metadata `ends` accepts, as a broken connection would."""
        for call in self._calls():
            if ends(*call.target):
                self.cancel(call)
                call.was_lost(why, maybe_sent=True)

    def note_outdated(self) -> None:
        """Ask the streams that can move to another connection to do so."""
        for call in self._calls():
            if isinstance(call, ClientStreamingCall):
                call.note_outdated()

    def _calls(self) -> list[ClientCall]:
        return [one for one in self.protocol.streams.values() if isinstance(one, ClientCall)]

    @property
    def is_transferring(self) -> bool:
        """Whether messages are flowing, behind which a call may have to wait."""
        return self._activity.is_transferring

    @property
    def is_congested(self) -> bool:
        """Whether a large request, or a frame of the server, is on its way and advances."""
        return self._activity.is_congested

    # -- For calls

    @property
    def is_accepting(self) -> bool:
        """Whether new calls may begin, now or later; False after GOAWAY, for example."""
        return self.protocol.is_accepting

    @property
    def is_silent(self) -> bool:
        """Whether a call has waited for a while, and nothing has arrived since it was made."""
        return self._keepalive.is_silent

    @property
    def silence(self) -> float:
        """Seconds since the last bytes came from the server."""
        return trio.current_time() - self._activity.received_at

    async def wait_for_slot(self) -> bool:
        """Wait in line for a slot for a call; False if the connection accepts no more calls."""
        if self.waiting_calls is None:
            self.waiting_calls = trio.lowlevel.ParkingLot()
        while self.is_accepting:
            await self.waiting_calls.park()
            if self.protocol.has_capacity():
                return True
        return False

    def pass_slot_on(self) -> None:
        """Wake the next waiting call: a caller of `wait_for_slot` does not use its slot."""
        if self.waiting_calls and self.protocol.has_capacity():
            self.waiting_calls.unpark()

    def call(self, path: str, request: bytes, metadata: Headers) -> Coroutine[Any, Any, bytes]:
        """Make a unary call, for which there must be a slot; the awaitable returns the answer.

        The end of the call wakes the task, which must be waiting then.  So await the result at
        once, under Trio's protection from KeyboardInterrupt.

        Raises:
            EtcdError: see `Channel.unary`.
            Unseen: the caller's cancel scopes leave no time; the next checkpoint raises Cancelled.
        """
        task = current_task()
        seconds = trio.current_effective_deadline() - trio.current_time()
        if seconds <= 0.0:
            self.pass_slot_on()
            raise Unseen("context deadline exceeded")
        client_call = ClientUnaryCall()
        client_call.connection, client_call.task = self, task
        self.open(client_call, (path, metadata), seconds, _pack(0, len(request)) + request)
        return wait_task_rescheduled(client_call.abort)  # noqa: ASYNC105

    def stream(self, path: str, metadata: Headers, seconds: float) -> ClientStreamingCall:
        """Begin a streaming call with a timeout of `seconds`; there must be a slot for it."""
        client_call = ClientStreamingCall(self)
        self.open(client_call, (path, metadata), seconds, None)
        if self._is_taken_by_streams():
            self.retire()  # the channel opens another connection
        return client_call

    def _is_taken_by_streams(self) -> bool:
        """Whether streaming calls, which may never end, hold most of the slots.

        Proxies allow about a hundred calls, and watches must not keep a lease from being renewed.
        """
        calls, half = self.protocol.streams.values(), self.protocol.max_streams // 2
        if len(calls) <= half:
            return False
        return sum(isinstance(call, ClientStreamingCall) for call in calls) > half

    def open(
        self,
        client_call: ClientCall,
        request: tuple[str, Headers],
        seconds: float,
        body: bytes | None,
    ) -> None:
        """Begin a call with a timeout of `seconds`.

        `request` is its path and metadata, `body` the whole request body.  With None, `send`
        follows with the body.
        """
        protocol = self.protocol
        is_alone = not protocol.streams and self._answered <= 1
        literals = b"" if seconds == inf else timeout_field(seconds)
        client_call.target = request
        if body is not None and len(body) >= BULK_BYTES:
            client_call.is_upload = True
        protocol.open(client_call, request, literals, body)
        if self._activity.called_at == NO_CALL:
            self._activity.note_first_call()
        self._unflushed_calls += 1
        if is_alone or self._unflushed_calls >= GROUP:
            self._flush()
        elif self._writer is not None:
            self._wake_writer()

    def send(self, client_call: ClientStream[ResponseHeaders], data: bytes, *, end: bool) -> None:
        if client_call.stream_id in self.protocol.streams:
            self.protocol.send(client_call, data, end=end)
            if self._activity.called_at == NO_CALL:
                self._activity.note_first_call()
            self._flush()

    def cancel(self, client_call: ClientStream[ResponseHeaders]) -> None:
        if not self.ended:
            if isinstance(client_call, ClientCall) and client_call.is_upload:
                self._activity.note_cancelled_upload()
            self.protocol.reset(client_call)
            self._wake_writer()
            self._wake_waiting_calls()
            if self._is_done:  # the reader may never wake again to see it
                self.close(self.goaway_text or CLOSED)

    def give_back(self, client_call: ClientStream[ResponseHeaders], count: int) -> None:
        self.protocol.give_back(client_call, count)
        if self.protocol.output_bytes:
            self._wake_writer()

    def _wake_waiting_calls(self) -> None:
        """Wake as many waiting calls as there are slots for, first come, first served."""
        if not self.waiting_calls:
            return
        if self.protocol.has_capacity():
            self.waiting_calls.unpark(count=self.protocol.free_streams)
        elif not self.is_accepting:
            self.waiting_calls.unpark_all()

    # -- Reading

    async def _read(self) -> None:
        """Read until the connection ends, and then close it."""
        protocol = self.protocol
        try:
            while True:
                data = bytes(await self._receive(READ_BYTES))
                if not data:
                    if not self.goaway_text:
                        self._reading_failed("EOF", ConnectionProblem.EOF)
                    break
                open_calls, pongs = len(protocol.streams), protocol.pongs
                data_bytes, window_updates = protocol.data_bytes, protocol.window_updates
                was_blocked = protocol.is_blocked
                protocol.receive(data)
                self._answered = open_calls - len(protocol.streams)
                self._activity.note_input(
                    has_answer=self._answered > 0,
                    has_data=protocol.data_bytes != data_bytes,
                    has_pong=protocol.pongs != pongs,
                    has_window=protocol.window_updates != window_updates,
                )
                protocol.acknowledge_bandwidth_pings(
                    self._activity.received_at, was_blocked=was_blocked
                )
                if protocol.is_ready and not self.settled.is_set():
                    self.settled.set()
                if protocol.output_bytes:
                    if self._answered:  # it can be sent with the next calls
                        self._wake_writer()
                    else:
                        self._flush()
                self._wake_waiting_calls()
                if self._is_done:
                    break
        except trio.BrokenResourceError as error:
            self._reading_failed(handshake_words(error), problem_of(error))
        except trio.ClosedResourceError:
            self._end(CLOSED)
        except ConnectionFault as fault:
            self._end(f"the server has broken the protocol: {fault.why}")
            await self._send_fault(fault)
        self.close(self.goaway_text or CLOSED)  # an earlier reason counts

    def _reading_failed(self, why: str, problem: ConnectionProblem) -> None:
        self._end(f"error reading from server: {why}", Breakdown(problem, was_reading=True))

    @property
    def _is_done(self) -> bool:
        """Whether no further call may begin, and all calls have ended."""
        return not self.protocol.is_accepting and not self.protocol.streams

    @property
    def goaway_text(self) -> str:
        goaway = self.protocol.goaway
        if goaway is None:
            return ""
        return f'the server is going away: code {goaway.code}, debug data: "{goaway.text}"'

    async def _send_fault(self, fault: ConnectionFault) -> None:
        self.protocol.fail(fault)
        self._goaway_sent = trio.Event()
        self._wake_writer()
        with trio.move_on_after(FLUSH_SECONDS):
            await self._goaway_sent.wait()

    # -- Writing

    @trio.lowlevel.enable_ki_protection
    async def _write(self) -> None:
        protocol = self.protocol
        try:
            while True:
                data = self._leftover or protocol.take()
                self._leftover, self._unflushed_calls = b"", 0
                if data:
                    sent = self._send_now(data)
                    if sent < len(data):
                        self._writer_bytes = len(data) - sent
                        await self._stream.send_all(data[sent:])
                        self._writer_bytes = 0
                    self._wake_waiting_calls()
                elif self._goaway_sent is not None:
                    self._goaway_sent.set()
                    return
                else:
                    await self._wait_for_output()
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            # The reader may still find the reason in what the server has sent before it closed.
            with trio.move_on_after(FLUSH_SECONDS):
                await trio.sleep_forever()
            why = f"error writing to server: {handshake_words(error)}"
            self.close(why, Breakdown(problem_of(error)))

    def _flush(self) -> None:
        """Send all output now, as far as the socket accepts it; the writer sends the rest."""
        if self._writer_bytes or self._leftover:
            return  # the writer is sending, and takes the new output afterwards
        self._unflushed_calls = 0
        data = self.protocol.take()
        sent = self._send_now(data)
        if sent < len(data):
            self._leftover = data[sent:]
            self._wake_writer()

    def _unwritten_bytes(self) -> int:
        return self._writer_bytes + self.protocol.output_bytes

    async def _wait_for_output(self) -> None:
        self._writer = trio.lowlevel.current_task()
        await trio.lowlevel.wait_task_rescheduled(self._stop_waiting)

    def _stop_waiting(self, _: object) -> trio.lowlevel.Abort:
        self._writer = None
        return trio.lowlevel.Abort.SUCCEEDED

    def _wake_writer(self) -> None:
        if self._writer is not None:
            writer, self._writer = self._writer, None
            trio.lowlevel.reschedule(writer)

    # -- Keepalive

    @trio.lowlevel.enable_ki_protection
    async def _run_keepalive(self) -> None:
        await self._keepalive.wait_until_dead()
        self.close("keepalive ping failed to receive ACK within timeout")

    def _ping(self) -> None:
        self.protocol.ping(_PING)
        self._wake_writer()


# -- Request headers
#
# The server caches header blocks, so blocks should repeat.  Therefore timeouts are rounded up to
# two digits; the client itself cancels the call at the exact time.
# Source: grpc/doc/PROTOCOL-HTTP2.md ("Requests").


CACHED = 256  # encoded timeouts; a client uses some dozens


class RequestHeaders:
    """The header fields that all requests of one channel have."""

    def __init__(self, scheme: str, authority: str, user_agent: str) -> None:
        self._before = ((b":method", b"POST"), (b":scheme", scheme.encode()))
        self._after = (
            (b":authority", authority.encode()),
            (b"content-type", b"application/grpc"),
            (b"user-agent", user_agent.encode()),
            (b"te", b"trailers"),
        )

    def of(self, request: tuple[str, Headers]) -> Headers:
        """Return all fields of a call; `request` is its path and metadata."""
        path, metadata = request
        return (*self._before, (b":path", path.encode()), *self._after, *metadata)


def timeout_field(seconds: float) -> bytes:
    """Encode `grpc-timeout` as a header field, with two digits, not less than `seconds`.

    `inf` means no timeout, and gives no field.
    """
    if seconds == math.inf:
        return b""
    if seconds <= 0:
        return _field(1, -9)
    exponent = math.floor(math.log10(seconds)) - 1
    return _field(math.ceil(seconds / 10.0**exponent), exponent)


@lru_cache(CACHED)
def _field(digits: int, exponent: int) -> bytes:
    return encode([(b"grpc-timeout", encode_timeout(digits * 10.0**exponent))])
