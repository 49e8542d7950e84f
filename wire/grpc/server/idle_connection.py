"""Connections whose client has sent its preface and made no call: served without h2.

After preface and SETTINGS many clients are idle for long, and an h2 connection takes tens of
kilobytes.  So the bytes of the preface are kept, one copy for all clients that send the same, and
answered from a cache.  With the client's first call a `Connection` begins, which gets the preface
once more.
Source: RFC 9113 §3.4, §6.5.3.
"""

from __future__ import annotations

import math
from typing import NamedTuple

import trio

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
from trioetcd.wire.net.streams import end_and_drain
from trioetcd.wire.port.lifecycle import ConnectionLifecycle
from trioetcd.wire.port.transport import receiver_of, sender_of

READ_BYTES = 65536
MAX_PREFACE_BYTES = 512  # Go's clients send 50, browsers 100
MAX_KNOWN = 256  # different prefaces in the cache; each kind of client has its own
GOODBYE = frame(Type.GOAWAY, 0, 0, bytes(4) + Code.NO_ERROR.to_bytes(4, "big"))


class ClientPreface(NamedTuple):
    """What a client has sent so far, and all that the server has to send in return."""

    received: bytes
    answer: bytes
    is_open: bool  # preface and SETTINGS have come


class PrefaceCache:
    """The prefaces that clients of one port send, with their responses."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._known: dict[bytes, ClientPreface | None] = {}

    def find(self, received: bytes) -> ClientPreface | None:
        """Look up what a client has sent; None if it is no preface, or ends inside a frame."""
        if len(received) > MAX_PREFACE_BYTES:
            return None
        if received not in self._known:
            if len(self._known) >= MAX_KNOWN:
                self._known.clear()
            self._known[received] = self._parse(received)
        return self._known[received]

    def _parse(self, received: bytes) -> ClientPreface | None:
        if not _is_preface(received):
            return None
        protocol = ServerProtocol(Registry(), self._limits, Peer(), _NoCalls())
        protocol.receive(received)
        try:
            protocol.step(0.0)
        except ConnectionFault:
            return None
        return ClientPreface(received, protocol.responses.take(0), protocol.is_open)


class _NoCalls:
    def submit(self, calls: list[UnaryCall]) -> None: ...


def _is_preface(received: bytes) -> bool:
    """Whether this is the preface, followed only by whole SETTINGS and WINDOW_UPDATE frames."""
    at = len(PREFACE)
    if not received.startswith(PREFACE):
        return False
    while at + HEADER_BYTES <= len(received):
        first, _, stream = HEADER.unpack_from(received, at)
        kind = first & 0xFF
        if kind != Type.SETTINGS and (kind != Type.WINDOW_UPDATE or stream):
            return False
        at += HEADER_BYTES + (first >> 8)
    return at == len(received)


class FirstCall(NamedTuple):
    """Input that an idle connection cannot answer, mostly the client's first call."""

    preface: ClientPreface | None  # received before, and answered
    more: bytes  # received after it, and not handled
    heard_at: float


class IdleConnection:
    """One connection until its client's first call; `run` is the whole of it."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        prefaces: PrefaceCache,
        lifecycle: ConnectionLifecycle,
        interval: float,
    ) -> None:
        """After `interval` seconds of silence the client has to be pinged."""
        self._stream = stream
        self._prefaces = prefaces
        self._lifecycle = lifecycle
        self._interval = interval or math.inf
        self._send_now = sender_of(stream)
        self._preface: ClientPreface | None = None
        self._heard_at = trio.current_time()
        self._is_sending = False

    async def run(self, initial: bytes, opening: float) -> FirstCall | None:
        """Answer the client's preface; return its first call, or None when the connection is over.

        `initial` has been read already.  Preface and SETTINGS have to come in `opening` seconds.
        """
        receive = receiver_of(self._stream, self._lifecycle.ready_sockets.wait_readable)
        with trio.CancelScope(deadline=self._heard_at + opening) as scope:
            self._lifecycle.call_on_drain(scope.cancel)
            try:
                if self._lifecycle.is_draining:
                    scope.cancel()
                while data := initial or bytes(await receive(READ_BYTES)):
                    initial = b""
                    self._heard_at = trio.current_time()
                    if not await self._answer(data):
                        return FirstCall(self._preface, data, self._heard_at)
                    if self._is_open:
                        scope.deadline = self._heard_at + self._interval
                return None
            except (trio.BrokenResourceError, trio.ClosedResourceError):
                return None
            finally:
                self._lifecycle.forget_call(scope.cancel)
        return await self._interrupted()

    @property
    def _is_open(self) -> bool:
        return self._preface is not None and self._preface.is_open

    async def _answer(self, data: bytes) -> bool:
        """Answer `data` if it is part of the preface; else return False."""
        before = self._preface
        preface = self._prefaces.find(data if before is None else before.received + data)
        if preface is None:
            return False
        self._preface = preface
        await self._send(preface.answer if before is None else preface.answer[len(before.answer) :])
        return True

    async def _send(self, answer: bytes) -> None:
        sent = self._send_now(answer) if answer and self._send_now is not None else 0
        if sent < len(answer):
            self._is_sending = True
            await self._stream.send_all(answer[sent:])
            self._is_sending = False

    async def _interrupted(self) -> FirstCall | None:
        """End the connection if the server drains; else it is time for a ping, which h2 sends."""
        if self._is_sending:
            return None
        if self._lifecycle.is_draining:
            await self._send(GOODBYE)
            await end_and_drain(self._stream)
            return None
        return FirstCall(self._preface, b"", self._heard_at) if self._is_open else None
