"""A member on a thread of its own, and Trio clients that reach it from other threads.

The clients stay off the member's thread, so that the program's code never runs there.  A client
speaks HTTP/2 to the member over a socket pair.  Its plain reads may also take a *direct* path, on
which the caller hands the request straight to the member's thread.

A member can stop by itself, for example when it is removed.  Its clients then see only *symptoms*,
such as a broken connection, which `raise_cause_of` replaces with the reason.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING

import trio

from trioetcd.client.client import Client
from trioetcd.client.errors import LeaseLost
from trioetcd.client.opening import OPTIONS, open_client, with_process
from trioetcd.client.seams import ClientSeams
from trioetcd.embedding.member_thread import MemberThread, log_stop
from trioetcd.embedding.socket_pairs import SocketPairs
from trioetcd.process import gevent_support
from trioetcd.wire.errors import NoAnswer
from trioetcd.wire.grpc.local.threads import ThreadConnection
from trioetcd.wire.support.tasks import background_tasks, split

if TYPE_CHECKING:
    from trioetcd.client.transport.tracing import Tracing
    from trioetcd.server.config.node_settings import NodeSettings
    from trioetcd.server.node.running_node import RunningNode
    from trioetcd.wire.tls.settings import TLSSettings

URL = "http://node:2379"  # it only appears in messages
# What the clients of a member raise while it stops, and afterwards.
SYMPTOMS = (NoAnswer, LeaseLost, trio.ClosedResourceError)


class ThreadedNode:
    """What the nodes of `trioetcd.aio` and `trioetcd.blocking` have in common."""

    def __init__(self) -> None:
        self.thread = MemberThread()
        self.node: RunningNode  # once `start` has returned
        self.has_left = False
        self._removed = trio.Event()  # `start` replaces it with the member's event
        self._network: SocketPairs

    @asynccontextmanager
    async def client(
        self, user: str, password: str, tracing: bool | Tracing = False
    ) -> AsyncIterator[Client]:
        """Open a client in the calling thread's Trio.  It closes when the member stops."""

        async def close_with_member() -> None:
            await self.wait_stopped()
            client._endpoints.close()

        async def keep_direct_reads() -> None:
            with suppress(RuntimeError):  # the thread has stopped
                await self.thread.call(partial(self._serve_direct_reads, direct))

        self.thread.require_running()
        seams = ClientSeams(self._network, with_process(OPTIONS))
        direct = ThreadConnection(self.thread.portal.loop.token.run_sync_soon)
        async with (
            open_client(URL, user=user, password=password, tracing=tracing, _seams=seams) as client,
            background_tasks(close_with_member, keep_direct_reads),
        ):
            client._direct = None if tracing else direct  # that path makes no spans
            yield client

    async def wait_stopped(self) -> None:
        """Wait in another thread's Trio until the member has stopped, for whatever reason."""
        with suppress(RuntimeError):  # the thread has stopped, too
            await self.thread.call(self.thread.exited.wait)

    def raise_cause_of(self, error: BaseException) -> None:
        """If a client raised `error` because the member has stopped, raise the reason instead."""
        from trioetcd.server.node.embedded_node import NodeStopped

        if split(error, SYMPTOMS)[1] is not None:
            return
        if self.thread.failure is not None:
            raise NodeStopped(str(self.thread.failure)) from error
        # A removed member fails calls for a moment before it stops.  The event is read from this
        # thread, because a refusal can arrive before any task of the member has seen the event.
        if self._removed.is_set():
            raise NodeStopped(self.node.why_removed) from error

    # -- On the member's thread

    async def start(
        self, settings: NodeSettings | None, listen: Sequence[str], tls: TLSSettings | None
    ) -> None:
        """Wait until the member has joined its cluster.  Raises what `open_node` raises."""
        gevent_support.refuse_data_directory(settings and settings.data_dir)
        self.node = await self.thread.enter(self._open(settings, listen, tls))
        self._removed = self.node.parts.removed

    async def leave(self) -> None:
        if self.thread.failure is not None and not self._removed.is_set():
            raise self.thread.failure
        await self.node.leave()
        self.has_left = True

    @asynccontextmanager
    async def _open(
        self, settings: NodeSettings | None, listen: Sequence[str], tls: TLSSettings | None
    ) -> AsyncIterator[RunningNode]:
        # Imported on this thread, because loading the server would block the program's loop.
        from trioetcd.server.node.embedded_node import serve_clients
        from trioetcd.server.node.seams import NodeSeams
        from trioetcd.server.startup.start import open_running_node

        self._network, node = SocketPairs(), None
        try:
            async with (
                open_running_node(settings, listen, tls, NodeSeams()) as node,
                serve_clients(node, URL, network=self._network),
            ):
                yield node
        except Exception as error:
            if node is not None and not self.has_left:
                log_stop(node.parts.settings.name, error)
            raise

    async def _serve_direct_reads(self, direct: ThreadConnection) -> None:
        """Serve a client's fast path until cancelled; see `client/bridge/direct_reads.py`."""
        from trioetcd.server.node.embedded_node import serve_locally

        async with serve_locally(self.node) as connection:
            await direct.run(connection)


@asynccontextmanager
async def open_threaded_node(
    settings: NodeSettings | None, listen: Sequence[str], tls: TLSSettings | None
) -> AsyncIterator[ThreadedNode]:
    """Like `trioetcd.open_node`, with the member on another thread than the block."""

    async def cancel_with_member() -> None:
        await member.wait_stopped()
        block.cancel()

    member, block = ThreadedNode(), trio.CancelScope()
    try:
        await member.thread.call(partial(member.start, settings, listen, tls))
        async with background_tasks(cancel_with_member):
            with block:
                yield member
    except Exception as error:
        member.raise_cause_of(error)
        raise
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(member.thread.stop)
    if member.thread.failure is not None and (block.cancelled_caught or not member.has_left):
        raise member.thread.failure
