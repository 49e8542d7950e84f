"""What all links of a member share: its identity, its seams, and callbacks to other parts."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Protocol

from trioetcd.actors.cluster.versions import Formats
from trioetcd.actors.raft.types import Message, NodeID
from trioetcd.actors.snapshot.transfer import SnapshotSource
from trioetcd.server.peer.dialing.tunnels import TunnelListeners
from trioetcd.server.peer.exits import ExitDetector
from trioetcd.server.peer.protocol import Introduction, Objection
from trioetcd.server.peer.snapshot_turns import SnapshotTurns
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Network
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.factory import ClientTLS

MAX_PAUSE = 0.5  # seconds between attempts to reach a member
LISTEN_SECONDS = 2 * MAX_PAUSE  # within which a running member connects to one that it misses


class Raft(Protocol):
    """The part of raft's handle that links use."""

    async def wait_leader(self) -> None: ...

    def step(self, messages: Sequence[Message]) -> bool: ...

    def unreachable(self, peer: NodeID) -> None: ...

    def exited(self, peer: NodeID) -> None: ...

    def snapshot_sent(self, peer: NodeID, *, arrived: bool) -> None: ...


@dataclass(frozen=True)
class LinkSettings:
    """Settings and callbacks that all links of a member share.  Times in seconds."""

    own: NodeID
    own_urls: tuple[str, ...]  # that it advertises
    listed_urls: Callable[[], tuple[str, ...]]  # see `OwnAddress.listed`
    cluster_id: int
    network: Network
    rng: random.Random
    tls: ClientTLS | None
    raft: Raft
    snapshots: SnapshotSource
    log: Log
    election_timeout: float
    # Gets a member that has refused a stream, its URLs, and its reason.
    objected: Callable[[NodeID, tuple[str, ...], Objection], None]
    formats: Formats  # format versions of the other members
    has_quotas: Callable[[], bool]  # then etcd's members get no snapshot
    release: str  # reported to etcd members
    standing: Callable[[], bytes]  # what streams tell about this member's log
    initial_urls: tuple[
        str, ...
    ] = ()  # of the other members, as the flags of a new member list them
    is_replica: Callable[[NodeID], bool] = lambda _: False
    name_of: Callable[[NodeID], str] = lambda _: ""  # for the log
    on_etcd_members: Callable[[bool], None] = lambda _: None  # gets whether there are any
    fast_path: bool = True  # see `NodeSettings`
    turns: SnapshotTurns = field(default_factory=SnapshotTurns)

    @cached_property
    def timeouts(self) -> PeerTimeouts:
        return PeerTimeouts(self.election_timeout)

    @cached_property
    def tunnel_listeners(self) -> TunnelListeners:
        return TunnelListeners(self.listed_urls)

    @cached_property
    def exits(self) -> ExitDetector:
        return ExitDetector(self.network, self.raft.exited, self.election_timeout, self.log)

    def introduction(self, peer: NodeID) -> Headers:
        """The metadata of every call to a member."""
        return self._introduce(peer).headers()

    def stream_introduction(self, peer: NodeID) -> Headers:
        """The metadata of a stream that is opened now."""
        return self._introduce(peer)._replace(standing=self.standing()).headers()

    def _introduce(self, peer: NodeID) -> Introduction:
        ids = self.cluster_id, self.own, peer
        return Introduction(*ids, self.own_urls, listed_urls=self.listed_urls())

    def pause(self, failures: int) -> float:
        """Seconds to wait before the next attempt, after so many consecutive failures."""
        from trioetcd.wire.grpc.client.channel import Backoff

        return Backoff(first=0.1, factor=1.5, most=MAX_PAUSE).pause(failures, self.rng)
