"""A way to servers that is cut, stalls, lies and loses, at any byte, in any manner.

Each connection gets a number of bytes, in both directions together, after which one of `MISHAPS`
befalls it.  From time to time the whole way goes silent, for new connections too.
"""

import struct
from collections import Counter
from collections.abc import Sequence
from functools import partial
from random import Random

import trio
from trio import socket as trio_socket

from trioetcd.wire.http2.frames import HEADER_BYTES, STREAM_MASK, Type, frame

MAX_BYTES = 20_000  # of a connection, before it is cut
CHUNK = 4096
RESET, CLOSED, HALF_CLOSED, SILENT = "reset", "closed", "half-closed", "silent"
LATE = "late"  # what is under way arrives after a while, and the connection goes on
DEAF, MUTE = "deaf", "mute"  # what the client says is lost, or what the server says
GARBAGE = "garbage"  # bytes that nobody has sent
GOING_AWAY = "going away"  # as servers and proxies say before they end a connection that is old
ODD = (HALF_CLOSED, SILENT, LATE, DEAF, MUTE, GARBAGE, GOING_AWAY)
MISHAPS = (*(RESET,) * 4, *(CLOSED,) * 3, *ODD)
SILENCE_CHANCE, SILENCE_SECONDS = 0.01, 4.0  # of the whole way, after a cut
LATE_SECONDS = 0.2, 2.0
LOST_SECONDS = 2.0  # until a way that loses what it is given is closed
FAREWELL_SECONDS = 0.2
DRIP_CHANCE, DRIP_BYTES = 0.1, 64  # of a connection: so many of each chunk come one by one
REFUSED_CHANCE = 0.05  # of a connection: a proxy has no server behind it
REFUSAL = b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
MAX_STREAMS = frame(Type.GOAWAY, 0, 0, STREAM_MASK.to_bytes(4, "big") + bytes(4) + b"max_age")


class FaultProxy:
    """`run` must be running; clients connect to `urls`, one for each address."""

    def __init__(self, addresses: Sequence[str], rng: Random) -> None:
        self._addresses = addresses
        self._rng = rng
        self._silent_until = -float("inf")
        self.cuts: Counter[str] = Counter()
        self.urls: list[str] = []
        self.cut = trio.Event()  # set, and made anew, at every cut
        self.is_quiet = False  # nothing is cut any more

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as nursery:
            for address in self._addresses:
                listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
                self.urls.append(f"http://127.0.0.1:{listeners[0].socket.getsockname()[1]}")
                serve = partial(self._serve, address)
                await nursery.start(trio.serve_listeners, serve, listeners)
            task_status.started()
            await trio.sleep_forever()

    async def _serve(self, address: str, client: trio.SocketStream) -> None:
        host, _, port = address.rpartition(":")
        connection = _Connection(self, client, self._rng)
        try:
            await self._while_silent()
            if not self.is_quiet and self._rng.random() < REFUSED_CHANCE:
                self._counted("refused")
                await client.receive_some(CHUNK)
                await client.send_all(REFUSAL)
                return
            async with await trio.open_tcp_stream(host, int(port)) as server:
                await connection.run(server)
        except trio.BrokenResourceError, trio.ClosedResourceError, OSError:
            pass
        finally:
            await trio.aclose_forcefully(client)

    async def _while_silent(self) -> None:
        await trio.sleep(max(0, self._silent_until - trio.current_time()))

    def mishap(self) -> str:
        """What befalls a connection now."""
        kind = self._rng.choice(MISHAPS)
        return self.silence() if self._rng.random() < SILENCE_CHANCE else self._counted(kind)

    def silence(self) -> str:
        """Nothing comes through for a while, on any connection."""
        self._silent_until = trio.current_time() + SILENCE_SECONDS
        return self._counted(SILENT)

    def _counted(self, kind: str) -> str:
        self.cuts[kind] += 1
        self.cut.set()
        self.cut = trio.Event()
        return kind

    async def until_cuts(self, count: int) -> None:
        while self.cuts.total() < count:
            await self.cut.wait()


class _Connection:
    def __init__(self, proxy: FaultProxy, client: trio.SocketStream, rng: Random) -> None:
        self._proxy = proxy
        self._client = client
        self._rng = rng
        self._rest = rng.randrange(1, MAX_BYTES)  # bytes, until something befalls it
        self._drips = rng.random() < DRIP_CHANCE
        self._late_until = -float("inf")
        self._lost: trio.SocketStream | None = None  # nothing that comes from there arrives
        self._frames = _Frames()  # of the server
        self._between = b""  # to be put between two of them

    async def run(self, server: trio.SocketStream) -> None:
        async with trio.open_nursery() as nursery:
            for source, target in ((self._client, server), (server, self._client)):
                nursery.start_soon(self._pump, source, target, nursery)

    async def _pump(
        self, source: trio.SocketStream, target: trio.SocketStream, nursery: trio.Nursery
    ) -> None:
        try:
            while data := bytes(await source.receive_some(CHUNK)):
                await self._proxy._while_silent()
                is_due = self._rest <= len(data) and not self._proxy.is_quiet
                passed = data[: self._rest] if is_due else data
                self._rest = MAX_BYTES if is_due else self._rest - len(data)
                await self._send(target, passed)
                if is_due:
                    await self._befall(source, target, nursery)
                    await self._send(target, data[len(passed) :])
            await target.send_eof()
        except trio.BrokenResourceError, trio.ClosedResourceError:
            nursery.cancel_scope.cancel()

    async def _send(self, target: trio.SocketStream, data: bytes) -> None:
        await trio.sleep_until(max(self._late_until, trio.current_time()))
        if self._lost not in (None, target) or not data:
            return
        if target is self._client:
            place = self._frames.last_begin(data)
            if self._between and place is not None:
                data = data[:place] + self._between + data[place:]
                self._between = b""
        slowly = DRIP_BYTES if self._drips else 0
        for at in range(min(slowly, len(data))):
            await target.send_all(data[at : at + 1])
        await target.send_all(data[slowly:])

    async def _befall(
        self, source: trio.SocketStream, target: trio.SocketStream, nursery: trio.Nursery
    ) -> None:
        """Returns if the connection goes on, in whatever manner."""
        match self._proxy.mishap():
            case "reset":
                linger = struct.pack("ii", 1, 0)  # closing then sends a RST
                self._client.socket.setsockopt(
                    trio_socket.SOL_SOCKET, trio_socket.SO_LINGER, linger
                )
                nursery.cancel_scope.cancel()
            case "half-closed":
                await target.send_eof()
                await trio.sleep_forever()
            case "silent":
                await trio.sleep_forever()
            case "late":
                self._late_until = trio.current_time() + self._rng.uniform(*LATE_SECONDS)
            case "deaf":
                self._lost = self._client
                nursery.cancel_scope.deadline = trio.current_time() + LOST_SECONDS
            case "mute":
                self._lost = target if source is self._client else source
                nursery.cancel_scope.deadline = trio.current_time() + LOST_SECONDS
            case "garbage":
                self._between = self._rng.randbytes(CHUNK)
            case "going away":
                self._between = MAX_STREAMS
                nursery.cancel_scope.deadline = trio.current_time() + FAREWELL_SECONDS
            case _:
                nursery.cancel_scope.cancel()
        await trio.lowlevel.checkpoint()


class _Frames:
    """Where HTTP/2's frames begin, in bytes that come in any pieces."""

    def __init__(self) -> None:
        self._head = b""
        self._left = 0  # of the frame's payload

    def last_begin(self, data: bytes) -> int | None:
        """The place of the last one in these bytes, or behind them."""
        at, found = 0, None
        while True:
            step = min(self._left, len(data) - at)
            at, self._left = at + step, self._left - step
            if self._left:
                return found
            if not self._head:
                found = at
            if at == len(data):
                return found
            piece = data[at : at + HEADER_BYTES - len(self._head)]
            at, self._head = at + len(piece), self._head + piece
            if len(self._head) == HEADER_BYTES:
                self._left, self._head = int.from_bytes(self._head[:3], "big"), b""
