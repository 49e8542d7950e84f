"""The client's fast path: accelerates ordinary calls, and the DATA of open streams.

h2 alone takes longer than all the rest of a call.  The fast path handles only frames that are valid
in every respect, and rejects none: it leaves any other frame to h2.  A call whose request and
response each come in one piece has no stream in h2.  If anything else happens to it, h2 *adopts*
the stream, in the state that it has reached.

Tests: tests/wire/http2/test_client_differential.py compares this with h2 alone, for any bytes.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from trioetcd.wire.http2.client_connection import CONNECTION_WINDOW, STREAM_WINDOW, ClientConnection
from trioetcd.wire.http2.client_stream import ClientStream
from trioetcd.wire.http2.frames import (
    DEFAULT_WINDOW,
    HEADER,
    HEADER_BYTES,
    MAX_FRAME_BYTES,
    TRANSFER_BYTES,
    Code,
    Flag,
    Type,
    frame_at,
)
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.http2.limits import BANDWIDTH_PAYLOAD

LAZY_BYTES = CONNECTION_WINDOW // 16  # that may come in before h2's window is charged with them

# Members of an enum are slow to look up.
_DATA, _HEADERS = int(Type.DATA), int(Type.HEADERS)
_END_HEADERS, _END_STREAM, _ACK = int(Flag.END_HEADERS), int(Flag.END_STREAM), int(Flag.ACK)
_LAST_HEADERS = _END_HEADERS | _END_STREAM
# A frame's first four bytes are one number, `first`: `length << 8 | type`.  The type of DATA is 0.
_PING, _WINDOW_UPDATE = 8 << 8 | Type.PING, 4 << 8 | Type.WINDOW_UPDATE
_TOO_LONG = (MAX_FRAME_BYTES + 1) << 8
_header_at, _pack_header = HEADER.unpack_from, HEADER.pack


class FastClientConnection[H](ClientConnection[H]):
    """A `ClientConnection` that writes and reads the usual frames without h2.

    Invariant: a stream with `bypassed` is not h2's.  Its whole request is sent, and no frame has
    arrived for it.  `bypassed` is the size of that request, which h2 has to charge to the stream's
    window if it adopts the stream.
    """

    def __init__(
        self, interpret: Callable[[Headers], H], fields_of: Callable[[Any], Headers] = tuple
    ) -> None:
        super().__init__(interpret, fields_of)
        self._queue.bypass = True
        self._initial_window = DEFAULT_WINDOW  # of a new stream; h2 is slow to look it up
        self._may_bypass = False  # the next frame may take the fast path
        self._uncharged_bytes = 0  # of DATA, which h2 has yet to charge to the connection's window

    def _settings_changed(self) -> None:
        super()._settings_changed()
        self._initial_window = self._h2.remote_settings.initial_window_size

    # -- Requests

    def _send_request(self, stream: ClientStream[H], block: bytes, body: bytes | None) -> None:
        h2, stream_id, size = self._h2, stream.stream_id, len(block)
        if size > MAX_FRAME_BYTES:
            super()._send_request(stream, block, body)
            return
        h2.highest_outbound_stream_id = stream_id
        header = _pack_header(size << 8 | _HEADERS, _END_HEADERS, stream_id)
        if (
            body
            and (count := len(body)) <= MAX_FRAME_BYTES
            and count <= self._initial_window
            and count <= h2.outbound_flow_control_window
        ):
            h2.outbound_flow_control_window -= count
            stream.bypassed = count
            self._output += header, block, _pack_header(count << 8, _END_STREAM, stream_id), body
            self.output_bytes += size + count + 2 * HEADER_BYTES
            return
        self._put(header + block)
        self._adopt(stream)
        if body is not None:
            self.send(stream, body, end=True)

    def send(self, stream: ClientStream[H], data: bytes, *, end: bool) -> None:
        h2, count = self._h2, len(data)
        if (
            stream.size
            or not (count or end)
            or count > MAX_FRAME_BYTES
            or count > stream.window
            or count > h2.outbound_flow_control_window
        ):
            super().send(stream, data, end=end)
            return
        stream.ends = end
        stream.charge(count)
        h2.outbound_flow_control_window -= count
        self._put(_pack_header(count << 8, _END_STREAM if end else 0, stream.stream_id) + data)

    # -- Handing streams to h2

    def _adopt(self, stream: ClientStream[H]) -> None:
        stream.h2 = self._h2.adopt(stream.stream_id, STREAM_WINDOW, self._initial_window)
        if stream.bypassed:
            stream.ends = True
            stream.charge(stream.bypassed)
            stream.bypassed = 0
        else:
            stream.pieces = deque()

    def reset(self, stream: ClientStream[H], code: Code = Code.CANCEL) -> None:
        if stream.bypassed and stream.stream_id in self.streams:
            self._adopt(stream)
        super().reset(stream, code)

    def _frame(self, kind: int, stream_id: int, data: bytes) -> None:
        stream = self.streams.get(stream_id)
        if stream is not None and stream.bypassed:
            self._adopt(stream)
        super()._frame(kind, stream_id, data)
        self._may_bypass = not self._h2.is_in_header_block

    # -- Responses

    def _read(self, buffer: bytes) -> int:
        at = 0
        while True:
            if self._may_bypass:
                at = self._read_usual(buffer, at)
            if at == len(buffer) or not (found := frame_at(buffer, at)):
                return at
            kind, _, stream_id, end = found
            self._frame(kind, stream_id, buffer[at:end])
            at = end

    def _read_usual(self, buffer: bytes, at: int) -> int:
        """Handle the usual frames from `at` on; return where the first other frame starts.

        Leaving the loop (`break`) is always correct.
        """
        size, streams, before = len(buffer), self.streams, self.data_bytes
        while size - at >= HEADER_BYTES:
            first, flags, stream_id = _header_at(buffer, at)
            end = at + HEADER_BYTES + (first >> 8)
            if end > size or first >= _TOO_LONG:
                break
            stream, payload = streams.get(stream_id), buffer[at + HEADER_BYTES : end]
            if stream is None:
                if stream_id or flags or not self._read_control(first, payload):
                    break
            elif stream.bypassed and (stop := self._read_whole(stream, buffer, at)) > at:
                end = stop
            elif not self._read_part(stream, first, flags, payload):
                break
            at = end
        self._uncharged_bytes += self.data_bytes - before
        if self._uncharged_bytes >= LAZY_BYTES:
            self._h2.restore_window(self._uncharged_bytes)
            self._put_h2()
            self._uncharged_bytes = 0
        return at

    def _read_control(self, first: int, payload: bytes) -> bool:
        """Handle the connection's PING or WINDOW_UPDATE."""
        if first == _PING:
            if payload == BANDWIDTH_PAYLOAD:
                self.bandwidth_pings.unanswered += 1
            else:
                self._put(_pack_header(_PING, _ACK, 0) + payload)
            self._controls.spend()
            return True
        if first == _WINDOW_UPDATE and self._h2.take_window(0, count := int.from_bytes(payload)):
            self.window_updates += count >= TRANSFER_BYTES
            return True
        return False

    def _read_part(self, stream: ClientStream[H], first: int, flags: int, payload: bytes) -> bool:
        """Handle one frame of a stream, and update h2's state; False if h2 has to see the frame."""
        h2, kind = self._h2, first & 0xFF
        if stream.bypassed:
            self._adopt(stream)
        if kind == _DATA and not flags and h2.take_data(stream.h2, count := len(payload), 0):
            self.data_bytes += count
            stream.data(payload, count, False)
        elif kind == _HEADERS and flags in (_END_HEADERS, _LAST_HEADERS):
            head, informational = block = self._decoder.decode(payload)
            ended = flags == _LAST_HEADERS
            if informational or not (ended or h2.take_headers(stream.h2)):
                self._decoder.put_back(block)
                return False
            if ended:
                self._end_stream(stream)
            stream.head(head, ended)
        elif first == _WINDOW_UPDATE and h2.take_window(stream.stream_id, int.from_bytes(payload)):
            self._window_opened(stream)
        else:
            return False
        return True

    def _read_whole(self, stream: ClientStream[H], buffer: bytes, at: int) -> int:
        """Handle the response whose first frame is at `at`; return where it ends.

        Nearly all responses are HEADERS, one DATA and trailers, which come together and have known
        header blocks.  For any other kind it returns `at`.  The offsets are:

            header  block  header  message  header  block
            at             data_at start    middle  last   end
        """
        size, stream_id = len(buffer), stream.stream_id
        first, flags, _ = _header_at(buffer, at)
        data_at = at + HEADER_BYTES + (first >> 8)
        start = data_at + HEADER_BYTES
        if first & 0xFF != _HEADERS or flags != _END_HEADERS or start > size:
            return at
        first, flags, owner = _header_at(buffer, data_at)
        middle = start + (first >> 8)
        last = middle + HEADER_BYTES
        if first & 0xFF or first >= _TOO_LONG or flags or owner != stream_id or last > size:
            return at
        first, flags, owner = _header_at(buffer, middle)
        end: int = last + (first >> 8)
        if first & 0xFF != _HEADERS or flags != _LAST_HEADERS or owner != stream_id:
            return at
        if first >= _TOO_LONG or end > size:
            return at
        head = self._decoder.get(buffer[at + HEADER_BYTES : data_at])
        trailers = self._decoder.get(buffer[last:end])
        if head is None or trailers is None or head[1] or trailers[1]:  # new, or informational
            return at
        if not stream.whole_response(head[0], buffer[start:middle], trailers[0]):
            return at
        self.data_bytes += middle - start
        del self.streams[stream_id]
        return end
