"""A network inside the process that behaves like TCP, for tests, simulations and embedded clients.

After a stream was closed, its peer can read what was sent and then end-of-file.  Closing a stream
with unread input, or `reset`, breaks the connection instead.  A sender waits for a peer that does
not read.  Under a seeded Trio scheduler every run is the same.
"""

import errno
from collections import deque

import trio

from trioetcd.wire.net.network import Address, NetworkError
from trioetcd.wire.net.streams import CheckedStream

PIPE_BYTES = 64 * 1024  # sent and not received; with as many, sending waits
ACCEPT_QUEUE_LENGTH = 128  # connections not accepted yet; with as many, connecting waits
FIRST_FREE_PORT = 49152


class MemoryNetwork:
    """The network as seen from one host; `host` returns the view of another."""

    def __init__(self, name: str = "memory") -> None:
        """`name` is the peer's name that listeners see."""
        self._name = name
        self._listeners: dict[str, MemoryListener] = {}

    def host(self, name: str) -> MemoryNetwork:
        other = MemoryNetwork(name)
        other._listeners = self._listeners
        return other

    async def listen(self, address: Address) -> list[trio.abc.Listener[trio.abc.Stream]]:
        await trio.lowlevel.checkpoint()
        if not address.path and not address.port:
            address = Address(address.host, self._free_port(address.host))
        name = str(address)
        if name in self._listeners:
            raise NetworkError(errno.EADDRINUSE, f"listen tcp {name}: bind: address already in use")
        listener = self._listeners[name] = MemoryListener(self._listeners, address)
        return [listener]

    def _free_port(self, host: str) -> int:
        port = FIRST_FREE_PORT
        while str(Address(host, port)) in self._listeners:
            port += 1
        return port

    async def connect(self, address: Address) -> MemoryStream:
        await trio.lowlevel.checkpoint()
        listener = self._listeners.get(str(address))
        if listener is None:
            raise _refused(address)
        return await listener.connect(self._name)


class MemoryListener(trio.abc.Listener[trio.abc.Stream]):
    """An open port."""

    def __init__(self, open_ports: dict[str, MemoryListener], address: Address) -> None:
        self.address = address
        self._open_ports = open_ports
        self._waiting: deque[MemoryStream] = deque()
        self._arrived = trio.lowlevel.ParkingLot()
        self._capacity_waiters = trio.lowlevel.ParkingLot()
        self._closed = False

    async def connect(self, name: str) -> MemoryStream:
        """Queue one end of a new connection for `accept`, and return the other."""
        while len(self._waiting) >= ACCEPT_QUEUE_LENGTH and not self._closed:
            await self._capacity_waiters.park()
        if self._closed:
            raise _refused(self.address)
        near, far = memory_stream_pair()
        far.peer_name = name
        near.peer_name = str(self.address)
        self._waiting.append(far)
        self._arrived.unpark()
        return near

    async def accept(self) -> MemoryStream:
        await trio.lowlevel.checkpoint()
        while not self._waiting:
            if self._closed:
                raise trio.ClosedResourceError
            await self._arrived.park()
        self._capacity_waiters.unpark()
        return self._waiting.popleft()

    async def aclose(self) -> None:
        if not self._closed:
            self._closed = True
            del self._open_ports[str(self.address)]
            for stream in self._waiting:
                stream.reset()
            self._waiting.clear()
            self._arrived.unpark_all()
            self._capacity_waiters.unpark_all()
        await trio.lowlevel.checkpoint()


def _refused(address: Address) -> NetworkError:
    return NetworkError(errno.ECONNREFUSED, f"dial tcp {address}: connect: connection refused")


def memory_stream_pair(pipe_bytes: int = PIPE_BYTES) -> tuple[MemoryStream, MemoryStream]:
    """Return the two ends of a new connection."""
    there, back = _Pipe(pipe_bytes), _Pipe(pipe_bytes)
    return MemoryStream(back, there), MemoryStream(there, back)


class _Pipe:
    """One direction of a connection: bytes that were sent and not received."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.data = bytearray()
        self.ended = False  # the sender has closed its half
        self.broken = False  # sending fails; what is in `data` can still be read
        self.changed = trio.lowlevel.ParkingLot()

    @property
    def is_full(self) -> bool:
        return len(self.data) >= self.limit


class MemoryStream(CheckedStream):
    """One end of a connection."""

    def __init__(self, incoming: _Pipe, outgoing: _Pipe) -> None:
        super().__init__()
        self._incoming = incoming
        self._outgoing = outgoing
        self._closed = False

    def _send(self, rest: memoryview) -> int:
        pipe = self._outgoing
        piece = rest[: pipe.limit - len(pipe.data)]
        pipe.data += piece
        pipe.changed.unpark_all()
        return len(piece)

    async def _wait_for_capacity(self) -> None:
        while self._outgoing.is_full:
            await self._outgoing.changed.park()
            self._check_sending()

    def _check_sending(self) -> None:
        if self._closed or self._outgoing.ended:
            raise trio.ClosedResourceError
        if self._outgoing.broken:
            raise trio.BrokenResourceError("broken pipe")

    async def _receive(self, limit: int | None) -> bytes:
        pipe = self._incoming
        while not (self._closed or pipe.data or pipe.ended or pipe.broken):
            await pipe.changed.park()
        if self._closed:
            raise trio.ClosedResourceError
        if pipe.broken and not pipe.data:
            raise trio.BrokenResourceError("connection reset by peer")
        found = bytes(pipe.data[:limit])
        del pipe.data[: len(found)]
        pipe.changed.unpark_all()
        return found

    async def send_eof(self) -> None:
        with self._one_sender():
            if self._closed:
                raise trio.ClosedResourceError
            self._outgoing.ended = True
            self._outgoing.changed.unpark_all()
            await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        self._shut(broken=bool(self._incoming.data))
        await trio.lowlevel.checkpoint()

    def reset(self) -> None:
        """Break the connection, as a host does that has lost power and started again."""
        self._shut(broken=True)

    def _shut(self, *, broken: bool) -> None:
        if self._closed:
            return
        self._closed = True
        self._incoming.broken = True  # the peer can send no more
        self._incoming.data.clear()
        self._outgoing.broken |= broken
        self._outgoing.ended = True
        self._incoming.changed.unpark_all()
        self._outgoing.changed.unpark_all()
