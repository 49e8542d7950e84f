"""The link to one etcd member, in etcd's peer protocol (rafthttp).

The receiver of messages dials: this member opens two streams to receive, and the other member opens
two to this one (see `handlers.py`).  Until it has, messages go as `POST /raft`.  Snapshots and RPCs
have connections of their own.  The interface is that of `PeerLink`.
Source: etcd server/etcdserver/api/rafthttp/peer.go, stream.go, pipeline.go.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import replace

import trio

from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.raft.types import DeclineReason, Message, MessageType, NodeID
from trioetcd.server.peer.link import LinkSettings, MemberLink
from trioetcd.server.peer.rafthttp.client import BROKEN, Caller, Dialler
from trioetcd.server.peer.rafthttp.messages import (
    NotUnderstood,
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
from trioetcd.wire.http import BodySender
from trioetcd.wire.net.network import BadURL

SILENCE_SECONDS = 5.0  # after which a stream is given up; etcd's
RETRY_SECONDS = 0.1  # between tries to open a stream; etcd's
POST_SECONDS = 5.0
WAITING_POSTS = 64  # messages; etcd's
SNAPSHOT_PAUSE = 1.0  # seconds after a snapshot that did not arrive

FAILURES = (*BROKEN, BadURL, trio.TooSlowError, NotUnderstood)


class EtcdLink(MemberLink):
    """`run` must be running."""

    def __init__(
        self,
        peer: NodeID,
        urls: Sequence[str],
        etcd_release: str,
        around: LinkSettings,
        caller: Caller,
        dialler: Dialler,
        traffic: Traffic,
    ) -> None:
        super().__init__(peer, urls, around, traffic)
        self.etcd_release = etcd_release
        self._reads_v2 = is_below(etcd_release, "3.6.0")
        self._caller = caller
        self._dialler = dialler
        self._outlets: dict[str, Outlet] = {}
        self._commits = KnownCommits()
        self._proposals = ForeignProposals()
        self._posts_in, self._posts = trio.open_memory_channel[Message](WAITING_POSTS)
        self._snapshots_in, self._snapshots = trio.open_memory_channel[Message](1)
        self._is_sending_snapshot = False
        self._questions = EtcdRPCs(dialler, caller, lambda: self._url)

    # -- As `PeerLink`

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
        outlet = self._outlets.get(APPENDS) if is_append else None
        outlet = outlet or self._outlets.get(MESSAGE)
        if is_append:
            self._commits.sent(message)
            if not self._reads_v2:
                message = without_v2_requests(message)
        if not (self._post(message) if outlet is None else outlet.put(message)) and is_append:
            self._around.raft.unreachable(self.peer)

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
        return None if self.active_since is None else self._questions

    async def run(self) -> None:
        """Until `scope` is cancelled."""
        try:
            with self.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._listen, MESSAGE)
                    nursery.start_soon(self._listen, APPENDS)
                    nursery.start_soon(self._send_posts)
                    nursery.start_soon(self._send_snapshots)
                    nursery.start_soon(self._pass_on_proposals)
        finally:
            for outlet in self._outlets.values():
                outlet.scope.cancel()
            if self._is_sending_snapshot:  # raft waits for the outcome
                self._is_sending_snapshot = False
                self._around.raft.snapshot_sent(self.peer, arrived=False)

    # -- Sending

    async def attach(self, kind: str, sender: BodySender) -> None:
        """Send messages into a stream that the member has opened, until the stream ends."""
        writer = AppendWriter() if kind == APPENDS else MessageWriter()
        before = self._outlets.get(kind)
        outlet = self._outlets[kind] = Outlet(writer, self.traffic)
        if before is not None:
            before.scope.cancel()
        if self.active_since is None:
            self._became_active(protocol="rafthttp")
            self._wake_waiting()
        try:
            await outlet.play(sender)
        finally:
            if self._outlets.get(kind) is outlet:
                del self._outlets[kind]
                self._around.raft.unreachable(self.peer)
                if not self._outlets:
                    self._became_inactive()

    async def _pass_on_proposals(self) -> None:
        own, raft = self._around.own, self._around.raft
        while True:
            await self._proposals.are_declined.wait()
            await raft.wait_leader()
            # Raft appends them, or sends them on.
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
            made = to_etcd(message)
            if made is None:
                continue
            try:
                with trio.fail_after(POST_SECONDS):
                    data = made.SerializeToString()
                    answer = await self._dialler.ask(self._url, "POST", "/raft", data, headers)
            except FAILURES as error:
                self._failed("post", error)
                if message.type is MessageType.APPEND:
                    self._around.raft.unreachable(self.peer)
            else:
                if answer.status == 403 and b"removed member" in answer.body:  # or a wrong id
                    self._around.removed()

    # -- Receiving

    async def _listen(self, kind: str) -> None:
        while True:
            try:
                await self._hear(kind)
            except FAILURES as error:
                self._failed(kind, error)
            await trio.sleep(RETRY_SECONDS)

    def _failed(self, what: str, error: Exception) -> None:
        self._turn += 1
        self._log.debug("lost stream to peer", stream=what, error=repr(error))

    async def _hear(self, kind: str) -> None:
        """Open one stream and receive messages until it ends."""
        own = self._around.own
        reader = AppendReader(self.peer, own) if kind == APPENDS else MessageReader()
        with trio.fail_after(SILENCE_SECONDS) as scope:
            async with self._dialler.connection(self._url) as exchange:
                path = f"/raft/stream/{kind}/{own:x}"
                await exchange.begin("GET", path, self._caller.introduction(self.peer))
                await exchange.end()
                answer = await exchange.answer()
                if answer.status == 410:
                    self._around.removed()
                if answer.status != 200:
                    self._log.debug("the peer opens no stream", stream=kind, status=answer.status)
                    return
                async for data in exchange.body():
                    scope.deadline = trio.current_time() + SILENCE_SECONDS
                    self._take(reader, data)

    def _take(self, reader: AppendReader | MessageReader, data: bytes) -> None:
        self.traffic.received_bytes += len(data)
        messages = []
        for one in reader.feed(data):
            if one.to == self._around.own:
                message = from_etcd(one)
                self._commits.learn(message)
                self._proposals.name(message)
                messages.append(message)
        if messages:
            self._around.raft.step(messages)

    # -- Snapshots

    async def _send_snapshots(self) -> None:
        async for message in self._snapshots:
            arrived = await self._send_snapshot(message)
            if not arrived:  # raft would ask again at once
                await trio.sleep(SNAPSHOT_PAUSE)
            self._is_sending_snapshot = False
            self._around.raft.snapshot_sent(self.peer, arrived=arrived)

    async def _send_snapshot(self, message: Message) -> bool:
        introduction = self._caller.introduction(self.peer)
        sending = send_snapshot(
            self._dialler, self._url, introduction, message, self._around.snapshots
        )
        return await self._has_arrived(sending, (*FAILURES, ActorStopped))


# The queue of messages for one stream that an etcd member has opened.

MAX_MESSAGES = 4096  # that wait; etcd's
BATCH_BYTES = 1 << 20  # of messages joined into one piece
ALIVE_SECONDS = 5 / 3  # without a message, after which a link heartbeat is sent; etcd's value


class Outlet:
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

    async def play(self, sender: BodySender) -> None:
        """Send queued messages until the stream ends or `scope` is cancelled."""
        with self.scope:
            while True:
                with trio.move_on_after(ALIVE_SECONDS):
                    await self._arrived.wait()
                await sender.send(self._take())

    def _take(self) -> bytes:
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


KEPT_SECONDS = 5.0  # by then the client's request has nearly timed out
MAX_KEPT = 1024  # messages


class ForeignProposals:
    """Invariant: `_kept` is in the order of names, which is that of time."""

    def __init__(self) -> None:
        self._kept: dict[int, tuple[float, Message]] = {}
        self._declined: list[tuple[float, Message]] = []
        self._last_name = 0
        self.are_declined = trio.Event()

    def name(self, message: Message) -> None:
        """Number a proposal, so that raft reports it when it does not append it."""
        if message.type is not MessageType.PROPOSE:
            return
        now = trio.current_time()
        while self._kept:
            oldest, (since, _) = next(iter(self._kept.items()))
            if len(self._kept) < MAX_KEPT and now - since < KEPT_SECONDS:
                break
            del self._kept[oldest]
        self._last_name += 1
        message.context = self._last_name
        self._kept[self._last_name] = now, message

    def declined(self, reply: Message) -> None:
        kept = self._kept.pop(reply.context, None)
        if kept is not None and reply.hint == DeclineReason.NOT_LEADING:
            self._declined.append(kept)
            self.are_declined.set()

    def take(self) -> list[Message]:
        """Return the proposals that were declined since the last call, without old ones.

        Done after its client has given up, a write could replace a later one.
        """
        oldest = trio.current_time() - KEPT_SECONDS
        declined = [message for since, message in self._declined if since > oldest]
        self._declined = []
        self.are_declined = trio.Event()
        return declined
