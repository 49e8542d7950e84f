"""TCP proxy: forwards each connection to one member, without reading its contents.

Source: etcd server/proxy/tcpproxy/userspace.go; RFC 2782 (priorities and weights).
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf

import trio

from trioetcd.wire.go import show_duration
from trioetcd.wire.net.network import Address, Network, NetworkError, keep_alive, look_up
from trioetcd.wire.support.log import Log

CONNECT_SECONDS = 5.0  # before the next member is tried
_DISCONNECTED = (trio.BrokenResourceError, trio.ClosedResourceError)


@dataclass
class Remote:
    """A member's client port."""

    address: Address
    priority: int = 0  # only the lowest priority that has an active member gets connections
    weight: int = 0  # its share of the connections of its priority
    connections: int = 0  # made so far; the member with the fewest for its weight is next
    inactive_until: float = -inf  # after a failure, other members are preferred until then


class Proxy:
    """Spreads connections over members, and avoids a member that failed for `retry_delay`."""

    def __init__(
        self, remotes: Sequence[Remote], retry_delay: float, network: Network, log: Log
    ) -> None:
        self._remotes = remotes
        self._retry_delay = retry_delay
        self._network = network
        self._log = log

    async def serve(self, client: trio.abc.Stream) -> None:
        """Forward one connection until it closes; close it at once if no member accepts it."""
        keep_alive(client)
        async with client:
            for remote in self._candidates():
                if (member := await self._connect(remote)) is not None:
                    async with member, trio.open_nursery() as nursery:
                        nursery.start_soon(_forward, client, member)
                        await _forward(member, client)
                        nursery.cancel_scope.cancel()
                    return

    def _candidates(self) -> Iterator[Remote]:
        """All members, in the order in which to try them.

        Inactive ones come last.  etcd omits them, and so refuses clients for up to `retry_delay`
        after a whole cluster has restarted.
        """
        now = trio.current_time()
        ordered = sorted(
            self._remotes,
            key=lambda one: (one.inactive_until > now, one.priority, _load(one)),
        )
        load = _load(ordered[0])
        for remote in self._remotes:
            # An inactive member is credited with the others' load.  Otherwise it would get all
            # connections when it returns.
            if remote.inactive_until > now:
                remote.connections = round(load * max(remote.weight, 1))
        for remote in ordered:
            remote.connections += 1
            yield remote

    async def _connect(self, remote: Remote) -> trio.abc.Stream | None:
        address = str(remote.address)
        try:
            await look_up(self._network, remote.address)
            with trio.fail_after(CONNECT_SECONDS):
                stream = await self._network.connect(remote.address)
        except (NetworkError, trio.TooSlowError) as error:
            remote.inactive_until = trio.current_time() + self._retry_delay
            self._log.warning(
                "deactivated endpoint",
                address=address,
                interval=show_duration(self._retry_delay),
                error=str(error) or f"dial tcp {address}: i/o timeout",
            )
            return None
        if remote.inactive_until > -inf:
            remote.inactive_until = -inf
            self._log.info("activated", address=address)
        return stream


def _load(remote: Remote) -> float:
    return remote.connections / max(remote.weight, 1)


async def _forward(source: trio.abc.Stream, sink: trio.abc.Stream) -> None:
    """Copy one direction, then pass on its end: a client that has half closed gets its response."""
    with suppress(*_DISCONNECTED):
        async for data in source:
            await sink.send_all(data)
    with suppress(*_DISCONNECTED):
        if isinstance(sink, trio.abc.HalfCloseableStream):
            await sink.send_eof()
        else:
            await sink.aclose()
