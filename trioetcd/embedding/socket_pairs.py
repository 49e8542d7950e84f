"""Connections between two threads of one process, which no other process can reach."""

import errno
from math import inf

import trio

from trioetcd.wire.net.connection_problems import ConnectionProblem
from trioetcd.wire.net.network import Address, NetworkError


class SocketPairs(trio.abc.Listener[trio.abc.Stream]):
    """A network with a single listener, which is the network itself.

    Create it in the Trio run that listens.  The Trio run of any thread may connect.
    """

    def __init__(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        # No limit is needed: each client of the program has one connection at a time.
        self._arrivals, self._waiting = trio.open_memory_channel[trio.socket.SocketType](inf)

    async def listen(self, address: Address) -> list[trio.abc.Listener[trio.abc.Stream]]:
        await trio.lowlevel.checkpoint()
        return [self]

    async def connect(self, address: Address) -> trio.abc.Stream:
        await trio.lowlevel.checkpoint()
        try:
            near, far = trio.socket.socketpair()
        except OSError as error:
            raise NetworkError(error.errno, f"socketpair: {error.strerror}") from error
        descriptor = far.detach()  # under gevent, a socket object belongs to one thread
        try:
            self._token.run_sync_soon(self._arrive, descriptor)
        except trio.RunFinishedError:
            near.close()
            trio.socket.socket(fileno=descriptor).close()
            message = "the embedded member has stopped"  # no address was dialed
            raise NetworkError(errno.ECONNREFUSED, message, ConnectionProblem.OTHER) from None
        return trio.SocketStream(near)

    def _arrive(self, descriptor: int) -> None:
        connection = trio.socket.socket(fileno=descriptor)
        try:
            self._arrivals.send_nowait(connection)
        except trio.ClosedResourceError:
            connection.close()

    async def accept(self) -> trio.abc.Stream:
        try:
            return trio.SocketStream(await self._waiting.receive())
        except trio.EndOfChannel:
            raise trio.ClosedResourceError from None

    async def aclose(self) -> None:
        self._arrivals.close()
        while self._waiting.statistics().current_buffer_used:
            self._waiting.receive_nowait().close()
        await trio.lowlevel.checkpoint()
