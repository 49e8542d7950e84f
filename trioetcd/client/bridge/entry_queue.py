"""Passes functions to Trio's thread, as `TrioToken.run_sync_soon` does, but without a lock.

A signal handler can run while its thread holds the token's lock.  If that handler closes the
client, it waits for Trio and for the jobs' threads, and they wait for the lock.
"""

import _socket
import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import trio

WAKEUP_BYTES = 4096  # read at once


class _Socket(_socket.socket):
    """Not patched by gevent.  It closes with its last user, since another thread may be sending."""

    __del__ = _socket.socket.close


class EntryQueue:
    """Accepts functions from any thread, signal handler or finalizer, until `serve` has ended."""

    def __init__(self) -> None:
        # Not limited, because each caller waits for its function or sends only a few.
        self._functions = deque[tuple[Callable[..., object], tuple[Any, ...]]]()
        self._sockets = tuple(_Socket(fileno=end.detach()) for end in socket.socketpair())
        for end in self._sockets:
            end.setblocking(False)
            if end.family in (socket.AF_INET, socket.AF_INET6):  # on Windows
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)

    def run_sync_soon(self, function: Callable[..., object], /, *arguments: Any) -> None:
        """If this returns, the function will be called.  Raises trio.RunFinishedError."""
        if self._sockets:
            self._functions.append((function, arguments))
        if not (sockets := self._sockets):  # `serve` may have missed the function
            raise trio.RunFinishedError
        try:
            sockets[1].send(b"\0")
        except BlockingIOError:  # enough wakeups are waiting
            return

    async def serve(self) -> None:
        """Call the functions in order.  This is a system task, so it outlasts all other tasks."""
        try:
            while True:
                await trio.lowlevel.wait_readable(self._sockets[0].fileno())
                with suppress(BlockingIOError):
                    self._sockets[0].recv(WAKEUP_BYTES)
                self._call_waiting()
        finally:
            self._sockets = ()
            self._call_waiting()

    def _call_waiting(self) -> None:
        for _ in range(len(self._functions)):
            function, arguments = self._functions.popleft()
            function(*arguments)
