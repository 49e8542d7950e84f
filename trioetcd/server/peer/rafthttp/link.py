"""The link to one etcd member, in etcd's peer protocol (rafthttp).

The receiver of messages dials: this member opens two streams to receive, and the other member opens
two to this one (see `handlers.py`).  Until it has, messages go as `POST /raft`.  Snapshots and RPCs
have connections of their own.  The interface is that of `PeerLink`.
Source: etcd server/etcdserver/api/rafthttp/peer.go, stream.go, pipeline.go.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace

import trio

from trioetcd.actors.apply.operation import are_beyond_etcd
from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.raft.types import DeclineReason, Message, MessageType, NodeID
from trioetcd.server.peer.dialing.link_settings import LinkSettings
from trioetcd.server.peer.dialing.reachability import DialFailure
from trioetcd.server.peer.link import MemberLink
from trioetcd.server.peer.protocol import Objection
from trioetcd.server.peer.rafthttp.client import BROKEN, Caller, Dialer
from trioetcd.server.peer.rafthttp.messages import (
    BadMessage,
    from_etcd,
    to_etcd,
    without_v2_requests,
)
from trioetcd.server.peer.rafthttp.rpcs import EtcdRPCs
from trioetcd.server.peer.rafthttp.snapshots import send_snapshot
from trioetcd.server.peer.rafthttp.streams import (
    APPENDS,
    MESSAGE,
    AppendReader,
    AppendWriter,
    MessageReader,
    MessageWriter,
)
from trioetcd.server.peer.traffic import Traffic
from trioetcd.wire.errors import BadURL, EtcdError
from trioetcd.wire.http import BodySender
from trioetcd.wire.net.network import DialStep
from trioetcd.wire.tls.errors import handshake_words

RETRY_SECONDS = 0.1  # between attempts to open a stream; etcd's value
SNAPSHOT_PAUSE = 1.0  # seconds after a failed snapshot
WAITING_POSTS = 64  # messages queued for `POST /raft`; etcd's value
MAX_MESSAGES = 4096  # queued for one stream; etcd's value
BATCH_BYTES = 1 << 20  # of messages joined into one write
ALIVE_SECONDS = 5 / 3  # without a message, after which a link heartbeat is sent; etcd's value
MAX_KEPT = 1024  # proposals of one etcd member, kept in case raft declines them

FAILURES = (*BROKEN, BadURL, trio.TooSlowError, BadMessage)


class EtcdLink(MemberLink):
    """The link to one etcd member.  Messages are sent and received while `run` is running."""

    def __init__(
        self,
        peer: NodeID,
        urls: Sequence[str],
        etcd_release: str,
        settings: LinkSettings,
        caller: Caller,
        dialer: Dialer,
        traffic: Traffic,
    ) -> None:
        super().__init__(peer, urls, settings, traffic)
        self.etcd_release = etcd_release
        self._reads_v2 = is_below(etcd_release, "3.6.0")
        self._caller = caller
        self._dialer = dialer
        self._streams: dict[str, OutgoingStream] = {}  # on which this member sends, by kind
        self._readers = 0  # the open streams on which this member receives
        self._commits = KnownCommits()
        self._proposals = ForeignProposals(settings.timeouts.proposal)
        self._posts_in, self._posts = trio.open_memory_channel[Message](WAITING_POSTS)
        self._snapshots_in, self._snapshots = trio.open_memory_channel[Message](1)
        self._is_sending_snapshot = False
        self._rpcs = EtcdRPCs(dialer, caller, lambda: self._url, settings.timeouts.request)

    def send(self, message: Message) -> None:
        """Queue a message.  Never waits; drops the message if the queue is full."""
        is_append = message.type is MessageType.APPEND
        if message.type is MessageType.PROPOSE_REPLY:
            self._proposals.declined(message)
            return
        if message.type is MessageType.SNAPSHOT:
            if not self._is_sending_snapshot:
                self._is_sending_snapshot = True
                self._snapshots_in.send_nowait(message)
            return
        if is_append and are_beyond_etcd(message.entries):
            self._settings.raft.unreachable(self.peer)
            return
        stream = self._streams.get(APPENDS) if is_append else None
        stream = stream or self._streams.get(MESSAGE)
        if is_append:
            self._commits.sent(message)
            if not self._reads_v2:
                message = without_v2_requests(message)
        is_queued = self._post(message) if stream is None else stream.put(message)
        if is_append and not is_queued:
            self._settings.raft.unreachable(self.peer)

    def _post(self, message: Message) -> bool:
        try:
            self._posts_in.send_nowait(message)
        except trio.WouldBlock:
            self.traffic.sent_failures += 1
            return False
        return True

    @property
    def channel(self) -> EtcdRPCs | None:
        """RPCs to the member; None while it is not connected."""
        return None if self.active_since is None else self._rpcs

    async def run(self) -> None:
        """Run until `scope` is cancelled.  After a failure, `run` may be called again."""
        try:
            with self._running():
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._keep_receiving, MESSAGE)
                    nursery.start_soon(self._keep_receiving, APPENDS)
                    nursery.start_soon(self._send_posts)
                    nursery.start_soon(self._send_snapshots)
                    nursery.start_soon(self._forward_proposals)
        finally:
            for stream in self._streams.values():
                stream.scope.cancel()
            if self._is_sending_snapshot:  # raft waits for the outcome
                self._is_sending_snapshot = False
                self._settings.raft.snapshot_sent(self.peer, arrived=False)

    # -- Sending

    async def attach(self, kind: str, sender: BodySender) -> None:
        """Send messages into a stream that the member has opened, until the stream closes."""
        writer = AppendWriter() if kind == APPENDS else MessageWriter()
        before = self._streams.get(kind)
        stream = self._streams[kind] = OutgoingStream(writer, self.traffic)
        if before is not None:
            before.scope.cancel()
        self._stream_opened("writer", for_entries=kind == APPENDS)
        self._update_activity()
        try:
            await stream.run(sender)
        finally:
            if self._streams.get(kind) is stream:
                del self._streams[kind]
                self._stream_lost("writer", "EOF", for_entries=kind == APPENDS)
                self._settings.raft.unreachable(self.peer)
                self._update_activity()

    def _update_activity(self) -> None:
        """A stream in either direction is enough, since the dialing side can also POST messages."""
        is_connected = bool(self._streams or self._readers)
        if is_connected and self.active_since is None:
            self._became_active(protocol="rafthttp")
            self._wake_waiting()
        elif not is_connected and self.active_since is not None:
            self._became_inactive()

    async def _forward_proposals(self) -> None:
        own, raft = self._settings.own, self._settings.raft
        while True:
            await self._proposals.are_declined.wait()
            await raft.wait_leader()
            # Raft appends them, or forwards them to the leader.
            raft.step(
                [
                    replace(message, to=own, sender=own, context=0)
                    for message in self._proposals.take()
                ]
            )

    async def _send_posts(self) -> None:
        introduction = self._caller.introduction(self.peer)
        headers = (*introduction, (b"content-type", b"application/protobuf"))
        async for message in self._posts:
            converted = to_etcd(message)
            if converted is None:
                continue
            try:
                with trio.fail_after(self._settings.timeouts.request):
                    data = converted.SerializeToString()
                    response = await self._dialer.request(self._url, "POST", "/raft", data, headers)
            except FAILURES as error:
                self._failed("post", error)
                if message.type is MessageType.APPEND:
                    self._settings.raft.unreachable(self.peer)
            else:
                if response.status == 403 and b"removed member" in response.body:  # or a wrong id
                    self._settings.objected(self.peer, self.urls, Objection.REMOVED)

    # -- Receiving

    async def _keep_receiving(self, kind: str) -> None:
        while True:
            steps = [DialStep.LOOKUP]  # that the dialer has begun; a failure belongs to the last
            try:
                await self._receive(kind, steps.append)
            except FAILURES as error:
                self._failed(kind, error)
                if kind == MESSAGE:
                    self._note_failure(DialFailure(steps[-1], _error_text(error)))
            await trio.sleep(RETRY_SECONDS)

    def _failed(self, what: str, error: Exception) -> None:
        self.addresses.note_failure(self._url)
        self._log.debug("lost stream to peer", stream=what, error=repr(error))

    async def _receive(self, kind: str, on_step: Callable[[DialStep], None]) -> None:
        """Open one stream and receive messages until it closes."""
        own, timeouts = self._settings.own, self._settings.timeouts
        reader = AppendReader(self.peer, own) if kind == APPENDS else MessageReader()
        with trio.fail_after(timeouts.request) as scope:
            async with self._dialer.connection(self._url, on_step) as exchange:
                path = f"/raft/stream/{kind}/{own:x}"
                await exchange.begin("GET", path, self._caller.introduction(self.peer))
                await exchange.end()
                response = await exchange.response()
                if response.status == 410:
                    self._settings.objected(self.peer, self.urls, Objection.REMOVED)
                if response.status != 200:
                    self._log.debug(
                        "the peer refused a stream", stream=kind, status=response.status
                    )
                    if kind == MESSAGE:
                        self._note_failure(
                            DialFailure(DialStep.ADMISSION, f"HTTP status {response.status}")
                        )
                    return
                self._stream_opened("reader", for_entries=kind == APPENDS)
                self.reachability.clear()
                self._readers += 1
                self._update_activity()
                try:
                    async for data in exchange.body():
                        scope.deadline = trio.current_time() + timeouts.etcd_stream
                        self._deliver(reader, data)
                finally:
                    reason = "i/o timeout" if scope.cancel_called else "EOF"
                    self._stream_lost("reader", reason, for_entries=kind == APPENDS)
                    self._readers -= 1
                    self._update_activity()

    def _deliver(self, reader: AppendReader | MessageReader, data: bytes) -> None:
        self.traffic.received_bytes += len(data)
        messages = []
        for one in reader.feed(data):
            if one.to == self._settings.own:
                message = from_etcd(one)
                self._commits.learn(message)
                self._proposals.number(message)
                messages.append(message)
        if messages:
            self._settings.raft.step(messages)

    # -- Snapshots

    async def _send_snapshots(self) -> None:
        async for message in self._snapshots:
            arrived = await self._send_snapshot(message)
            if not arrived:  # raft would retry at once
                await trio.sleep(SNAPSHOT_PAUSE)
            self._is_sending_snapshot = False
            self._settings.raft.snapshot_sent(self.peer, arrived=arrived)

    async def _send_snapshot(self, message: Message) -> bool:
        if self._settings.has_quotas():
            reason = "the cluster has quotas, which etcd cannot enforce: remove them or the member"
            self._log.warning("failed to send database snapshot", error=reason)
            return False
        introduction = self._caller.introduction(self.peer)
        sending = send_snapshot(
            self._dialer,
            self._url,
            introduction,
            message,
            self._settings.snapshots,
            self._settings.timeouts.stall,
        )
        return await self._deliver_snapshot(sending, (*FAILURES, ActorStopped, EtcdError))


def _error_text(error: Exception) -> str:
    if isinstance(error, trio.BrokenResourceError):
        return handshake_words(error)
    return "i/o timeout" if isinstance(error, trio.TooSlowError) else str(error)


class OutgoingStream:
    """The queue of messages for one stream that an etcd member has opened."""

    def __init__(self, writer: MessageWriter | AppendWriter, traffic: Traffic) -> None:
        self._writer = writer
        self._traffic = traffic
        self._messages: deque[Message] = deque()
        self._arrived = trio.Event()
        self.scope = trio.CancelScope()

    def put(self, message: Message) -> bool:
        """Queue a message.  Never waits; returns False if it was dropped."""
        if len(self._messages) >= MAX_MESSAGES:
            self._traffic.sent_failures += 1
            return False
        self._messages.append(message)
        self._arrived.set()
        return True

    async def run(self, sender: BodySender) -> None:
        """Send queued messages until the stream closes or `scope` is cancelled."""
        with self.scope:
            while True:
                with trio.move_on_after(ALIVE_SECONDS):
                    await self._arrived.wait()
                await sender.send(self._next_batch())

    def _next_batch(self) -> bytes:
        parts, size = [], 0
        while self._messages and size < BATCH_BYTES:
            message = to_etcd(self._messages.popleft())
            if message is not None:
                parts.append(self._writer.write(message))
                size += len(parts[-1])
        if not self._messages:
            self._arrived = trio.Event()
        self._traffic.sent_bytes += size
        return b"".join(parts) or self._writer.alive


class KnownCommits:
    """Tracks the commit index that an etcd follower knows.

    Its replies do not contain it.  A follower that acknowledges an APPEND has received the commit
    index in that message.
    """

    def __init__(self) -> None:
        self._sent: deque[tuple[int, int]] = deque(maxlen=MAX_MESSAGES)  # last index, commit

    def sent(self, message: Message) -> None:
        self._sent.append((message.index + len(message.entries), message.commit))

    def learn(self, reply: Message) -> None:
        """Set `reply.commit`.  Replies come in the order of the APPENDs."""
        if reply.type is not MessageType.APPEND_REPLY or reply.reject:
            return
        while self._sent:
            last, commit = self._sent.popleft()
            if last == reply.index:
                reply.commit = min(last, commit)
                return


class ForeignProposals:
    """Proposals of an etcd member that this member received but did not append.

    A trioetcd member is notified when its proposal is declined, and proposes it again.  etcd has no
    such message, so its client would wait for the request timeout.  This member therefore forwards
    such proposals as soon as it knows the next leader; later it may be removed and ignored.

    Invariant: `_kept` is ordered by number, and so by time of arrival.
    """

    def __init__(self, max_age: float) -> None:
        """Proposals are dropped after `max_age` seconds."""
        self._max_age = max_age
        self._kept: dict[int, tuple[float, Message]] = {}
        self._declined: list[tuple[float, Message]] = []
        self._last_number = 0
        self.are_declined = trio.Event()

    def number(self, message: Message) -> None:
        """Number a proposal, so that raft reports it when it does not append it."""
        if message.type is not MessageType.PROPOSE:
            return
        now = trio.current_time()
        while self._kept:
            oldest, (since, _) = next(iter(self._kept.items()))
            if len(self._kept) < MAX_KEPT and now - since < self._max_age:
                break
            del self._kept[oldest]
        self._last_number += 1
        message.context = self._last_number
        self._kept[self._last_number] = now, message

    def declined(self, reply: Message) -> None:
        """Take raft's PROPOSE_REPLY: its context is the number, and its hint the reason."""
        kept = self._kept.pop(reply.context, None)
        if kept is not None and reply.hint == DeclineReason.NOT_LEADING:
            self._declined.append(kept)
            self.are_declined.set()

    def take(self) -> list[Message]:
        """Return the proposals that were declined since the last call, without old ones.

        A write that is applied after its client has timed out could overwrite a later one.
        """
        oldest = trio.current_time() - self._max_age
        declined = [message for since, message in self._declined if since > oldest]
        self._declined = []
        self.are_declined = trio.Event()
        return declined
