"""A TLS connection as a Trio stream, with fewer task switches than Trio's `SSLStream`.

It decrypts as soon as bytes are read, and encrypts and sends without a checkpoint while the socket
accepts everything.  One task may send while another receives.
Source: RFC 8446 §4.6.3 (key updates), §6.1 (closing alerts).
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import trio

from trioetcd.wire.net.connection_problems import ConnectionProblem
from trioetcd.wire.net.streams import (
    SocketInput,
    WaitReadable,
    socket_input,
    socket_receiver,
    transport_sender,
)
from trioetcd.wire.tls.errors import TLSFailure, TransportClosed
from trioetcd.wire.tls.settings import RECORD_BYTES

if TYPE_CHECKING:  # pyOpenSSL is slow to import, and most programs use no TLS
    from trioetcd.wire.tls.engine import TLSEngine

RECEIVE_BYTES = 65536  # the default of `receive_some`
OVERHEAD_BYTES = 512  # of several records; added to the plaintext's limit when reading
PIECE_BYTES = 4 * RECORD_BYTES  # most plaintext that is encrypted before each send


class TLSStream(trio.abc.HalfCloseableStream):
    """One side of a TLS connection.  Call `do_handshake` before anything else.

    The engine may produce output while it reads, such as the response to a key update.  The reading
    task sends it if the transport accepts it at once; else it is sent with the next data.
    So reading never waits for the peer to read.
    """

    def __init__(
        self,
        transport: trio.abc.Stream,
        engine: TLSEngine,
        wait_readable: WaitReadable = trio.lowlevel.wait_readable,
    ) -> None:
        self.transport = transport
        self.engine = engine
        self._send_now = transport_sender(transport)
        self._receive = socket_receiver(transport, wait_readable)
        self._unsent = b""  # ciphertext that the transport has not accepted
        self._pre_encrypted = 0  # 1 if `send_now` has encrypted a byte that it reported as unsent
        self._is_sending = False
        self._is_receiving = False
        self._is_ready = False  # the handshake is done
        self._sent_eof = False  # our closing alert has been produced
        self._is_torn = False  # sending was cancelled in the middle of a record
        self._is_closed = False

    # -- The handshake

    async def do_handshake(self) -> None:
        """Do the TLS handshake.  After a cancellation it may be called again.

        Raises:
            trio.BrokenResourceError: it has failed; see `handshake_words` and `problem_of`.  The
                peer has been sent an alert.
        """
        with self._one_sender(), self._one_receiver():
            self._check_open()
            while not self._is_ready:
                try:
                    self._is_ready = self.engine.do_handshake()
                except TLSFailure as failure:
                    with suppress(trio.BrokenResourceError):  # the peer has disconnected already
                        await self._flush()
                    raise trio.BrokenResourceError(str(failure)) from failure
                await self._flush()
                if not self._is_ready:
                    received = await self._receive(RECEIVE_BYTES)
                    if not received:
                        raise _eof_error("EOF", ConnectionProblem.EOF)
                    self.engine.feed(bytes(received))
            await trio.lowlevel.checkpoint_if_cancelled()

    # -- Receiving

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Return decrypted bytes; b"" after the peer's closing alert.

        Raises:
            trio.BrokenResourceError: the connection was closed without a closing alert, so data may
                be missing.
        """
        if max_bytes is not None and max_bytes < 1:
            raise ValueError("max_bytes must be >= 1")
        with self._one_receiver():
            await trio.lowlevel.checkpoint()
            self._check_ready()
            return await self.receive(max_bytes or RECEIVE_BYTES)

    async def receive(self, limit: int) -> bytes:
        """Like `receive_some`, but without checks, and without a checkpoint if data is waiting."""
        data = self._read_ahead(limit)
        while data is None:
            data = self._decrypt(bytes(await self._receive(limit + OVERHEAD_BYTES)), limit)
        return data

    def input(self) -> SocketInput | None:
        """Return the decrypted input of the transport if that is a socket."""
        source = socket_input(self.transport)
        if source is None:
            return None
        read_socket, decrypt = source.read, self._decrypt

        def read(limit: int) -> bytes | None:
            received = read_socket(limit)
            return None if received is None else decrypt(received, limit)

        return SocketInput(source.descriptor, read, self._read_ahead)

    def _read_ahead(self, limit: int = RECEIVE_BYTES) -> bytes | None:
        """Decrypt buffered input; None if it has no complete record."""
        return None if self.engine.is_drained else self._decrypt(None, limit)

    def _decrypt(self, received: bytes | None, limit: int) -> bytes | None:
        """Decrypt buffered input and `received`; None if they have no complete record."""
        if received:
            self.engine.feed(received)
        elif received is not None:
            raise _eof_error("unexpected EOF", ConnectionProblem.OTHER)
        try:
            data = self.engine.read(limit)
        except TLSFailure as failure:
            self._push_if_idle()
            raise trio.BrokenResourceError(str(failure)) from failure
        if data is None:
            self._push_if_idle()  # a key update needs a response
        return data

    def _push_if_idle(self) -> None:
        """Send the output of a read, unless another task is sending and will include it."""
        if not self._is_sending and not self._is_torn:
            self._push()

    # -- Sending

    def send_now(self, data: bytes) -> int:
        """Encrypt and send without waiting; see `SendNow`.

        If the transport accepts only a part of a record, all its data is encrypted already.  The
        caller has to call `send_all` for the rest of the record, so the last byte is reported as
        not sent; `send_all` then skips it.
        """
        if (
            self._unsent
            or self._pre_encrypted
            or self._is_torn
            or self._sent_eof
            or self._is_closed
        ):
            return 0
        size = len(data)
        if not 0 < size <= RECORD_BYTES:
            return self._send_records(data)
        try:
            self.engine.write(data)
        except TLSFailure:
            return 0  # `send_all` raises the failure
        record = self.engine.drain()
        sent = self._send_now(record)
        if sent == len(record):
            return size
        self._unsent, self._pre_encrypted = record[sent:], 1
        return size - 1

    def _send_records(self, data: bytes) -> int:
        """Like `send_now`, for data of any length."""
        size, view = len(data), memoryview(data)  # slicing it copies nothing
        for start in range(0, size, PIECE_BYTES):
            end = min(start + PIECE_BYTES, size)
            try:
                self._encrypt(view[start:end])
            except TLSFailure:
                return start  # `send_all` raises the failure
            if not self._push():
                self._pre_encrypted = 1
                return end - 1
        return size

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        with self._one_sender():
            await trio.lowlevel.checkpoint_if_cancelled()
            self._check_ready()
            if self._sent_eof:
                raise trio.ClosedResourceError("send_eof was called")
            rest = memoryview(data)[self._pre_encrypted :]
            self._pre_encrypted = 0
            await self._flush()
            for start in range(0, len(rest), PIECE_BYTES):
                try:
                    self._encrypt(rest[start : start + PIECE_BYTES])
                except TLSFailure as failure:
                    raise trio.BrokenResourceError(str(failure)) from failure
                await self._flush()
            await trio.lowlevel.cancel_shielded_checkpoint()

    async def wait_send_all_might_not_block(self) -> None:
        with self._one_sender():
            self._check_ready()
            await self.transport.wait_send_all_might_not_block()

    def _encrypt(self, data: bytes | memoryview) -> None:
        """Encrypt data for `_push`; `_unsent` must be empty.

        OpenSSL's buffers never shrink while a connection lasts, so they get one record at a time.
        """
        size = len(data)
        if size <= RECORD_BYTES:
            self.engine.write(data)
            return
        records, view = [], memoryview(data)
        for start in range(0, size, RECORD_BYTES):
            self.engine.write(view[start : start + RECORD_BYTES])
            records.append(self.engine.drain())
        self._unsent = b"".join(records)

    def _push(self) -> bool:
        """Send encrypted data without waiting; return whether the transport accepted all of it."""
        data = self._unsent + self.engine.drain() if self._unsent else self.engine.drain()
        self._unsent = data[self._send_now(data) :] if data else b""
        return not self._unsent

    async def _flush(self) -> None:
        """Send all encrypted data, including what a reading task adds meanwhile."""
        if self._is_torn:
            raise trio.BrokenResourceError("sending was interrupted before")
        while not self._push():
            data, self._unsent = self._unsent, b""
            self._is_torn = True
            await self.transport.send_all(data)
            self._is_torn = False

    # -- Closing

    async def send_eof(self) -> None:
        """Send the closing alert and half-close the transport; receiving continues."""
        with self._one_sender():
            await trio.lowlevel.checkpoint_if_cancelled()
            self._check_ready()
            self._close_engine()
            await self._flush()
            if isinstance(self.transport, trio.abc.HalfCloseableStream):
                await self.transport.send_eof()

    async def aclose(self) -> None:
        """Close at once.  The closing alert is sent if that needs no waiting."""
        if not self._is_closed:
            if self._is_ready and not self._is_sending and not self._is_torn:
                self._close_engine()
                self._push()
            self._is_closed = True
        await self.transport.aclose()

    def _close_engine(self) -> None:
        if not self._sent_eof:
            self._sent_eof = True
            self.engine.close()

    # -- Checks

    def _check_open(self) -> None:
        if self._is_closed:
            raise trio.ClosedResourceError("this stream was closed")

    def _check_ready(self) -> None:
        self._check_open()
        if not self._is_ready:
            raise trio.NeedHandshakeError

    @contextmanager
    def _one_sender(self) -> Iterator[None]:
        if self._is_sending:
            raise trio.BusyResourceError("another task is sending on this stream")
        self._is_sending = True
        try:
            yield
        finally:
            self._is_sending = False

    @contextmanager
    def _one_receiver(self) -> Iterator[None]:
        if self._is_receiving:
            raise trio.BusyResourceError("another task is receiving on this stream")
        self._is_receiving = True
        try:
            yield
        finally:
            self._is_receiving = False


def _eof_error(message: str, problem: ConnectionProblem) -> trio.BrokenResourceError:
    """Return the error for a transport that was closed without a closing alert."""
    error = trio.BrokenResourceError(message)
    error.__cause__ = TransportClosed(message, problem)
    return error
