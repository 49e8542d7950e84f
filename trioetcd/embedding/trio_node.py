"""`trioetcd.open_node`: a member that shares its Trio run, and so its clock, with the program."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import TYPE_CHECKING

import trio

from trioetcd.process.trio_internals import keep_clock_running
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.server.node.seams import NodeSeams
from trioetcd.server.startup.start import open_running_node
from trioetcd.wire.support.tasks import is_in_trio
from trioetcd.wire.support.unentered import OPEN_NODE, explained
from trioetcd.wire.tls.settings import TLSSettings

if TYPE_CHECKING:
    from trioetcd.client.client import Client
    from trioetcd.client.transport.tracing import Tracing


@explained(OPEN_NODE)
@asynccontextmanager
async def open_node(
    settings: NodeSettings | None = None,
    *,
    listen: Sequence[str] = (),
    tls: TLSSettings | None = None,
    _seams: NodeSeams | None = None,
) -> AsyncIterator[Node]:
    """Run a member inside this program for the duration of the `async with` block.

        async with trioetcd.open_node(listen=["http://127.0.0.1:0"]) as node:
            print(node.client_urls)

    The block begins once the member has joined its cluster, and the member stops when the block
    ends.  Without a `data_dir` in the settings, the member keeps its data in memory, and loses it
    when it stops.

    `listen` gives the URLs at which other programs can connect.  They may use `http`, `https` or
    `unix`, and port 0 selects any free port.  An `https` URL needs a certificate in `tls`.  The
    clients from `Node.client` work without any URL.  A member that has peers also listens at its
    peer URLs.

    An exception in the block propagates unchanged.  The member logs to the standard logger
    `trioetcd.node`.

    Raises:
        StartError: a port is in use, the data directory is unusable, or the member cannot join its
            cluster.
        NodeStopped: the member was removed from its cluster, or its data does not belong to the
            same cluster as its peers' data.  The block was cancelled.
        ExceptionGroup: an essential part of the member has failed.  The message names the part.
    """
    if not is_in_trio():
        raise RuntimeError(
            "a node runs in Trio; elsewhere there are trioetcd.aio.open_node, "
            "trioetcd.blocking.open_node and, for tests, trioetcd.testing.serve"
        )
    keep_clock_running()  # first, because the actors keep the clock that they find
    async with open_running_node(settings, listen, tls, _seams or NodeSeams()) as running:
        yield Node(running)


class Node:
    """A running member of a cluster, as returned by `open_node`."""

    def __init__(self, running: RunningNode) -> None:
        # The member's id, as in `client.cluster.members()`.
        self.member_id: int = running.member_id
        # The cluster's id, which is the same on all members.
        self.cluster_id: int = running.cluster_id
        # The URLs at which the member listens for clients.
        self.client_urls: tuple[str, ...] = running.client_urls
        # An event that is set once the member has been removed from its cluster and has stopped.
        self.stopped: trio.Event = running.stopped
        self._running = running

    @property
    def failure(self) -> ExceptionGroup | None:
        """The error that stopped the member, if any.  It names the part that failed."""
        return self._running.failure

    def client(
        self, *, user: str = "", password: str = "", tracing: "bool | Tracing" = False
    ) -> "AbstractAsyncContextManager[Client]":
        """Open a client that calls this member directly, without a socket.  Use `async with`."""
        return self._running.client(user=user, password=password, tracing=tracing)

    async def leave(self) -> None:
        """Remove this member from its cluster permanently.

        If the member is the leader, it first transfers the leadership.  Make this call the last
        statement in the `open_node` block.  If the block continues, it is cancelled and raises
        `NodeStopped`.

        Raises:
            RuntimeError: the member is the only voter, or the last of the `founders` in the
                cluster.
            UnhealthyCluster: the other members would have no majority without this member, and that
                has not changed for 21 s.  The member stays in the cluster.
            NoAnswer: the cluster did not respond.  It may still remove the member.
        """
        await self._running.leave()
