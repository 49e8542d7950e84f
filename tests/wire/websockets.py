"""A WebSocket client for tests, which keeps what it hears in order."""

import trio
from wsproto.connection import Connection, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Event, Message, Ping, Pong, TextMessage

KEY = b"dGhlIHNhbXBsZSBub25jZQ=="  # of RFC 6455 §1.3
type Heard = tuple[str, object]
ENDED: Heard = ("ended", None)


class WebSocketClient:
    """Speaks to a server over any stream."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.stream = stream
        self.head = b""  # the answer to the request
        self._connection = Connection(ConnectionType.CLIENT)
        self._heard: list[Heard] = []
        self._message: list[str] = []

    async def open(self, path: str = "/v3/watch", **headers: str) -> bytes:
        """Ask for a WebSocket; returns the head of the answer.

        Names have `_` for `-`.  An empty value leaves out a header.
        """
        given = {
            "Host": "h",
            "Connection": "Upgrade",
            "Upgrade": "websocket",
            "Sec-WebSocket-Key": KEY.decode(),
            "Sec-WebSocket-Version": "13",
        } | {name.replace("_", "-"): value for name, value in headers.items()}
        lines = "".join(f"{name}: {value}\r\n" for name, value in given.items() if value)
        await self.stream.send_all(f"GET {path} HTTP/1.1\r\n{lines}\r\n".encode())
        data = b""
        while b"\r\n\r\n" not in data:
            more = await self.stream.receive_some()
            assert more, data
            data += more
        self.head, _, rest = data.partition(b"\r\n\r\n")
        if self.head.startswith(b"HTTP/1.1 101"):
            self._connection.receive_data(rest)
        return self.head

    async def say(self, *events: Event | str) -> None:
        """Texts are messages of their own."""
        for event in events:
            made = TextMessage(data=event) if isinstance(event, str) else event
            await self.stream.send_all(self._connection.send(made))

    async def hear(self) -> Heard:
        """The next thing that the server says: a message, a ping's answer, or its end."""
        while not self._heard:
            for event in self._connection.events():
                self._note(event)
            if self._heard:
                break
            try:
                data = await self.stream.receive_some()
            except trio.BrokenResourceError:
                data = b""
            if not data:
                return ENDED
            self._connection.receive_data(bytes(data))
        return self._heard.pop(0)

    def _note(self, event: Event) -> None:
        match event:
            case Message():
                assert not isinstance(event, BytesMessage)
                self._message.append(event.data)
                if event.message_finished:
                    self._heard.append(("text", "".join(self._message)))
                    self._message = []
            case Ping(payload=payload):
                self._heard.append(("ping", bytes(payload)))
            case Pong(payload=payload):
                self._heard.append(("pong", bytes(payload)))
            case CloseConnection(code=code):
                self._heard.append(("close", int(code)))
