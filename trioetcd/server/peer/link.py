"""The link to one trioetcd member: two streams of raft messages, snapshots, and RPCs.

All APPENDs go through one connection; heartbeats, votes and replies through another, so that they
never wait behind bulk data.  APPENDs stay in order, because one that overtakes another looks like a
gap in the log.  A stream that is refused, breaks, or stalls for too long is opened again after a
growing pause, at the member's next URL.  Snapshots have a connection of their own and a limited
rate.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

import trio

from trioetcd.actors.apply.long_names import make_long_names
from trioetcd.actors.cluster.versions import FIRST_FORMAT, LONG_NAMES, Formats
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.raft.types import Message, MessageType, NodeID, SnapshotMetadata
from trioetcd.actors.snapshot.transfer import SnapshotSource
from trioetcd.server.peer.protocol import (
    MAX_MESSAGE_BYTES,
    MESSAGES,
    VERSION,
    Introduction,
    TooOld,
    etcd_name,
    is_removal,
)
from trioetcd.server.peer.send_queue import PeerSendQueue
from trioetcd.server.peer.snapshots import moves, send_snapshot
from trioetcd.server.peer.traffic import Traffic
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address, BadURL, Network, parse_url
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.factory import ClientTLS
from trioetcd.wire.version import ETCD_VERSION

if TYPE_CHECKING:  # a member without others needs no client: imported where it is used
    from trioetcd.wire.grpc.client.calls import ClientStreamingCall
    from trioetcd.wire.grpc.client.channel import Channel, ChannelOptions

BULK = frozenset({MessageType.APPEND, MessageType.PROPOSE})
WAITING_PROPOSALS = 1024
PROPOSAL_SECONDS = 5.0  # by then the client's request has nearly timed out
MAX_PAUSE = 1.0  # seconds between attempts to reach a member
PROBE_SECONDS = 30.0  # between measurements of the round trip; etcd's value
FAILURES_TO_TELL = 5  # consecutive failures to reach a member, before a warning is logged


class Raft(Protocol):
    """The part of raft's handle that links use."""

    async def wait_leader(self) -> None: ...

    def step(self, messages: Sequence[Message]) -> bool: ...

    def unreachable(self, peer: NodeID) -> None: ...

    def snapshot_sent(self, peer: NodeID, *, arrived: bool) -> None: ...


@dataclass(frozen=True)
class LinkSettings:
    """Settings and callbacks that all links of a member share.  Times in seconds."""

    own: NodeID
    own_urls: tuple[str, ...]
    cluster_id: int
    network: Network
    rng: random.Random
    tls: ClientTLS | None
    raft: Raft
    snapshots: SnapshotSource
    log: Log
    election_timeout: float
    removed: Callable[[], None]  # called when another member reports that this one was removed
    formats: Formats = field(default_factory=Formats)  # format versions of the other members
    # That a member needs to receive a snapshot of this one.
    needed_format: Callable[[], int] = lambda: FIRST_FORMAT
    release: str = ETCD_VERSION  # reported to etcd members

    def introduction(self, peer: NodeID) -> Headers:
        """The metadata of every call to a member."""
        return Introduction(self.cluster_id, self.own, peer, self.own_urls).headers()

    def channel(self, address: Address) -> AbstractAsyncContextManager[Channel]:
        from trioetcd.wire.grpc.client.channel import open_channel

        tls = self.tls if address.secure else None
        return open_channel(self.network, address, self.rng, tls=tls, options=self.options())

    def options(self) -> ChannelOptions:
        """Options of channels: a silent connection is closed after about two election timeouts."""
        from trioetcd.wire.grpc.client.channel import ChannelOptions
        from trioetcd.wire.grpc.client.keepalive import ClientKeepAlive

        silence = max(self.election_timeout, 0.5)
        return ChannelOptions(
            connect_seconds=1.0 + self.election_timeout,
            receive_bytes=MAX_MESSAGE_BYTES,
            keep_alive=ClientKeepAlive(interval=silence, timeout=silence, without_calls=True),
        )

    def pause(self, failures: int) -> float:  # seconds before the next attempt
        from trioetcd.wire.grpc.client.channel import Backoff

        return Backoff(first=0.1, factor=1.5, most=MAX_PAUSE).pause(failures, self.rng)


class MemberLink:
    """Base class of links: the member's URLs, whether it is connected, and when the link ends."""

    etcd_release = ""  # empty for a trioetcd member

    def __init__(
        self, peer: NodeID, urls: Sequence[str], around: LinkSettings, traffic: Traffic
    ) -> None:
        self.peer = peer
        self.urls = tuple(urls)
        self.scope = trio.CancelScope()
        self.is_retiring = False
        self.active_since: float | None = None  # Trio's time; None: not connected
        self.traffic = traffic
        self._around = around
        self._log = around.log.bind(peer_id=f"{peer:x}")
        self._reached = trio.Event()
        self._turn = 0  # index of the URL to use

    @property
    def _url(self) -> str:
        return self.urls[self._turn % len(self.urls)]

    async def until_active(self) -> None:
        while self.active_since is None:
            await self._reached.wait()

    def retire(self, seconds: float) -> None:
        """End after `seconds`: a removed member should still learn of its removal."""
        if not self.is_retiring:
            self.is_retiring = True
            self.scope.deadline = trio.current_time() + seconds

    def _became_active(self, **fields: object) -> None:
        self.active_since = trio.current_time()
        self._log.info("peer became active", **fields)

    def _became_inactive(self, **fields: object) -> None:
        self.active_since = None
        self.traffic.disconnections += 1
        self._log.warning("peer became inactive (message send to peer failed)", **fields)

    def _wake_waiting(self) -> None:
        """Wake the tasks that wait for a connection."""
        self._reached.set()
        self._reached = trio.Event()

    async def _has_arrived(
        self,
        sending: Awaitable[tuple[SnapshotMetadata, int]],
        failures: tuple[type[Exception], ...],
    ) -> bool:
        """Send a snapshot, count it, and log how it went; False if it ended with a failure."""
        began, counts = trio.current_time(), self.traffic.snapshots_sent
        counts.under_way += 1
        try:
            metadata, size = await sending
        except failures as error:
            counts.failed += 1
            self._log.warning("failed to send database snapshot", error=str(error) or repr(error))
            return False
        finally:
            counts.under_way -= 1
        took = trio.current_time() - began
        counts.succeeded += 1
        counts.durations.note(took)
        self._log.info(
            "sent database snapshot",
            snapshot_index=metadata.index,
            size_bytes=size,
            took=f"{took:.3f}s",
        )
        return True


class PeerLink(MemberLink):
    """The link to one member.  Messages are sent while `run` is running."""

    def __init__(
        self,
        peer: NodeID,
        urls: Sequence[str],
        around: LinkSettings,
        traffic: Traffic | None = None,
    ) -> None:
        super().__init__(peer, urls, around, traffic or Traffic())
        self.control = PeerSendQueue("control", self.traffic)
        self.bulk = PeerSendQueue("entries", self.traffic)
        self.control.overflowed = self.bulk.overflowed = self._tell_dropped
        self._headers = around.introduction(peer)
        self._proposals: list[tuple[float, Message]] = []  # with the time since which each waits
        self._requests: Channel | None = None
        self._snapshot_asked = trio.Event()
        self._snapshot: Message | None = None  # to be sent, or being sent

    def send(self, message: Message) -> None:
        """Never waits; may drop the message."""
        if not self.bulk.is_open and message.type is MessageType.PROPOSE:
            # Raft does not repeat proposals: it takes the other stream, or waits a while for one.
            if not self.control.put(message) and len(self._proposals) < WAITING_PROPOSALS:
                self._proposals.append((trio.current_time(), message))
        elif message.type in BULK:
            if (message.entries and not self._is_understood(message)) or not self.bulk.put(message):
                self._around.raft.unreachable(self.peer)
        elif message.type is MessageType.SNAPSHOT:
            if self._snapshot is None:
                self._snapshot = message
                self._snapshot_asked.set()
        else:
            self.control.put(message)

    def _tell_dropped(self, lane: PeerSendQueue, message: Message) -> None:
        self._log.warning(
            "dropped internal Raft message since sending buffer is full",
            message_type=etcd_name(message.type),
            **{"from": f"{self._around.own:x}"},
            remote_peer_id=f"{self.peer:x}",
            remote_peer_name=lane.name,
            remote_peer_active=self.active_since is not None,
        )

    def _is_understood(self, message: Message) -> bool:
        """Whether the member understands all entries; some would stop an older release."""
        if self._around.formats.of(self.peer) >= LONG_NAMES or not make_long_names(message.entries):
            return True
        self._log.debug("an entry waits until the member runs a later release")
        return False

    @property
    def channel(self) -> Channel | None:
        """The channel for RPCs; None while the member is not connected."""
        return self._requests if self.active_since is not None else None

    async def run(self) -> None:
        """Run until `scope` is cancelled.  After a failure, `run` may be called again."""
        try:
            with self.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._carry, self.control)
                    nursery.start_soon(self._carry, self.bulk)
                    nursery.start_soon(self._send_snapshots)
                    nursery.start_soon(self._probe)
        except BaseException:
            ended, self.scope = self.scope, trio.CancelScope(deadline=self.scope.deadline)
            if ended.cancel_called:
                self.scope.cancel()
            raise
        finally:
            # Raft sends this member nothing before it knows the outcome.
            if self._snapshot is not None:
                self._snapshot = None
                self._around.raft.snapshot_sent(self.peer, arrived=False)

    @property
    def _address(self) -> Address:
        """The address of the present URL.  Raises BadURL, as members may have odd ones."""
        return parse_url(self._url)

    # -- Streams

    async def _carry(self, lane: PeerSendQueue) -> None:
        """Keep a stream open and send queued messages, until cancelled."""
        failures = 0
        while True:
            began, turn = trio.current_time(), self._turn
            try:
                address = self._address
            except BadURL as error:
                why = str(error)
            else:
                async with self._around.channel(address) as channel:
                    why = await self._converse(channel, lane)
            lasted = trio.current_time() - began > 2 * MAX_PAUSE
            failures = 1 if lasted else failures + 1
            if self._turn == turn:  # unless the other stream has moved on to the next URL
                self._turn += 1
            self._log.debug("lost stream to peer", stream=lane.name, error=why)
            if lane is self.control and failures == FAILURES_TO_TELL:
                self._log.warning("prober detected unhealthy status", error=why)
            with trio.move_on_after(self._around.pause(failures)):
                # The other stream has a connection, so try again at once.
                await self._reached.wait()

    async def _converse(self, channel: Channel, lane: PeerSendQueue) -> str:
        """Run one stream to its end, and return the reason."""
        why = "the link was stopped"
        try:
            async with channel.stream(MESSAGES, metadata=self._headers) as stream:
                with trio.move_on_after(self._around.options().connect_seconds):
                    if await stream.receive() is not None:  # the other side has accepted the stream
                        self._opened(lane, channel, stream)
                if not lane.is_open:
                    return "not taken on in time"
                why = await self._feed(stream, lane)
        except EtcdError as error:
            if is_removal(error):
                self._around.removed()
            why = str(error)
        finally:
            self._closed(lane, why)
        return why

    async def _feed(self, stream: ClientStreamingCall, lane: PeerSendQueue) -> str:
        """Send batches until the stream ends, or stalls for too long."""
        ended = "the peer closed the stream"

        async def watch(scope: trio.CancelScope) -> None:
            nonlocal ended
            try:
                await stream.receive()
            except EtcdError as error:
                if is_removal(error):
                    self._around.removed()
                ended = str(error)
            scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch, nursery.cancel_scope)
            while True:
                await lane.wait()
                if not await moves(stream, 2 * self._around.election_timeout):
                    ended = "the peer takes nothing: i/o timeout"
                    nursery.cancel_scope.cancel()
                try:
                    await stream.send(await lane.take())
                except (EtcdError, trio.BrokenResourceError):
                    await trio.sleep_forever()  # `watch` ends this task, and knows the reason
        return ended

    def _opened(self, lane: PeerSendQueue, channel: Channel, stream: ClientStreamingCall) -> None:
        lane.open(stream)
        if lane is self.control:
            self._requests = channel
            self._became_active()
        self._wake_waiting()
        proposals, self._proposals = self._proposals, []
        for since, message in proposals:
            if trio.current_time() - since < PROPOSAL_SECONDS:
                self.send(message)

    def _closed(self, lane: PeerSendQueue, why: str) -> None:
        if not lane.is_open:
            return
        lane.close()
        self._around.raft.unreachable(self.peer)
        if lane is self.control:
            self._requests = None
            self._became_inactive(error=why)

    async def _probe(self) -> None:
        """Measure the round trip at intervals."""
        while True:
            await self.until_active()
            if self._requests is not None:
                began = trio.current_time()
                with suppress(EtcdError), trio.move_on_after(PROBE_SECONDS):
                    await self._requests.unary(VERSION, b"", metadata=self._headers)
                    self.traffic.round_trips.note(trio.current_time() - began)
            await trio.sleep(PROBE_SECONDS)

    # -- Snapshots

    async def _send_snapshots(self) -> None:
        failures = 0
        while True:
            while self._snapshot is None:
                self._snapshot_asked = trio.Event()
                await self._snapshot_asked.wait()
            arrived = False
            with suppress(BadURL):
                async with self._around.channel(self._address) as channel:
                    arrived = await self._send_snapshot(channel, self._snapshot)
            failures = 0 if arrived else failures + 1
            if failures:  # raft would try again at once
                await trio.sleep(self._around.pause(failures))
            self._snapshot = None
            self._around.raft.snapshot_sent(self.peer, arrived=arrived)

    async def _send_snapshot(self, channel: Channel, message: Message) -> bool:
        if self._around.formats.of(self.peer) < self._around.needed_format():
            self._log.warning("failed to send database snapshot", error=str(TooOld()))
            return False
        sending = send_snapshot(channel, message, self._around.snapshots, self._headers)
        failures = (EtcdError, OSError, ActorStopped, trio.BrokenResourceError)
        return await self._has_arrived(sending, failures)
