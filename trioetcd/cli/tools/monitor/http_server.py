"""A plain HTTP/1.1 server for the commands that serve something: the web page and metrics."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import trio

from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.net.network import Peer
from trioetcd.wire.port.lifecycle import ConnectionLifecycle
from trioetcd.wire.port.listener import Port, Protocols
from trioetcd.wire.support.log import NullLog

DRAIN_SECONDS = 0.2  # for unfinished answers when the server stops


@asynccontextmanager
async def serving_http(
    listeners: list[trio.abc.Listener[trio.abc.Stream]],
    handle: Callable[[HTTPRequest], Awaitable[HTTPResponse]],
    *,
    body_bytes: int,
) -> AsyncIterator[None]:
    """Serve requests with bodies of up to `body_bytes` while the block runs."""

    async def serve(
        stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
    ) -> None:
        await serve_http1(
            stream,
            handle,
            log=NullLog(),
            peer=peer,
            initial=initial,
            draining=lifecycle.draining,
            body_bytes=body_bytes,
        )

    async def refuse(
        stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
    ) -> None:
        """Refuse HTTP/2: browsers and Prometheus use it only over TLS."""

    accepting = Port(listeners, Protocols(refuse, serve), NullLog(), drain=DRAIN_SECONDS)
    async with trio.open_nursery() as nursery:
        await nursery.start(accepting.run)
        yield
        nursery.cancel_scope.cancel()
