"""What a client has lately seen of its server: tells a slow network from a dead connection.

On a slow network, a call or a ping waits behind the uploads and downloads of other calls.  So a
missing response means little for as long as such a *transfer* advances.  The connection reports
events with the `note_` methods.  The keepalive, the client's probes and its watches ask this class
before they give up on a server.
"""

from collections.abc import Callable
from math import inf

import trio

from trioetcd.wire.grpc.client.calls import ClientCall
from trioetcd.wire.grpc.client.response_headers import ResponseHeaders
from trioetcd.wire.http2.client_connection import ClientConnection
from trioetcd.wire.net.streams import UploadMeter

BULK_BYTES = 16 * 1024  # of a request, or of responses, that can keep a slow network busy
FRAME_GAP_SECONDS = 1.0  # the longest gap between two whole DATA frames of a transfer
TRANSFER_GAP_SECONDS = 5.0  # the longest gap between two other signs that a transfer advances
NO_CALL = inf  # the value of `called_at` if there has been input since the last call


class ConnectionActivity:
    """The times, on Trio's clock, of the latest events on one connection.

    received_at     any bytes have arrived from the server
    data_at         a part of a response has arrived
    answered_at     a call or a ping was answered, which shows that the server also reads
    called_at       the first call or message since the last input was sent; NO_CALL if none was
    uploaded_at     more of a request was seen to reach the server
    downloaded_at   another BULK_BYTES of responses have arrived
    """

    def __init__(
        self,
        protocol: ClientConnection[ResponseHeaders],
        uploads: UploadMeter,
        unwritten_bytes: Callable[[], int],
    ) -> None:
        """`unwritten_bytes` returns the size of the output that waits for the socket."""
        self.received_at = self.answered_at = trio.current_time()
        self.data_at = 0.0
        self.called_at = NO_CALL
        self.uploaded_at = self.downloaded_at = -inf
        self._protocol = protocol
        self._uploads = uploads
        self._unwritten_bytes = unwritten_bytes
        self._downloaded_bytes = 0  # the protocol's `data_bytes` when `downloaded_at` was set
        self._upload_cancelled_at = -inf
        self._waiter = trio.lowlevel.ParkingLot()  # the task in `wait_for_change`
        self._wakes_on_data = False

    # -- Events

    def note_first_call(self) -> None:
        """Note a call, or a message on a stream, while `called_at` is NO_CALL."""
        self.called_at = trio.current_time()
        self._waiter.unpark_all()

    def note_input(
        self, *, has_answer: bool, has_data: bool, has_pong: bool, has_window: bool
    ) -> None:
        """Note a chunk: whether it ended a call, had DATA, answered a ping, or opened a window."""
        self.received_at, self.called_at = trio.current_time(), NO_CALL
        has_response = has_answer or has_data
        if has_window:  # the server gives back the window of what it has read
            self.uploaded_at = self.received_at
        if has_response:
            self.data_at = self.received_at
        if has_answer or has_pong:
            self.answered_at = self.received_at
        if has_pong or (has_response and self._wakes_on_data):
            self._waiter.unpark_all()

    def note_cancelled_upload(self) -> None:
        self._upload_cancelled_at = trio.current_time()

    def restart_silence(self) -> None:
        """Count the server's silence from now on, because it had no reason to send anything."""
        self.received_at = self.answered_at = trio.current_time()

    async def wait_for_change(self, *, or_data: bool = False) -> None:
        """Wait for a first call or the answer to a ping; with `or_data`, also for any response."""
        self._wakes_on_data = or_data
        try:
            await self._waiter.park()
        finally:
            self._wakes_on_data = False

    # -- Transfers

    def sample_transfers(self) -> None:
        """Update `uploaded_at` and `downloaded_at`, which is too slow to do for each chunk."""
        now = trio.current_time()
        if self._uploads.has_advanced(now, self._unwritten_bytes()):
            self.uploaded_at = now
        if self._protocol.data_bytes >= self._downloaded_bytes + BULK_BYTES:
            self._downloaded_bytes = self._protocol.data_bytes
            self.downloaded_at = self.data_at

    @property
    def is_transferring(self) -> bool:
        """Whether the connection is congested, or whole frames of responses keep arriving."""
        return self.is_congested or trio.current_time() < self.data_at + FRAME_GAP_SECONDS

    @property
    def is_congested(self) -> bool:
        """Whether a large request, or a frame of the server, is on its way and advances."""
        self.sample_transfers()
        now = trio.current_time()
        has_recent_input = now < self.received_at + TRANSFER_GAP_SECONDS
        return (self._protocol.has_partial_frame and has_recent_input) or self._is_uploading(now)

    def _is_uploading(self, now: float) -> bool:
        calls = self._protocol.streams.values()
        has_open_upload = any(isinstance(one, ClientCall) and one.is_upload for one in calls)
        # The socket still sends a cancelled upload, so that counts until the next response.
        has_cancelled_upload = self._upload_cancelled_at > self.data_at
        if not (has_open_upload or has_cancelled_upload):
            return False
        # An upload that has just begun has had no time to show progress, so the call counts, too.
        advanced_at = self.uploaded_at
        if self.called_at != NO_CALL:
            advanced_at = max(advanced_at, self.called_at)
        return now < advanced_at + TRANSFER_GAP_SECONDS
