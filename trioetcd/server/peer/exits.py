"""Notices that a peer's process has exited while its machine still runs, and reports it to raft.

The machine's kernel then closes the process's connections, and refuses new ones.  But a proxy that
restarts, or a firewall, looks much the same, and must not cost a living leader its office.  So an
exit is reported only if all of the following hold:

1. All streams from the peer have ended.
2. One of them has ended with a FIN.  Firewalls send resets.
3. That connection had the same source port at both ends, so no proxy has sent the FIN.
4. This member's control connection to the peer, which was not a tunnel, has ended.
5. The IP address and port of that connection refuse a new one.

etcd's members name no source port, and are never reported.  Without a report, raft waits for its
election timeout.  See `actors/raft/core/quick_election.py`.
"""

import errno
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import trio

from trioetcd.actors.raft.types import NodeID
from trioetcd.wire.errors import BadURL
from trioetcd.wire.net.network import Address, Network, Peer, parse_url
from trioetcd.wire.support.log import Log

# Seconds before each attempt to connect.  A kernel closes the sockets of a process one by one, so
# the listener may outlast the connections.
PAUSES = (0.0, 0.002, 0.004, 0.008, 0.016)
EXITED = "peer has exited: it has closed its connections, and refuses new ones"


@dataclass
class _Signs:
    """What the connections of one peer show."""

    streams: int = 0  # that are open, from the peer
    has_fin: bool = False  # conditions 2 and 3, since the peer has last opened a stream
    lost_address: str = ""  # of the control connection, if it has ended
    is_logged: bool = False  # the exit, since the peer has last opened a stream

    @property
    def is_suspect(self) -> bool:
        """Whether the first four conditions hold."""
        return not self.streams and self.has_fin and bool(self.lost_address)


class ExitDetector:
    """Collects the evidence about all peers.  It reports exits while `run` is running."""

    def __init__(
        self, network: Network, report: Callable[[NodeID], None], seconds: float, log: Log
    ) -> None:
        """`seconds` limits the attempts to connect to one suspect."""
        self._network = network
        self._report = report
        self._seconds = seconds
        self._log = log
        self._signs: defaultdict[NodeID, _Signs] = defaultdict(_Signs)
        self._nursery: trio.Nursery | None = None  # while it runs

    async def run(self) -> None:
        """Hold the tasks that connect to suspects, until cancelled."""
        async with trio.open_nursery() as self._nursery:
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    @contextmanager
    def incoming_stream(self, peer: NodeID, connection: Peer, source_port: int) -> Iterator[None]:
        """Enclose a stream from a peer.  `source_port` is the one that the peer names, or 0."""
        signs = self._signs[peer]
        signs.streams += 1
        signs.has_fin = signs.is_logged = False
        try:
            yield
        finally:
            signs.streams -= 1
            is_direct = connection.address.endswith(f":{source_port}")
            signs.has_fin |= is_direct and connection.ending.has_fin
            self._examine(peer, signs)

    def control_opened(self, peer: NodeID) -> None:
        self._signs[peer].lost_address = ""

    def control_closed(self, peer: NodeID, address: str) -> None:
        """`address` is the connection's IP address and port; empty for a tunnel."""
        signs = self._signs[peer]
        signs.lost_address = address
        self._examine(peer, signs)

    def forget(self, peer: NodeID) -> None:
        self._signs.pop(peer, None)

    def _examine(self, peer: NodeID, signs: _Signs) -> None:
        if signs.is_suspect and self._nursery is not None:
            self._nursery.start_soon(self._confirm, peer, signs, signs.lost_address)

    async def _confirm(self, peer: NodeID, signs: _Signs, lost_address: str) -> None:
        with trio.move_on_after(self._seconds), suppress(BadURL):
            address = parse_url(f"http://{lost_address}")
            for pause in PAUSES:
                await trio.sleep(pause)
                if await self._is_refused(address) and signs.is_suspect:
                    if not signs.is_logged:
                        signs.is_logged = True
                        self._log.info(EXITED, peer_id=f"{peer:x}", address=lost_address)
                    self._report(peer)
                    return

    async def _is_refused(self, address: Address) -> bool:
        try:
            await trio.aclose_forcefully(await self._network.connect(address))
        except OSError as error:
            return error.errno == errno.ECONNREFUSED
        return False
