"""Unary calls that other threads make on a `LocalConnection`, without a Trio task on any side."""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

import trio

from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.errors import CLOSED
from trioetcd.wire.http2.headers import Headers

if TYPE_CHECKING:
    from trioetcd.wire.grpc.local.connection import LocalConnection
    from trioetcd.wire.grpc.server.service import UnaryCall

type Result = bytes | EtcdError | None  # None if the connection does not accept calls


@dataclass(slots=True)
class ThreadCall:
    """A call of a unary method, with well-formed metadata."""

    path: str
    request: bytes
    metadata: Headers
    deliver: Callable[[Result], object]  # called on any thread; it must neither wait nor raise
    opened: UnaryCall | None = None


class ThreadConnection:
    """Accepts calls from any thread, while `run` is running on the server's thread."""

    def __init__(self, run_soon: Callable[..., None]) -> None:
        """`run_soon` works like `TrioToken.run_sync_soon` of the server's Trio run."""
        self._run_soon = run_soon
        self._connection: LocalConnection | None = None
        self._arrivals = deque[ThreadCall]()  # each has a waiting caller, which bounds the queue

    def start(self, call: ThreadCall) -> None:
        self._arrivals.append(call)
        try:
            self._run_soon(self._submit)
        except trio.RunFinishedError:
            call.deliver(None)

    def cancel(self, call: ThreadCall) -> None:
        """Tell the server that the caller has stopped waiting.  A result may still be delivered."""
        with suppress(trio.RunFinishedError):
            self._run_soon(self._close, call)

    # -- On the server's thread

    async def run(self, connection: LocalConnection) -> None:
        """Pass calls to the connection until cancelled, and then fail the open ones."""
        self._connection = connection
        try:
            await trio.sleep_forever()
        finally:
            connection.close(CLOSED)

    def _submit(self) -> None:
        if not self._arrivals:  # they were part of an earlier batch
            return
        connection = self._connection
        for _ in range(len(self._arrivals)):
            call = self._arrivals.popleft()
            if connection is not None and connection.is_accepting:
                call.opened = connection.add(call.path, call.request, call.metadata, call.deliver)
            else:
                call.deliver(None)
        if connection is not None:
            connection.submit()

    def _close(self, call: ThreadCall) -> None:
        self._submit()  # a signal handler may have interrupted `start`
        if call.opened is not None:
            call.opened.close()
