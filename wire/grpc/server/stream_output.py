"""The sending half of one of h2's streams, with waiting until the peer has taken enough.

h2 sends headers and trailers and keeps the window.  DATA goes past h2 through the `SendQueue`,
because h2's `send_data` copies the data and costs more than all the rest of a small message.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Protocol

import h2.connection
import h2.stream
import trio

from trioetcd.wire.grpc.server.request_admission import RequestAdmission
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.http2.send_queue import Piece, SendQueue

if TYPE_CHECKING:
    from trioetcd.wire.grpc.server.streaming_call import StreamingCall


class StreamConnection(Protocol):
    """What the streams need of their connection."""

    @property
    def h2(self) -> h2.connection.H2Connection: ...

    registry: Registry
    send_queue: SendQueue
    admission: RequestAdmission
    consumer: StreamingCall | None  # its handler takes each message in the step that reads it

    def flush_soon(self) -> None: ...

    def peer_progress(self) -> int:
        """See `Sender.progress`."""
        ...


class StreamOutput:
    """One stream's output; it is the `QueuedStream` that the connection's send queue knows."""

    def __init__(
        self, connection: StreamConnection, stream_id: int, response_headers: Headers
    ) -> None:
        self.stream_id = stream_id
        self.pieces: deque[Piece] = deque()
        self.size = 0
        self.headers_sent = False
        self.response_headers = response_headers
        self._connection = connection
        self._h2_stream: h2.stream.H2Stream = connection.h2.streams[stream_id]
        self._drained = trio.lowlevel.ParkingLot()

    def add(self, data: bytes) -> None:
        if self._h2_stream.closed:
            return  # the peer has reset the stream; the handler's cancellation is under way
        self._connection.send_queue.add(self, data)
        self._connection.flush_soon()

    @property
    def taken(self) -> int:
        """Changes while the peer takes something, as `unsent` does; see `stalled_clients.py`."""
        return self._connection.peer_progress()

    async def drained(self, below: int) -> None:
        """Wait until fewer than `below` bytes are unsent."""
        while self.size >= below:
            await self._drained.park()

    def discard(self) -> None:
        """Drop the bytes that are not sent yet, and wake tasks that wait in `drained`."""
        self._connection.send_queue.drop(self.stream_id)
        self._drained.unpark_all()

    # -- For the send queue, see `QueuedStream`

    @property
    def window(self) -> int:
        return self._h2_stream.outbound_flow_control_window

    def charge(self, count: int) -> None:
        self._h2_stream.outbound_flow_control_window -= count

    def begin(self, output: list[Piece]) -> None:
        if not self.headers_sent:
            self.headers_sent = True
            self._connection.h2.send_headers(self.stream_id, self.response_headers)
            output.append(self._connection.h2.data_to_send())

    def sent(self, count: int, output: list[Piece]) -> None:
        if self._drained:
            self._drained.unpark_all()
