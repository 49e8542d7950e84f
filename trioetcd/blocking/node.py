"""An embedded member for code that blocks."""

from __future__ import annotations

import atexit
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar
from weakref import WeakSet

from trioetcd.blocking.client import Client as ClientProxy
from trioetcd.client.bridge.thread import Loop, Portal, is_exiting
from trioetcd.embedding.threaded_node import SYMPTOMS, ThreadedNode
from trioetcd.wire.support.tasks import is_in_trio

if TYPE_CHECKING:
    from trioetcd.blocking.interface import Client
    from trioetcd.server.config.node_settings import NodeSettings
    from trioetcd.wire.tls.settings import TLSSettings

T = TypeVar("T")


def open_node(
    settings: NodeSettings | None = None,
    *,
    listen: Sequence[str] = (),
    tls: TLSSettings | None = None,
) -> Node:
    """Start a member on a thread of its own, and wait until it has joined its cluster.

        import trioetcd

        with trioetcd.blocking.open_node() as node, node.client() as client:
            client.put("greeting", "hello")

    The arguments are those of `trioetcd.open_node`.  Ctrl-C and `trioetcd.blocking.timeout`
    interrupt the wait.  Without `with`, the member runs until `close` or the program's exit.

    Raises:
        StartError: a port is taken, the storage cannot be used, or the cluster not be joined.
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
    """A member that runs on a thread of its own.  Any thread may use it.

    When the member stops by itself, for example because it was removed from its cluster, the logger
    `trioetcd.node` reports an error.  The calls of its clients then raise `NodeStopped`, and so do
    `wait` and the end of the `with` block.
    """

    def __init__(self, member: ThreadedNode) -> None:
        self.member_id: int = member.node.member_id  # as in `client.cluster.members()`
        self.cluster_id: int = member.node.cluster_id  # the same on all members
        self.client_urls: tuple[str, ...] = member.node.client_urls  # at which it listens
        self._member = member
        self._client_loops = WeakSet[Loop[Any]]()
        atexit.register(self._stop_at_exit)

    def client(self, *, user: str = "", password: str = "") -> Client:
        """A blocking client of this member, with or without `with`.  It needs no port."""

        def begin() -> Portal:
            loop = Loop(self._member.client(user, password))
            loop.start()
            self._client_loops.add(loop)
            return _ClientPortal(loop, self._member)

        client: Client = ClientProxy(begin, Loop.stop)
        return client

    def leave(self) -> None:
        """Take this member out of its cluster for good.  See `trioetcd.Node.leave`."""
        self._member.thread.run(self._member.leave)

    def wait(self) -> None:
        """Block while the member runs.  It returns after `close` or `leave` in another thread.

        Raises:
            NodeStopped: the member was removed, or has another history.
            ExceptionGroup: a part failed that the member cannot go on without.
        """
        thread = self._member.thread
        try:
            thread.run(thread.exited.wait)
        except RuntimeError as error:
            if str(error) != thread.portal.loop.ended:
                raise
        self._raise_failure()

    def close(self) -> None:
        """Close the member's clients and stop it; a leader hands over first.

        If the member has stopped by itself, this raises the same errors as `wait`.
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
        atexit.unregister(self._stop_at_exit)
        with ExitStack() as stack:
            stack.callback(self._member.thread.stop)
            for loop in tuple(self._client_loops):
                stack.callback(loop.stop)

    def _stop_at_exit(self) -> None:
        is_exiting.set()
        self._stop()


class _ClientPortal(Portal):
    """Tells every thread why the member has stopped, since blocking code cannot be cancelled."""

    def __init__(self, loop: Loop[Any], member: ThreadedNode) -> None:
        super().__init__(loop)
        self._member = member

    def run(self, function: Callable[[], Awaitable[T]], *, is_limited: bool = True) -> T:
        try:
            return super().run(function, is_limited=is_limited)
        except SYMPTOMS as error:
            self._member.raise_cause_of(error)
            raise
