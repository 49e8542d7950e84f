"""Unary requests that come in several frames, or break a rule.

The errors for requests that are cut short or too long are those of etcd 3.4.23 and 3.5.1.
Source: grpc/doc/PROTOCOL-HTTP2.md ("Requests").
"""

from __future__ import annotations

from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.grpc.framing import PREFIX, PREFIX_BYTES, decompress, too_large
from trioetcd.wire.grpc.server.request_admission import NO_ROOM, RequestAdmission
from trioetcd.wire.grpc.server.request_headers import CallHeaders
from trioetcd.wire.grpc.server.responses import Responses
from trioetcd.wire.http2.frames import MAX_FRAME_BYTES, MAX_WINDOW, window_update

PIECE_BYTES = 4096  # shorter DATA is joined as it comes, since each piece takes memory of its own


class IncompleteRequest:
    """A unary request of which some DATA has come.

    It keeps the first message and its prefix.  What follows is counted and dropped, as etcd does.
    """

    __slots__ = (
        "_admission",
        "_pieces",
        "_responses",
        "_size",
        "_stream",
        "head",
        "kept_bytes",
        "received",
        "window",
    )

    def __init__(
        self,
        stream: int,
        head: CallHeaders,
        window: int,
        admission: RequestAdmission,
        responses: Responses,
    ) -> None:
        self.head = head
        self.kept_bytes = 0  # of prefix and first message
        self._pieces: list[bytes | bytearray] = []  # joined once, at the end
        self.received = 0  # bytes of DATA without padding
        self.window = window  # bytes the peer may still send; may fall below 0 with new settings
        self._stream = stream
        self._size = PREFIX_BYTES  # of prefix and first message; exact once the prefix is here
        self._admission = admission
        self._responses = responses

    def add(self, data: bytes, limit: int) -> None:
        """Add DATA that came in.

        Raises:
            Refused: the message is larger than `limit`, or the connection keeps too many bytes.
        """
        pieces = self._pieces
        if len(data) >= PIECE_BYTES:
            pieces.append(data)
        elif pieces and isinstance(pieces[-1], bytearray):
            pieces[-1] += data
        else:
            pieces.append(bytearray(data))
        self.kept_bytes += len(data)
        self.received += len(data)
        self._admission.add(len(data))
        if self.kept_bytes >= PREFIX_BYTES:
            _, size = PREFIX.unpack_from(self._start())
            if size > limit:
                raise too_large(size, limit)
            self._size = PREFIX_BYTES + size
            # A unary call has one message: bytes after it are ignored.
            excess = self.kept_bytes - self._size
            if excess > 0:
                pieces[-1] = pieces[-1][:-excess]
                self.kept_bytes -= excess
                self._admission.buffered_bytes -= excess
        if self._admission.is_full:
            raise NO_ROOM

    def _start(self) -> bytes | bytearray:
        """Return the first piece, which has the whole prefix if so much has come."""
        pieces = self._pieces
        if len(pieces) > 1 and len(pieces[0]) < PREFIX_BYTES:
            pieces[:] = [b"".join(pieces)]
        return pieces[0] if pieces else b""

    def look_at_window(self) -> None:
        """Ask for a larger window if the rest of the message does not fit into this one.

        The window never stays at 0, since a client may send more than the message.
        """
        if self.window < max(1, self._size - self.kept_bytes):
            self._admission.ask(self, self._size)

    def open_window(self) -> None:
        """Let the client send the rest; see `WaitingRequest.open_window`."""
        rest = max(MAX_FRAME_BYTES, self._size - self.kept_bytes)
        increment = min(rest, MAX_WINDOW) - self.window
        if increment > 0:
            self.window += increment
            self._responses.put(window_update(self._stream, increment))
            self._responses.transport.flush_soon()

    def message(self, limit: int) -> bytes:
        """Return the message of a request that has ended.

        Raises:
            Refused: there is none, or it is incomplete or badly compressed.
        """
        if self.kept_bytes < PREFIX_BYTES:
            raise Refused(Status.UNKNOWN, "unexpected EOF" if self.kept_bytes else "EOF")
        start = self._start()
        flag, size = PREFIX.unpack_from(start)
        if self.kept_bytes - PREFIX_BYTES < size:
            raise Refused(Status.UNKNOWN, "unexpected EOF")
        message = b"".join((memoryview(start)[PREFIX_BYTES:], *self._pieces[1:]))
        return decompress(flag, message, self.head.context.encoding, limit)

    def release(self) -> None:
        """Give back the bytes and the place in `RequestAdmission`."""
        self._admission.buffered_bytes -= self.kept_bytes
        self._admission.leave(self)
