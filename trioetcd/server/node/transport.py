"""The transport of a member: the branch of its tree that starts, drains and stops its ports."""

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Protocol

import trio

from trioetcd.actors.kernel import ActorState, Child, Restart, Strategy, Supervisor, TreeNode
from trioetcd.wire.port.listener import Port
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS


class ServedPort(Protocol):
    """What `Transport` needs of a `Port`, or of the connection of a client in this program."""

    @property
    def tls(self) -> ServerTLS | None: ...

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None: ...

    async def close_listeners(self) -> None: ...


class Transport:
    """The supervisor of a member's ports.  A port that fails ends the member.

    Ports stop in the reverse order of their start.  So client ports drain first, while the peer
    ports and all actors still work for their open calls.
    """

    def __init__(
        self, on_failure: Callable[[str, BaseException], None], peer_tls: ClientTLS | None = None
    ) -> None:
        self._tls: set[ServerTLS | ClientTLS] = set() if peer_tls is None else {peer_tls}
        self._port_tls = defaultdict[str, set[ServerTLS]](set)  # by the name of the ports
        self.is_peer_port_open = False  # to other machines, in a network that is not private
        self._node = TreeNode("transport")
        self._supervisor = Supervisor(
            self._node, [], strategy=Strategy.ONE_FOR_ONE, burst=0, period=0, on_failure=on_failure
        )
        self.child = Child(self._node.name, self._run, own_node=self._node)
        self.stopped = trio.Event()  # all ports are closed for good
        self._has_started = False

    async def _run(self, *, task_status: trio.TaskStatus[None]) -> None:
        self._has_started = True
        try:
            await self._supervisor.run(task_status=task_status)
        finally:
            self.stopped.set()

    def start(self, name: str, ports: Sequence[Port]) -> None:
        """Serve `ports` for as long as the member runs; `name` is shown in the supervision tree."""
        group = PortGroup(ports)
        self._start(name, group, group.run)

    @asynccontextmanager
    async def serving(self, name: str, ports: Sequence[ServedPort]) -> AsyncIterator[None]:
        """Like `start`, but drain and close the ports at the end of the block at the latest."""
        group = PortGroup(ports)
        try:
            if not self._start(name, group, group.run):
                for port in ports:  # so that clients are refused
                    await port.close_listeners()
            yield
        finally:
            await group.stop()

    def adopt(self, name: str, group: PortGroup) -> None:
        """Like `start`, for ports that run already: they now stop with the member."""

        async def stop_at_the_end(*, task_status: trio.TaskStatus[None]) -> None:
            try:
                task_status.started()
                await trio.sleep_forever()
            finally:
                await group.stop()

        self._start(name, group, stop_at_the_end)

    def reload_failures(self) -> set[str]:
        """The TLS files that a restart would fail to load; a key pair is `CERTIFICATE,KEY`."""
        return {",".join(names) for tls in self._tls for names in tls.reload_failures()}

    def expiries(self) -> dict[str, tuple[float, float]]:
        """When each certificate file in use expires, in Unix seconds, and its lifetime."""
        found = [
            (name, (one.not_after.timestamp(), one.lifetime))
            for tls in self._tls
            for name, one in tls.expiries()
        ]
        return dict(sorted(found, reverse=True))  # of a shared file, the earliest time stays

    def accepts_clients_as_peers(self) -> bool:
        """Whether a certificate for the client port opens the peer port, too."""
        peers, clients = self._port_tls["peer-port"], self._port_tls["client-port"]
        return any(one.accepts_clients_of(other) for one in peers for other in clients)

    def _start(self, name: str, group: PortGroup, run: Callable[..., Awaitable[None]]) -> bool:
        """Add the group as a child; False if the member has stopped."""
        if self._has_started and self._node.state not in (ActorState.STARTING, ActorState.RUNNING):
            return False
        self._port_tls[name].update(port.tls for port in group.ports if port.tls is not None)
        self._tls |= self._port_tls[name]
        if group.ports:
            self._supervisor.start_child(Child(name, run, Restart.TRANSIENT))
        return True


class PortGroup:
    """Ports that start, drain and stop together: one child of `Transport`."""

    def __init__(self, ports: Sequence[ServedPort]) -> None:
        self.ports = ports
        self._scope = trio.CancelScope()
        self._stopped: trio.Event | None = None  # once `run` has begun

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None:
        if self._scope.cancel_called:  # the listeners may be closed already
            return
        self._stopped = trio.Event()
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    for port in self.ports:
                        await nursery.start(port.run)
                    task_status.started()
        finally:
            self._stopped.set()

    async def stop(self) -> None:
        self._scope.cancel()
        if self._stopped is not None:
            with trio.CancelScope(shield=True):  # the ports limit the time for draining
                await self._stopped.wait()
