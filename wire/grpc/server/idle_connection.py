"""Connections whose client has sent its preface and made no call: served without h2.

After preface and SETTINGS many clients are idle for long, and an h2 connection takes tens of
kilobytes.  So the bytes of the preface are kept, one copy for all clients that send the same, and
answered from a cache.  With the client's first call a `Connection` begins, which copies the state
that h2 had after that preface.  It usually begins in the port's batch that has read the call, and
takes over the subscription, so that the connection's task sleeps from the preface until the end.
Source: RFC 9113 §3.4, §6.5.3.
"""

import math
from collections.abc import Awaitable, Callable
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
from trioetcd.wire.port.io_loop import Input, InputReceiver, OneStageReceiver, Subscription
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


class Handshake(NamedTuple):
    """What an idle connection has done, for the `Connection` that continues it."""

    template: ServerProtocol | None  # has handled the preface
    unsent: bytes  # of the response to the preface
    received_at: float  # Trio time of the last input


class IdleConnection(OneStageReceiver):
    """One connection until its client's first call; an `InputReceiver` of the I/O loop.

    It ends with input that is no part of the preface, when a ping is due, or when the port drains.
    """

    def __init__(
        self,
        stream: trio.abc.Stream,
        source: Input,
        prefaces: PrefaceCache,
        lifecycle: ConnectionLifecycle,
        interval: float,
        begin: Callable[[Handshake], InputReceiver],
        close: Callable[[], object],
    ) -> None:
        """After `interval` seconds of silence the client has to be pinged.

        `begin` makes the `Connection`.  `close` cancels `run`, for a client that is too slow.
        """
        self._stream = stream
        self._source = source
        self._prefaces = prefaces
        self._lifecycle = lifecycle
        self._interval = interval or math.inf
        self._begin = begin
        self._close = close
        self._preface: ClientPreface | None = None
        self._received_at = trio.current_time()
        self._subscription: Subscription | None = None  # while it waits for input
        self._timer = 0  # the number by which the port's `Timers` cancel it
        self._is_woken = False  # by the timer, or because the port drains
        self._unsent = b""  # of the response to the preface
        self._more = b""  # the first input that is no part of the preface

    async def run(self, initial: bytes | None, opening: float) -> bool:
        """Respond to the client's preface, and pass all further input to the `Connection`.

        `initial` has been read already.  Preface and SETTINGS must arrive in `opening` seconds.
        Returns True if the client has closed its half.  Raises what `IOLoop.feed` raises.
        """
        deadline = self._received_at + opening
        if initial:
            self.receive(initial)
        if not self._more and not await self._wait(deadline):
            return True
        if not self._more and self._lifecycle.is_draining:
            await self._stream.send_all(GOAWAY)
            await end_and_drain(self._stream)
            return False
        await self._lifecycle.turn()
        return not await self._lifecycle.io.feed(self._source, *self._successor())

    async def _wait(self, deadline: float) -> bool:
        """Wait until a `Connection` has to begin, or the port drains; False at the end of input.

        If `receive` has begun the `Connection`, that end is the only way out.
        """
        lifecycle = self._lifecycle
        self._wake_at(self._next_ping or deadline)
        lifecycle.call_on_drain(self._wake)
        try:
            if lifecycle.is_draining:
                self._wake()
            while not (self._more or self._is_woken):
                if self._unsent:
                    await self._stream.send_all(self._unsent)
                    self._unsent = b""
                    self._extend_deadline()
                    continue
                self._subscription = lifecycle.io.subscribe(self._source, self)
                if not await lifecycle.io.follow(self._subscription):
                    return False
        finally:
            self._stop_waiting()
        await trio.lowlevel.checkpoint_if_cancelled()
        return True

    def _stop_waiting(self) -> None:
        self._lifecycle.timers.cancel(self._timer)
        self._lifecycle.forget_call(self._wake)
        self._subscription = None

    def _successor(self) -> tuple[InputReceiver, bytes]:
        """Begin the `Connection`, and return it with its first input."""
        template = self._preface.protocol if self._preface else None
        more, self._more = self._more, b""
        return self._begin(Handshake(template, self._unsent, self._received_at)), more

    def receive(self, data: bytes) -> bool:
        """Respond to `data` if it is a part of the preface; see `InputReceiver.receive`."""
        self._received_at = trio.current_time()
        before = self._preface
        received = data if before is None else before.received + data
        preface = self._prefaces.find(received)
        if preface is None:
            self._more = data
        else:
            self._preface, self._more = preface, received[len(preface.received) :]
            # The response to a longer preface continues the response to its earlier part.
            self._unsent = preface.response[0 if before is None else len(before.response) :]
        if self._more:  # one write carries the responses to the preface and to the call
            return self._hand_over()
        if self._unsent:
            self._unsent = self._unsent[sender_of(self._stream)(self._unsent) :]
        self._extend_deadline()
        return not self._unsent

    def _hand_over(self) -> bool:
        """Let the `Connection` continue in this batch; without a turn, leave that to the task."""
        subscription = self._subscription
        if subscription is None or not self._lifecycle.take_turn():
            return False
        self._stop_waiting()
        connection, more = self._successor()
        subscription.hand_over(connection)
        return connection.receive(more)

    # -- Timer

    @property
    def _next_ping(self) -> float | None:
        """When a ping is due; None until the preface is complete and our response is sent."""
        if self._preface is None or not self._preface.protocol.is_open or self._unsent:
            return None
        return self._received_at + self._interval

    def _extend_deadline(self) -> None:
        if self._timer and (deadline := self._next_ping) is not None:
            self._wake_at(deadline)

    def _wake_at(self, deadline: float) -> None:
        timers = self._lifecycle.timers
        timers.cancel(self._timer)
        self._timer = timers.call_at(deadline, self._wake)

    def _wake(self) -> None:
        """End the wait, because the deadline has passed or the port drains."""
        if self._more:  # the task is about to begin the `Connection`
            return
        self._is_woken = True
        if self._unsent or (self._next_ping is None and not self._lifecycle.is_draining):
            self._close()  # the client has not read our response, or has not sent its preface
        elif self._subscription is not None:
            self._subscription.stop()
