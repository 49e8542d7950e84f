"""The server's end of a WebSocket, opened by an HTTP/1.1 request.

wsproto does the framing.  `receive` answers pings, so a task should always be in it.
Source: RFC 6455; gorilla/websocket (server.go), which etcd's gateway uses.
"""

from collections.abc import Awaitable, Callable

import trio
from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import CloseConnection, Event, Message, Ping, TextMessage
from wsproto.frame_protocol import CloseReason
from wsproto.utilities import LocalProtocolError, generate_accept_token

READ_BYTES = 65536
STEP_PIECES = 32  # frames, or chunks of a body, decoded before other tasks run: under 1 ms
LINGER_SECONDS = 0.5  # for the client to read the last message and close
VERSION = b"13"

type Headers = tuple[tuple[bytes, bytes], ...]


class WebSocket:
    """One WebSocket: receives messages, and sends text messages.

    One task writes all messages, one at a time.  If the client does not read, `send` waits, and
    in the end the connection closes.
    """

    def __init__(
        self,
        stream: trio.abc.Stream,
        receive: Callable[[int], Awaitable[bytes | bytearray]],
        send: Callable[[bytes], Awaitable[None]],
        next_step: Callable[[], Awaitable[None]],
        finish: Callable[[int], Awaitable[None]],
        initial: bytes,
        message_bytes: int,
    ) -> None:
        """`initial` are bytes read from the stream already; `message_bytes` limits a message."""
        self._stream = stream
        self._receive_bytes = receive  # gets the size of the unfinished message; returns more input
        self._send_bytes = send  # `ResponseSender.send`
        self._next_step = next_step  # lets other tasks run
        self._finish = finish  # gets the size of a complete message, which may have to wait
        self._frames = 0  # received so far
        self._message_bytes = message_bytes
        self._connection = Connection(ConnectionType.SERVER, trailing_data=initial)
        self._message = bytearray()  # the parts received of an incomplete message
        self._output, self._unwritten = trio.open_memory_channel[bytes](0)
        self._has_written = trio.Event()  # all messages were written

    async def run(self, handler: WebSocketHandler) -> None:
        """Call `handler` with this socket, and close the connection when it returns.

        As in etcd, a close frame is sent only as the answer to the client's.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write)
            await handler(self)
            await self._output.aclose()
            await self._has_written.wait()
            with trio.move_on_after(LINGER_SECONDS):
                if isinstance(self._stream, trio.abc.HalfCloseableStream):
                    await self._stream.send_eof()
                while await self._stream.receive_some(READ_BYTES):
                    pass
            nursery.cancel_scope.cancel()

    async def _write(self) -> None:
        async for data in self._unwritten:
            if data:
                await self._send_bytes(data)
        self._has_written.set()

    async def send(self, line: bytes, *, is_last: bool = True) -> None:
        """Send UTF-8 as a text message, without its newline, and wait until it is written.

        Without `is_last`, the next call continues the message.
        Raises trio.BrokenResourceError after the client's close frame.
        """
        await self._output.send(
            self._encode(TextMessage(line.decode().rstrip("\n"), message_finished=is_last))
        )
        await self._output.send(b"")  # the writer takes this afterwards, and releases the message

    async def _send(self, event: Event) -> None:
        await self._output.send(self._encode(event))

    def _encode(self, event: Event) -> bytes:
        try:
            return self._connection.send(event)
        except LocalProtocolError as error:
            raise trio.BrokenResourceError from error

    async def receive(self, start: bytes = b"") -> bytes | None:
        """Return the next message, text or binary; None when the client has closed.

        `start` is put before the message, and counts towards its limit.

        Raises:
            TooManyRequests: a large message has waited too long to be read.
        """
        self._message += start
        while True:
            for event in self._connection.events():
                self._frames += 1
                if not self._frames % STEP_PIECES:
                    await self._next_step()
                match event:
                    case Message():
                        data = event.data
                        self._message += data.encode() if isinstance(data, str) else data
                        if len(self._message) > self._message_bytes:
                            await self._send(CloseConnection(code=CloseReason.MESSAGE_TOO_BIG))
                            return None
                        if event.message_finished:
                            message, self._message = self._message, bytearray()
                            await self._finish(len(message))
                            return bytes(message)
                    case Ping():
                        await self._send(event.response())
                    case CloseConnection(code=code, reason=reason):
                        if self._connection.state is ConnectionState.REMOTE_CLOSING:
                            reason = None  # the answer to a close frame repeats the code alone
                        await self._send(CloseConnection(code=code, reason=reason))
                        return None
            data = await self._receive_bytes(len(self._message))
            if not data:
                return None
            self._connection.receive_data(bytes(data))


type WebSocketHandler = Callable[[WebSocket], Awaitable[None]]


def asks_for_websocket(method: bytes, headers: Headers) -> bool:
    """Whether a request asks to open a WebSocket, RFC 6455 §4.2.1."""
    return (
        method == b"GET"
        and b"upgrade" in header_options(headers, b"connection")
        and b"websocket" in header_options(headers, b"upgrade")
    )


def header_options(headers: Headers, wanted: bytes) -> list[bytes]:
    """The comma-separated values of all headers with this name, in lower case."""
    joined = b",".join(value for name, value in headers if name == wanted)
    return [option.strip() for option in joined.lower().split(b",")]


def acceptance(headers: Headers) -> list[tuple[bytes, bytes]] | None:
    """Return the response headers that accept a WebSocket; None if the request is not valid.

    Names and order are etcd's.  The only protocol that is accepted is `Bearer`, after which
    browsers send a token.
    """
    found = dict(headers)
    key = found.get(b"sec-websocket-key")
    if not key or VERSION not in header_options(headers, b"sec-websocket-version"):
        return None
    answer = [
        (b"Upgrade", b"websocket"),
        (b"Connection", b"Upgrade"),
        (b"Sec-WebSocket-Accept", generate_accept_token(key)),
    ]
    if found.get(b"sec-websocket-protocol", b"").startswith(b"Bearer"):
        answer.append((b"Sec-WebSocket-Protocol", b"Bearer"))
    return answer
