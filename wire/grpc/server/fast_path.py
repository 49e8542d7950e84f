"""The fast path: accelerates the frames of ordinary calls.

h2 takes about twenty times as long for a call.  The fast path handles only frames that are valid in
every respect, and rejects none: it leaves any other frame to h2.  A call whose request is one
HEADERS and one DATA frame has no stream in h2, unless anything else happens to it; then h2 *adopts*
the stream, in the state that it has reached.  The stream of a streaming call is adopted at once.

A frame's header is unpacked into three numbers.  The one called `first` holds the length of the
payload and the type, as `length << 8 | type`.  The type of DATA is 0.

Tests: tests/wire/grpc/server/test_differential.py compares this with h2 alone, for any bytes.
Source: RFC 9113; grpc/doc/PROTOCOL-HTTP2.md.
"""

import math
import struct
from collections.abc import Sequence
from functools import lru_cache

from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.framing import PREFIX, PREFIX_BYTES
from trioetcd.wire.grpc.server.go_retries import as_sent
from trioetcd.wire.grpc.server.request_headers import CallHeaders, ClassifiedHeaders
from trioetcd.wire.grpc.server.service import GRPC, UnaryCall
from trioetcd.wire.grpc.server.streaming_call import StreamingCall
from trioetcd.wire.grpc.server.streams import Streams
from trioetcd.wire.grpc.server.unary_calls import (
    OK,
    UnaryResponses,
    UnaryStream,
    response_head,
    trailers_of,
)
from trioetcd.wire.http2.frames import (
    HEADER,
    HEADER_BYTES,
    MAX_FRAME_BYTES,
    MAX_WINDOW,
    Flag,
    Type,
    frame,
)
from trioetcd.wire.http2.headers import HeaderDecoder, encode

LAZY_PART = 16  # window / LAZY_PART bytes may come in before h2's window is charged with them
DIRECT_BYTES = 128 * 1024  # of a response; a longer one takes turns in the send queue
BEHIND_BYTES = 8 * DIRECT_BYTES  # unsent; beyond them, so does any response of several frames
VIEW_BYTES = 4096  # of a payload; a shorter one is copied out of the buffer

# Members of an enum are slow to look up.
_END_STREAM, _END_HEADERS = int(Flag.END_STREAM), int(Flag.END_HEADERS)
_HEADERS, _WINDOW_UPDATE = int(Type.HEADERS), 4 << 8 | Type.WINDOW_UPDATE  # the latter with length
_header_at, _pack_header = HEADER.unpack_from, HEADER.pack
_MESSAGE = struct.Struct(HEADER.format + PREFIX.format[1:])  # a frame header, a message's prefix
_data_at, _pack_data, _DATA_BYTES = _MESSAGE.unpack_from, _MESSAGE.pack, _MESSAGE.size

# The frames of a successful response; "#" is the stream id, the last 4 bytes of a frame's header:
#   HEADERS:  _HEAD # _HEAD_BLOCK
#   DATA:     header # prefix message
#   HEADERS:  _TAIL # _TAIL_BLOCK
_NUMBER = struct.Struct(">I")
_pack_number, _number_at = _NUMBER.pack, _NUMBER.unpack_from
_HEAD_BLOCK, _TAIL_BLOCK = encode(response_head(GRPC)), encode(OK)
_HEAD = _pack_header(len(_HEAD_BLOCK) << 8 | _HEADERS, _END_HEADERS, 0)[:-4]
_TAIL = _pack_header(len(_TAIL_BLOCK) << 8 | _HEADERS, _END_HEADERS | _END_STREAM, 0)[:-4]
_FIXED_BYTES = 3 * HEADER_BYTES + len(_HEAD_BLOCK) + len(_TAIL_BLOCK)


@lru_cache(maxsize=16)
def _head_block(content_type: bytes) -> bytes:
    return encode(response_head(content_type))


class FastPath(UnaryResponses):
    """Reads frames and writes responses without h2.

    Invariant: the streams in `incomplete` and `open` are not h2's, and nothing was sent on them.
    HEADERS put a unary call into `incomplete`, and its DATA moves it to `open`.  It leaves both
    when it is answered or adopted.  An adopted call is a `UnaryStream` in `Streams.by_id`.

    The inherited methods are the general path for responses.  They also send the next response
    whenever the encoder `owes_update`, because our constant header blocks lack HPACK's size update.
    """

    def __init__(self, streams: Streams, decoder: HeaderDecoder[ClassifiedHeaders]) -> None:
        super().__init__(streams)
        # Both by stream, with the call's deadline.
        self.incomplete: dict[int, tuple[CallHeaders, float | None]] = {}  # DATA is missing
        self.open: dict[int, tuple[CallHeaders, float | None, UnaryCall]] = {}
        self._h2 = streams.h2
        self._decoder = decoder
        self._credit: dict[int, int] = {}  # by stream: its WINDOW_UPDATEs, for `adopt`
        self._uncharged_bytes = 0  # of DATA, which h2 has yet to charge to the connection's window
        limits = streams.limits
        self._lazy_bytes = limits.connection_window // LAZY_PART
        frame_bytes = min(MAX_FRAME_BYTES, limits.stream_window)
        self._message_bytes = min(limits.message_bytes, frame_bytes - PREFIX_BYTES)
        self.settings_changed()

    def settings_changed(self) -> None:
        """Either side's SETTINGS have taken effect; h2 is slow to look them up."""
        # The windows with which a stream begins.
        self._inbound = self._h2.local_settings.initial_window_size
        self._outbound = self._h2.remote_settings.initial_window_size
        self._frame_bytes = min(self._outbound, MAX_FRAME_BYTES)

    # -- Requests

    def read(self, buffer: bytes, at: int, streams_left: int, calls_left: int, now: float) -> int:
        """Handle the usual frames from `at` on; return where the first other frame starts.

        This loop is most of what a call costs, so it works on local names and writes the counters
        back at its end.  Leaving it (`break`) is always correct.
        """
        streams, h2, size, max_bytes = self._streams, self._h2, len(buffer), self._message_bytes
        known, incomplete, open_calls = self._decoder.get, self.incomplete, self.open
        highest, calls, message_bytes = h2.highest_inbound_stream_id, 0, 0
        while size - at >= HEADER_BYTES:
            if size - at >= _DATA_BYTES:
                # Every frame is read as DATA that holds a message: frame header (length and type
                # in `first`), then gRPC's prefix.  For others the last two are meaningless.
                first, flags, stream, compressed, count = _data_at(buffer, at)
            else:
                (first, flags, stream), compressed, count = _header_at(buffer, at), 1, 0
            stop = at + HEADER_BYTES + (first >> 8)
            if stop > size or calls >= calls_left:
                break
            kind = first & 0xFF
            if kind == _HEADERS:
                # A new stream.  Its number must be odd and rise, RFC 9113 §5.1.1.  The flags
                # exclude padding, priority, CONTINUATION and requests without a body.
                if (
                    flags != _END_HEADERS
                    or not highest < stream <= MAX_WINDOW
                    or not stream & 1
                    or streams_left <= 0
                    or first >> 8 > MAX_FRAME_BYTES
                ):
                    break
                block = buffer[at + HEADER_BYTES : stop]
                classified = known(block) or self._decoder.decode(block)
                head = classified.fast_call
                if head is None:  # plain HTTP, or a fault in the headers
                    self._decoder.put_back(classified)
                    break
                # Stored at once: if a later frame raises, the GOAWAY must include this stream.
                highest = h2.highest_inbound_stream_id = stream
                deadline = head.timeout
                if deadline is not None:
                    deadline += now
                    if deadline < streams.earliest_deadline:
                        streams.earliest_deadline = deadline
                if head.method.stream is None:
                    incomplete[stream] = head, deadline
                else:
                    h2.adopt(stream, self._inbound, self._outbound, has_ended=False)
                    StreamingCall(streams, stream, head, deadline).start()
                head.counts.started += 1
                streams_left -= 1
            elif kind:  # neither HEADERS nor DATA
                if first != _WINDOW_UPDATE or not self._open_window(stream, buffer, at):
                    break
            elif (
                flags == _END_STREAM
                and stream in incomplete
                and first == (count + PREFIX_BYTES) << 8
                and not compressed
                and count <= max_bytes
            ):  # the whole request: one message, not compressed, and nothing after it
                head, deadline = incomplete[stream]
                if head.body_bytes is not None and head.body_bytes != count + PREFIX_BYTES:
                    break
                del incomplete[stream]
                message, batch = buffer[at + _DATA_BYTES : stop], head.batch
                call = UnaryCall(self, stream, head.method, head.context, message, deadline)
                open_calls[stream] = head, deadline, call
                if not batch.calls:
                    streams.ready_batches.append(batch)
                batch.calls.append(call)
                head.counts.received += 1
                calls += 1
                message_bytes += count
            else:  # any other DATA
                stop = self._read_data(stream, buffer, at, now)
                if stop == at:
                    break
                calls_left -= 1  # it may have become a call
            at = stop
        streams.registry.received_bytes += message_bytes
        self._uncharged_bytes += message_bytes + calls * PREFIX_BYTES
        if self._uncharged_bytes >= self._lazy_bytes:
            h2.restore_window(self._uncharged_bytes)
            streams.put_h2()
            self._uncharged_bytes = 0
        return at

    def _read_data(self, stream_id: int, buffer: bytes, at: int, now: float) -> int:
        """Pass on the DATA frames of a stream that follow each other; return where they end."""
        if stream_id in self.incomplete:
            self.adopt(stream_id)
        stream = self._streams.by_id.get(stream_id)
        if stream is None:
            return at
        payloads: list[bytes | memoryview] = []
        size, end, ends = len(buffer), at, 0
        while not ends and size - end >= HEADER_BYTES:
            first, flags, number = _header_at(buffer, end)
            start, count = end + HEADER_BYTES, first >> 8
            if first & 0xFF or number != stream_id or flags & ~_END_STREAM:
                break
            if len(payloads) == 1 and not stream.takes_joined_frames():
                break
            if not (count or flags) or count > MAX_FRAME_BYTES or start + count > size:
                break
            if not self._h2.take_data(stream.h2, count, flags):
                break
            end, ends = start + count, flags
            payloads.append(
                buffer[start:end] if count < VIEW_BYTES else memoryview(buffer)[start:end]
            )
        if payloads:
            data = b"".join(payloads)
            self._uncharged_bytes += len(data)
            if not ends:
                self._streams.note_upload(len(data), now)
            stream.receive_data(data, len(data), ends == _END_STREAM)
        return end

    def _open_window(self, stream_id: int, buffer: bytes, at: int) -> bool:
        """Handle a valid WINDOW_UPDATE, which some clients send with every call."""
        [increment] = _number_at(buffer, at + HEADER_BYTES)
        if stream_id in self.open or stream_id in self.incomplete:
            credit = self._credit.get(stream_id, 0) + increment
            if is_valid := increment > 0 and self._outbound + credit <= MAX_WINDOW:
                self._credit[stream_id] = credit
            return bool(is_valid)
        if not self._h2.take_window(stream_id, increment):
            return False
        self._streams.send_queue.window_opened(stream_id)
        return True

    # -- Handing streams to h2

    def adopt(self, stream_id: int) -> None:
        """Make a stream h2's, if it is the fast path's."""
        call = None
        if stream_id in self.open:
            head, deadline, call = self.open.pop(stream_id)
        elif stream_id in self.incomplete:
            head, deadline = self.incomplete.pop(stream_id)
        else:
            return
        window = self._outbound + self._credit.pop(stream_id, 0)
        self._h2.adopt(stream_id, self._inbound, window, has_ended=call is not None)
        stream = UnaryStream(self._streams, self, stream_id, head, deadline)
        stream.call, stream.request_ended = call, call is not None

    def adopt_all(self, *, only_incomplete: bool = False) -> None:
        for stream_id in (*self.incomplete, *(() if only_incomplete else self.open)):
            self.adopt(stream_id)

    def adopt_overdue(self, now: float) -> float:
        """Adopt the calls whose deadline has passed; return the next deadline of the others."""
        earliest = math.inf
        calls = self.incomplete | self.open
        for stream_id, entry in calls.items():
            deadline = entry[1]  # in both kinds of entry
            if deadline is not None and deadline <= now:
                self.adopt(stream_id)
            elif deadline is not None and deadline < earliest:
                earliest = deadline
        return earliest

    def _stream_of(self, call: UnaryCall) -> UnaryStream:
        self.adopt(call.stream_id)
        return super()._stream_of(call)

    # -- Responses.  One that fits the windows is written whole, and overtakes the send queue.

    def answer(self, call: UnaryCall, message: bytes) -> None:
        count, h2 = len(message), self._h2
        size = count + PREFIX_BYTES
        if (
            size > self._frame_bytes
            or size > h2.outbound_flow_control_window
            or h2.encoder.owes_update
            or call.context.content_type != GRPC
        ):
            self._answer_in_frames(call, (message,), count)
            return
        stream_id, streams = call.stream_id, self._streams
        # Usually there is nothing else to forget: the call is not adopted, and none has credit.
        if self.open.pop(stream_id, None) is None or self._credit:
            self._forget(call)
        h2.outbound_flow_control_window -= size
        number = _pack_number(stream_id)
        data = _pack_data(size << 8, 0, stream_id, 0, count)
        streams.output += _HEAD, number, _HEAD_BLOCK, data, message, _TAIL, number, _TAIL_BLOCK
        self.backlog.short.unsent += size + _FIXED_BYTES
        call.method.counts.ok += 1
        streams.registry.sent_bytes += count
        streams.answers += 1
        if not streams.is_flush_due:
            streams.transport.flush_soon()

    def answer_in_pieces(self, call: UnaryCall, pieces: Sequence[bytes]) -> None:
        count = sum(map(len, pieces))
        if count < MAX_FRAME_BYTES:
            self.answer(call, b"".join(pieces))
        else:
            self._answer_in_frames(call, pieces, count)

    def _answer_in_frames(self, call: UnaryCall, pieces: Sequence[bytes], count: int) -> None:
        h2, streams, stream_id, size = self._h2, self._streams, call.stream_id, count + PREFIX_BYTES
        limit = min(DIRECT_BYTES, self._outbound, h2.outbound_flow_control_window)
        is_behind = size > MAX_FRAME_BYTES and self.backlog.short.unsent > BEHIND_BYTES
        if size > limit or is_behind or h2.encoder.owes_update:
            super().answer_in_pieces(call, pieces)
            return
        self.open.pop(stream_id, None)
        self._forget(call)
        h2.outbound_flow_control_window -= size
        body = memoryview(b"".join((PREFIX.pack(0, count), *pieces)))
        head = _head_block(call.context.content_type)
        streams.put(frame(Type.HEADERS, _END_HEADERS, stream_id, head))
        for start in range(0, size, MAX_FRAME_BYTES):
            payload = body[start : start + MAX_FRAME_BYTES]
            streams.output += _pack_header(len(payload) << 8, 0, stream_id), payload
            self.backlog.short.unsent += HEADER_BYTES + len(payload)
        streams.put(_TAIL + _pack_number(stream_id) + _TAIL_BLOCK)
        call.method.counts.ok += 1
        streams.registry.sent_bytes += count
        streams.answers += 1

    def refuse(self, call: UnaryCall, error: EtcdError) -> None:
        """Write a response of trailers only, which is one HEADERS frame and needs no window."""
        trailers = trailers_of(as_sent(error, call.context))
        block = _head_block(call.context.content_type) + encode(trailers)
        if len(block) > MAX_FRAME_BYTES or self._h2.encoder.owes_update:
            super().refuse(call, error)
            return
        self.open.pop(call.stream_id, None)
        self._forget(call)
        call.method.counts.end(error.status)
        self._streams.answers += 1
        self._streams.put(frame(Type.HEADERS, _END_HEADERS | _END_STREAM, call.stream_id, block))

    def _forget(self, call: UnaryCall) -> None:
        """Drop what else is known of a call that the fast path answers."""
        self._credit.pop(call.stream_id, None)
        stream = self._streams.by_id.get(call.stream_id)
        if isinstance(stream, UnaryStream):
            stream.note_answer()
            stream.close()
