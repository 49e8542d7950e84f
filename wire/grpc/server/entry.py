"""Serves HTTP/2 on one stream: first as an idle connection, then, with its first call, in full."""

from __future__ import annotations

import trio

from trioetcd.wire.grpc.server.connection import OPENING_SECONDS, Connection
from trioetcd.wire.grpc.server.idle_connection import IdleConnection, PrefaceCache
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http import BodyRefusal, HTTPHandler, not_found, plain_refusal
from trioetcd.wire.http2.keepalive import KeepAlive, PingMonitor
from trioetcd.wire.http2.limits import Limits
from trioetcd.wire.net.network import Peer
from trioetcd.wire.port.lifecycle import ConnectionLifecycle, close
from trioetcd.wire.support.log import Log


async def serve_connection(
    stream: trio.abc.Stream,
    registry: Registry,
    *,
    log: Log,
    peer: Peer | None = None,
    limits: Limits | None = None,
    keep_alive: KeepAlive | None = None,
    http_handler: HTTPHandler = not_found,
    refuse_body: BodyRefusal = plain_refusal,
    initial: bytes = b"",
    lifecycle: ConnectionLifecycle | None = None,
    prefaces: PrefaceCache | None = None,
) -> None:
    """Serve HTTP/2 on `stream` until either side ends the connection; then close the stream.

    `initial` holds bytes that were read from it already.  Once `lifecycle` drains, no new calls are
    taken, and the connection ends when the open ones are answered; cancel to end it sooner.
    Connections of one port share `prefaces`.
    """
    lifecycle = lifecycle or ConnectionLifecycle()
    limits = limits or Limits()
    policy = keep_alive or KeepAlive()
    idle = IdleConnection(stream, prefaces or PrefaceCache(limits), lifecycle, policy.interval)
    try:
        first = await idle.run(initial, OPENING_SECONDS)
        await lifecycle.turn()
        if first is None:
            return
        connection = Connection(
            stream,
            registry,
            log,
            peer or Peer(),
            limits,
            PingMonitor(policy, first.heard_at),
            http_handler,
            refuse_body,
            lifecycle,
        )
        connection.repeat(first.preface)
        await connection.run(first.more)
    except (trio.BrokenResourceError, trio.ClosedResourceError):
        pass  # the client is gone
    finally:
        await close(stream)
