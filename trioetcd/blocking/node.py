"""An embedded member for code that blocks."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self
from weakref import WeakSet

from trioetcd.blocking.client import Client as ClientProxy
from trioetcd.client.bridge.thread import Loop, LoopEnded, Portal
from trioetcd.embedding.threaded_node import SYMPTOMS, ThreadedNode
from trioetcd.wire.support.tasks import is_in_trio

if TYPE_CHECKING:
    from trioetcd.blocking.interface import Client
    from trioetcd.client.transport.tracing import Tracing
    from trioetcd.server.config.node_settings import NodeSettings
    from trioetcd.wire.tls.settings import TLSSettings


def open_node(
    settings: "NodeSettings | None" = None,
    *,
    listen: Sequence[str] = (),
    tls: "TLSSettings | None" = None,
) -> Node:
    """Start a member on a thread of its own, and wait until it has joined its cluster.

        import trioetcd

        with trioetcd.blocking.open_node() as node, node.client() as client:
            client.put("greeting", "hello")

    The arguments are the same as for `trioetcd.open_node`.  Ctrl-C and `trioetcd.blocking.timeout`
    interrupt the wait.  Without `with`, the member runs until you call `close` or the program
    exits.

    Raises:
        StartError: a port is in use, the data directory is unusable, or the member cannot join its
            cluster.
    """
    if is_in_trio():
        raise RuntimeError("this node would block Trio: use trioetcd.open_node")
    member = ThreadedNode()
    try:
        member.thread.run(partial(member.start, settings, listen, tls))
        return Node(member)
    except BaseException:
        member.thread.stop()
        raise


class Node:
    """A member that runs on a thread of its own.  You can use it from any thread.

    If the member stops by itself, for example because it was removed from its cluster, it logs an
    error to the logger `trioetcd.node`.  The calls of its clients then raise `NodeStopped`, and so
    do `wait` and the end of the `with` block.
    """

    def __init__(self, member: ThreadedNode) -> None:
        # The member's id, as in `client.cluster.members()`.
        self.member_id: int = member.node.member_id
        # The cluster's id, which is the same on all members.
        self.cluster_id: int = member.node.cluster_id
        # The URLs at which the member listens for clients.
        self.client_urls: tuple[str, ...] = member.node.client_urls
        self._member = member
        self._client_loops = WeakSet[Loop[Any]]()
        _open_nodes.add(self)

    def client(
        self, *, user: str = "", password: str = "", tracing: "bool | Tracing" = False
    ) -> "Client":
        """Return a blocking client that calls this member without a port.  `with` is optional."""

        def begin() -> Portal:
            loop = Loop(self._member.client(user, password, tracing))
            loop.start()
            self._client_loops.add(loop)
            return _ClientPortal(loop, self._member)

        client: Client = ClientProxy(begin, Loop.stop)
        return client

    def leave(self) -> None:
        """Remove this member from its cluster permanently.  See `trioetcd.Node.leave`."""
        self._member.thread.run(self._member.leave)

    def wait(self) -> None:
        """Block for as long as the member runs.

        The call returns normally after another thread has called `close` or `leave`.

        Raises:
            NodeStopped: the member was removed from its cluster, or its data does not belong to the
                same cluster as its peers' data.
            ExceptionGroup: an essential part of the member has failed.
        """
        thread = self._member.thread
        with suppress(LoopEnded):
            thread.run(thread.exited.wait)
        self._raise_failure()

    def close(self) -> None:
        """Close the member's clients, and stop the member.

        If the member is the leader, it first transfers the leadership.  If it has already stopped
        by itself, this method raises the same errors as `wait`.
        """
        self._stop()
        self._raise_failure()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._stop()
        if error is None:
            self._raise_failure()
        else:
            self._member.raise_cause_of(error)

    def _raise_failure(self) -> None:
        if self._member.thread.failure is not None and not self._member.has_left:
            raise self._member.thread.failure

    def _stop(self) -> None:
        """Stop the clients first, since they need the member to revoke their leases."""
        _open_nodes.discard(self)
        with ExitStack() as stack:
            stack.callback(self._member.thread.stop)
            for loop in tuple(self._client_loops):
                stack.callback(loop.stop)
                loop.begin_drain()


_open_nodes = set[Node]()  # a member keeps running even if the program discards its node


class _ClientPortal(Portal):
    """Tells every thread why the member has stopped, since blocking code cannot be cancelled."""

    def __init__(self, loop: Loop[Any], member: ThreadedNode) -> None:
        super().__init__(loop)
        self._member = member

    def run[T](self, function: Callable[[], Awaitable[T]], *, is_limited: bool = True) -> T:
        try:
            return super().run(function, is_limited=is_limited)
        except SYMPTOMS as error:
            self._member.raise_cause_of(error)
            raise
