"""One stream of a client connection: the unsent part of a request, and who gets the response."""

from abc import ABC, abstractmethod
from collections import deque

from h2.stream import H2Stream

from trioetcd.wire.http2.h2_adapter import H2Client
from trioetcd.wire.http2.send_queue import Piece


class ClientStream[H](ABC):
    """Sends a request, and is called with the parts of the response; a `QueuedStream`.

    `H` is what a header block is translated into.  The connection deletes the stream before it
    calls `head` or `data` with `ended`, `was_reset` or `was_lost`, and calls nothing afterwards.
    """

    # Class attributes are defaults, so that an ordinary call has to set only the first two.
    stream_id = 0  # given when it is opened
    bypassed = 0  # bytes of a whole request that h2 has not seen; 0 once h2 has the stream
    size = 0  # of `pieces`
    ends = False  # the request has no bytes after `pieces`
    owed = 0  # bytes consumed whose window is not given back yet
    h2: H2Stream  # set once h2 has the stream
    pieces: deque[Piece]  # set unless the whole request has bypassed h2

    # -- The request

    @property
    def unsent(self) -> int:
        """Bytes that wait for the server's windows."""
        return self.size

    @property
    def window(self) -> int:
        return self.h2.outbound_flow_control_window

    def charge(self, count: int) -> None:
        self.h2.outbound_flow_control_window -= count
        if self.ends and not self.size:
            H2Client.end_request(self.h2)

    def begin(self, output: list[Piece]) -> None:  # noqa: B027
        """There is nothing to add: the headers were sent when the stream was opened."""

    def sent(self, count: int, output: list[Piece]) -> None:  # noqa: B027
        """Called after bytes that had to wait were sent."""

    # -- The response

    @abstractmethod
    def head(self, head: H, ended: bool) -> None:
        """Handle a header block: the response's headers or its trailers."""

    @abstractmethod
    def data(self, data: bytes, taken: int, ended: bool) -> None:
        """Handle bytes of the body; they used `taken` bytes of the window, see `give_back`."""

    def whole_response(self, head: H, data: bytes, trailers: H) -> bool:
        """Handle a whole response at once.  False: `head` and `data` are called with its parts."""
        return False

    @abstractmethod
    def was_reset(self, code: int) -> None:
        """Handle RST_STREAM from the server."""

    @abstractmethod
    def was_lost(self, why: str, maybe_sent: bool) -> None:
        """The connection has closed, or the server will not process this stream.

        `maybe_sent`: the server may have seen a part of the request.
        """
