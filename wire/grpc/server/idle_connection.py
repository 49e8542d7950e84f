"""Connections whose client has sent its preface and made no call: served without h2.

After preface and SETTINGS many clients are idle for long, and an h2 connection takes tens of
kilobytes.  So the bytes of the preface are kept, one copy for all clients that send the same, and
answered from a cache.  With the client's first call a `Connection` begins, which copies the state
that h2 had after that preface.
Source: RFC 9113 §3.4, §6.5.3.
"""

import math
from collections.abc import Awaitable, Callable
from enum import Enum, auto
from typing import NamedTuple

import trio

from trioetcd.wire.back_pressure.backlog import Backlog
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.server.server_protocol import ServerProtocol
from trioetcd.wire.grpc.server.service import Registry, UnaryCall
from trioetcd.wire.http2.frames import (
    HEADER,
    HEADER_BYTES,
    PREFACE,
    Code,
    ConnectionFault,
    Type,
    frame,
)
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.net.network import Peer
from trioetcd.wire.net.streams import end_and_drain, sender_of
from trioetcd.wire.port.io_loop import Input, OneStageReceiver
from trioetcd.wire.port.lifecycle import ConnectionLifecycle

MAX_PREFACE_BYTES = 512  # Go's clients send 50, browsers 100
MAX_KNOWN = 256  # different prefaces in the cache; each kind of client has its own
_PREFACE_TYPES = (Type.SETTINGS, Type.WINDOW_UPDATE)
GOAWAY = frame(Type.GOAWAY, 0, 0, bytes(4) + Code.NO_ERROR.to_bytes(4, "big"))


class ClientPreface(NamedTuple):
    """What a client has sent so far, and all that the server has to send in return."""

    received: bytes
    response: bytes
    protocol: ServerProtocol  # has handled `received`; connections copy it


class PrefaceCache:
    """The prefaces that clients of one port send, with their responses."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._known: dict[bytes, ClientPreface | None] = {}

    def find(self, received: bytes) -> ClientPreface | None:
        """Look up the preface that a client's input begins with; None if there is no valid one."""
        if not received.startswith(PREFACE):
            return None
        received = received[: _preface_bytes(received)]
        if received not in self._known:
            if len(self._known) >= MAX_KNOWN:
                self._known.clear()
            self._known[received] = self._parse(received)
        return self._known[received]

    def _parse(self, received: bytes) -> ClientPreface | None:
        nobody = NoConnection()
        protocol = ServerProtocol(Registry(), self._limits, Peer(), nobody, nobody, lambda *_: None)
        protocol.receive(received)
        try:
            protocol.step(0.0)
        except ConnectionFault:
            return None
        return ClientPreface(received, protocol.streams.take(0), protocol)


class NoConnection:
    """The `Transport` of a protocol that has no socket: its owner takes the output."""

    def __init__(self) -> None:
        self.backlog = Backlog()

    def submit(self, calls: list[UnaryCall]) -> None: ...

    def start_task(self, run: Callable[[], Awaitable[None]]) -> None: ...

    def error_response(self, path: str, error: Exception) -> EtcdError:
        raise error

    def flush(self) -> None: ...

    def flush_soon(self) -> None: ...

    def peer_progress(self) -> int:
        return 0


def _preface_bytes(received: bytes) -> int:
    """Return where the whole SETTINGS and WINDOW_UPDATE frames after the preface end."""
    at, size = len(PREFACE), min(len(received), MAX_PREFACE_BYTES)
    while at + HEADER_BYTES <= size:
        first, _, stream = HEADER.unpack_from(received, at)
        end = at + HEADER_BYTES + (first >> 8)
        if first & 0xFF not in _PREFACE_TYPES or stream or end > size:
            break
        at = end
    return at


class FirstCall(NamedTuple):
    """Input that an idle connection cannot answer, usually the client's first call."""

    template: ServerProtocol | None  # has handled the preface
    unsent: bytes  # of the response to the preface
    more: bytes  # received after the preface, and not handled
    received_at: float  # Trio time of the last input


class _Wait(Enum):
    """What has ended the wait for a connection's first call."""

    INPUT = auto()
    PING_DUE = auto()
    DISCONNECTED = auto()
    TOO_SLOW = auto()  # the client has not sent its preface, or has not read the response
    DRAINED = auto()


class IdleConnection(OneStageReceiver):
    """One connection until its client's first call; an `InputReceiver` of the I/O loop."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        source: Input,
        prefaces: PrefaceCache,
        lifecycle: ConnectionLifecycle,
        interval: float,
    ) -> None:
        """After `interval` seconds of silence the client has to be pinged."""
        self._stream = stream
        self._source = source
        self._prefaces = prefaces
        self._lifecycle = lifecycle
        self._interval = interval or math.inf
        self._preface: ClientPreface | None = None
        self._received_at = trio.current_time()
        self._scope: trio.CancelScope | None = None  # ends the wait for input, if there is one
        self._unsent = b""  # of the response to the preface
        self._more = b""  # the first input that is no part of the preface

    async def run(self, initial: bytes | None, opening: float) -> FirstCall | None:
        """Respond to the client's preface; return its first call, or None if the connection closes.

        `initial` has been read already.  Preface and SETTINGS must arrive in `opening` seconds.
        """
        if initial:
            self.receive(initial)
        if not self._more and await self._wait(opening) not in (_Wait.INPUT, _Wait.PING_DUE):
            return None
        template = self._preface.protocol if self._preface else None
        return FirstCall(template, self._unsent, self._more, self._received_at)

    async def _wait(self, opening: float) -> _Wait:
        """Wait for the first call, or until it is time for a ping."""
        lifecycle = self._lifecycle
        self._scope = trio.CancelScope(deadline=self._received_at + opening)
        self._extend_deadline()
        with self._scope as scope:
            lifecycle.call_on_drain(scope.cancel)
            try:
                if lifecycle.is_draining:
                    scope.cancel()
                while not self._more:
                    if self._unsent:
                        await self._stream.send_all(self._unsent)
                        self._unsent = b""
                        self._extend_deadline()
                    if not await lifecycle.io.feed(self._source, self):
                        return _Wait.DISCONNECTED
            except trio.BrokenResourceError, trio.ClosedResourceError:
                return _Wait.DISCONNECTED
            finally:
                lifecycle.forget_call(scope.cancel)
        # Without input, the scope was cancelled: by its deadline, or because the port drains.
        if self._more or self._unsent:
            return _Wait.INPUT if self._more else _Wait.TOO_SLOW
        if lifecycle.is_draining:
            await self._stream.send_all(GOAWAY)
            await end_and_drain(self._stream)
            return _Wait.DRAINED
        return _Wait.PING_DUE if self._is_open else _Wait.TOO_SLOW

    @property
    def _is_open(self) -> bool:
        return self._preface is not None and self._preface.protocol.is_open

    def receive(self, data: bytes) -> bool:
        """Respond to `data` if it is a part of the preface; see `InputReceiver.receive`."""
        self._received_at = trio.current_time()
        before = self._preface
        received = data if before is None else before.received + data
        preface = self._prefaces.find(received)
        if preface is None:
            self._more = data
            return False
        self._preface, self._more = preface, received[len(preface.received) :]
        # The response to a longer preface continues the response to its earlier part.
        self._unsent = preface.response[0 if before is None else len(before.response) :]
        if self._more:  # one write carries the responses to the preface and to the call
            return False
        if self._unsent:
            self._unsent = self._unsent[sender_of(self._stream)(self._unsent) :]
        self._extend_deadline()
        return not self._unsent

    def _extend_deadline(self) -> None:
        """Once the preface is complete and our response is sent, wait until a ping is due."""
        if self._scope is not None and self._is_open and not self._unsent:
            self._scope.deadline = self._received_at + self._interval
