"""HTTP/2 of a server connection without I/O, with a fast path for unary gRPC calls.

h2's `H2Connection` owns the connection: preface, SETTINGS, flow-control windows, and every
stream that is not an ordinary unary call.  For a unary call h2 takes about twenty times as long as
the fast path, which is the loop in `ServerProtocol._read_fast_path`.

- The fast path takes HEADERS and DATA of calls that are right in every respect, and hands over the
  calls of a whole chunk from the socket together.
- Every other frame goes to `FrameHandler`, which has the same rules in their general form.  A frame
  that is unusual in any way must leave the fast path, never be judged in it.
- h2 is told only that the numbers of those streams are used up.  Headers for h2 are encoded anew
  without a dynamic table, so that it sees ordinary streams.

Frames that cost a peer nothing and us something (pings, settings, streams that are opened only to
be reset) are counted, and beyond `Limits` answered with GOAWAY ENHANCE_YOUR_CALM.
Tests: tests/wire/grpc/server/test_differential.py compares this with h2 alone, for any bytes.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md.
"""

from __future__ import annotations

import struct

from trioetcd.wire.grpc.framing import PREFIX, PREFIX_BYTES
from trioetcd.wire.grpc.server.frame_handler import FrameHandler
from trioetcd.wire.grpc.server.request_headers import CallHeaders
from trioetcd.wire.grpc.server.responses import Transport
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.http2.frames import (
    HEADER,
    HEADER_BYTES,
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    PREFACE,
    STREAM_MASK,
    Code,
    ConnectionFault,
    Flag,
    Type,
    frame,
)
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.net.network import Peer

_DATA, _HEADERS = int(Type.DATA), int(Type.HEADERS)
_END_STREAM, _END_HEADERS = int(Flag.END_STREAM), int(Flag.END_HEADERS)
_FAST_TYPES = (_DATA, _HEADERS)  # that the fast path takes; it costs something to try it
_TYPE_AT = 3  # in a frame's header
_header_at = HEADER.unpack_from
_MESSAGE = struct.Struct(HEADER.format + PREFIX.format[1:])  # a frame header, a message's prefix
_data_at = _MESSAGE.unpack_from
_DATA_BYTES = _MESSAGE.size


class ServerProtocol(FrameHandler):
    """One server connection's protocol: bytes in, calls and bytes out.

    Feed it with `receive` and `step`.  After each step, handle `requests.ready`,
    `h2_adapter.events` and `pings`, and send what `responses.take` returns.  After a
    `ConnectionFault`, call `fail`, send what there is and close.
    """

    def __init__(
        self, registry: Registry, limits: Limits, peer: Peer, transport: Transport
    ) -> None:
        super().__init__(registry, limits, peer, transport)
        self._registry = registry
        self._buffer = b""
        self._at = 0  # in `_buffer`: where the first frame starts that has not been handled
        self._has_preface = False
        self._fast_message_bytes = min(limits.message_bytes, MAX_FRAME_BYTES - PREFIX_BYTES)

    # -- Receiving

    def receive(self, data: bytes) -> None:
        """Add bytes from the socket, for `step` to handle."""
        self._buffer = self._buffer[self._at :] + data if self._at < len(self._buffer) else data
        self._at = 0

    def step(self, now: float) -> bool:
        """Handle as much of the input as makes one batch of calls; `now` is Trio's time.

        Returns True if there is more input: deal with what this step has found, then call it again.

        Raises:
            ConnectionFault: the connection is over; what this step has found is lost with it.
        """
        self.h2_adapter.events.clear()
        if not self._has_preface and not self._take_preface():
            return False
        self._resets.look(self.h2.highest_inbound_stream_id, now)
        buffer, size = self._buffer, len(self._buffer)
        try:
            while True:
                at = self._at
                if at + _TYPE_AT < size and buffer[at + _TYPE_AT] in _FAST_TYPES:
                    at = self._read_fast_path(now)
                if size - at < HEADER_BYTES:
                    return False
                first, flags, stream = _header_at(buffer, at)
                start = at + HEADER_BYTES
                end = start + (first >> 8)
                if end - start > MAX_FRAME_BYTES:
                    raise ConnectionFault(Code.FRAME_SIZE_ERROR, f"frame of {end - start} bytes")
                if end > size:
                    return False
                if self.requests.ready and self._calls_left() <= 0:
                    return True
                self._at = end
                self._frame(first & 0xFF, flags, stream & STREAM_MASK, buffer[at:end], now)
        finally:
            self._receive_window.settle()

    def lone_message(self, data: bytes, stream: int) -> bytes | None:
        """Return the message if `data` is one on this stream of h2's, in one frame, and no more.

        It is charged to the windows, and must not go to `receive`.
        """
        if self._at < len(self._buffer) or self._block is not None or len(data) < _DATA_BYTES:
            return None
        first, flags, number, compressed, count = _data_at(data, 0)
        size = count + PREFIX_BYTES
        if (
            number != stream
            or first != size << 8
            or flags
            or compressed
            or len(data) != HEADER_BYTES + size
            or not self.h2_adapter.charge(stream, size)
        ):
            return None
        self._receive_window.uncharged += size
        self._receive_window.settle()
        return data[_DATA_BYTES:]

    def _read_fast_path(self, now: float) -> int:
        """Handle the usual frames of unary calls; return where the first other frame starts.

        This loop is most of what a call costs, so it works on local names and writes the counters
        back at its end.  To leave it (`break`) is always right: `FrameHandler` takes any frame, and
        checks everything that is checked here.
        """
        buffer, at, size = self._buffer, self._at, len(self._buffer)
        responses, requests, max_bytes = self.responses, self.requests, self._fast_message_bytes
        known, incomplete, open_calls = self._decoder.get, requests.incomplete, responses.open
        highest = self.h2.highest_inbound_stream_id
        streams = calls = message_bytes = 0
        # With both at 0 no frame passes the checks below: CONTINUATION or SETTINGS has to come
        # first.
        streams_left = calls_left = 0
        if self._block is None and self.is_open:
            streams_left, calls_left = self._streams_left(), self._calls_left()
        while size - at >= _DATA_BYTES:
            # Every frame is read as DATA that holds a message: frame header (length and type in
            # `first`), then gRPC's prefix (compressed flag, length).  For others the last two are
            # meaningless.
            first, flags, stream, compressed, count = _data_at(buffer, at)
            kind = first & 0xFF
            if kind == _HEADERS and flags == _END_HEADERS:
                # A new stream.  Its number must be odd and rise, RFC 9113 §5.1.1.  The flags
                # exclude padding, priority, CONTINUATION and requests without a body.
                end = at + HEADER_BYTES + (first >> 8)
                if (
                    end > size
                    or not highest < stream <= MAX_WINDOW
                    or not stream & 1
                    or streams >= streams_left
                ):
                    break
                block = buffer[at + HEADER_BYTES : end]
                head = known(block) or self._decoder.decode(block)
                fast_call = head.fast_call
                if fast_call is None:  # a streaming call, plain HTTP, or a fault in the headers
                    self.h2.highest_inbound_stream_id = highest
                    self._request(stream, flags, head, now)
                else:
                    incomplete[stream] = fast_call
                    fast_call.counts.started += 1
                highest = stream
                at = end
                streams += 1
            elif kind == _DATA and flags == _END_STREAM:
                # The whole request in one frame: one message, not compressed, and nothing after it.
                # `incomplete` has CallHeaders until DATA comes, and then an IncompleteRequest.
                start = at + _DATA_BYTES
                stop = start + count
                found = incomplete.get(stream)
                if (
                    found.__class__ is not CallHeaders
                    or first != (count + PREFIX_BYTES) << 8
                    or compressed
                    or count > max_bytes
                    or stop > size
                    or calls >= calls_left
                    or (found.body_bytes is not None and found.body_bytes != count + PREFIX_BYTES)
                ):
                    break
                del incomplete[stream]
                timeout, batch = found.timeout, found.batch
                deadline = None
                if timeout is not None:
                    deadline = now + timeout
                    if deadline < requests.soonest:
                        requests.soonest = deadline
                call = UnaryCall(
                    responses, stream, found.method, found.context, buffer[start:stop], deadline
                )
                open_calls[stream] = call
                if not batch.calls:
                    requests.ready.append(batch)
                batch.calls.append(call)
                found.counts.received += 1
                at = stop
                calls += 1
                message_bytes += count
            elif kind == _DATA and not flags and stream in incomplete and calls < calls_left:
                # Part of a request that takes several frames, as large values do.
                payload, flags, stop = _joined_data(buffer, at, stream)
                if not payload:
                    break
                requests.data(stream, flags, payload, now)
                calls_left -= flags  # with END_STREAM it may have become a call
                self._receive_window.uncharged += len(payload)
                at = stop
            else:
                break
        self._at = at
        self.h2.highest_inbound_stream_id = highest
        self._receive_window.uncharged += message_bytes + calls * PREFIX_BYTES
        self._registry.received_bytes += message_bytes
        return at

    def _calls_left(self) -> int:
        """How many more calls fit into this batch."""
        most = self._limits.calls_in_batch
        ready = self.requests.ready
        return most - sum([len(batch.calls) for batch in ready]) if ready else most

    def _take_preface(self) -> bool:
        """Check the connection preface, RFC 9113 §3.4; False while it is incomplete."""
        head = self._buffer[: len(PREFACE)]
        if not PREFACE.startswith(head):
            raise ConnectionFault(Code.PROTOCOL_ERROR, "no HTTP/2 preface")
        if len(head) < len(PREFACE):
            return False
        self._has_preface = True
        self._at = len(PREFACE)
        self.h2.receive_data(PREFACE)
        return True

    # -- Budgets, and the end

    def refill(self, answers: int) -> None:
        """Give budgets back for so many responses sent."""
        self._controls.refill(answers)
        self._resets.refill(answers)

    def refill_share(self, share: float) -> None:
        """Give back a share of the budgets, from 0 to 1, because time has passed."""
        self._controls.refill_share(share)
        self._resets.refill_share(share)

    @property
    def is_busy(self) -> bool:
        """Whether any unary call is not over; calls on h2's streams are not counted."""
        return bool(self.responses.open or self.requests.incomplete or self.responses.queued)

    def fail(self, fault: ConnectionFault) -> None:
        """Send GOAWAY with the fault's code, in place of what h2 may have prepared."""
        self.h2.clear_outbound_data_buffer()
        self.goodbye(fault.code, fault.why.encode("ascii", "replace")[:100])

    def goodbye(self, code: Code = Code.NO_ERROR, why: bytes = b"") -> None:
        """Send GOAWAY: no stream after the last one seen will be processed."""
        self.is_accepting = False
        last = self.h2.highest_inbound_stream_id
        payload = last.to_bytes(4, "big") + code.to_bytes(4, "big") + why
        self.responses.put(frame(Type.GOAWAY, 0, 0, payload))

    def end(self) -> None:
        """Release everything: the connection is gone, and its calls are cancelled."""
        for stream in (*self.responses.open, *self.requests.incomplete):
            self.requests.close(stream)
        self.responses.end()
        self.h2_adapter.end()


def _joined_data(buffer: bytes, at: int, stream: int) -> tuple[bytes, int, int]:
    """Join the DATA frames of `stream` that follow each other from `at` on, up to END_STREAM.

    Returns their payload, the flags of the last frame, and its end.  The payload is empty if the
    first frame is, or is incomplete or too long.
    """
    view, size, flags = memoryview(buffer), len(buffer), 0
    payloads: list[memoryview] = []
    while not flags and size - at >= HEADER_BYTES:
        first, next_flags, next_stream = _header_at(buffer, at)
        start = at + HEADER_BYTES
        stop = start + (first >> 8)
        if (
            first & 0xFF != _DATA
            or next_stream != stream
            or next_flags & ~_END_STREAM
            or stop > size
            or not 0 < stop - start <= MAX_FRAME_BYTES
        ):
            break
        payloads.append(view[start:stop])
        flags, at = next_flags, stop
    return b"".join(payloads), flags, at
