"""The queue of raft messages for one stream to one member."""

from collections import deque
from collections.abc import Callable
from typing import Protocol

import trio

from trioetcd.actors.raft.types import Message, MessageType, data_bytes
from trioetcd.server.peer.protocol import BATCH_BYTES, join_messages
from trioetcd.server.peer.traffic import Traffic
from trioetcd.wire.errors import EtcdError

MAX_MESSAGES = 4096  # in the queue; raft limits unacknowledged ones itself
MAX_BYTES = 64 << 20  # of entries in the queue; raft's own limit for one member
DIRECT_BYTES = 256 << 10  # unsent on the stream, above which messages are queued here


class OutgoingStream(Protocol):
    """The open stream: a `ClientStreamingCall`."""

    @property
    def unsent(self) -> int: ...

    def send_nowait(self, message: bytes) -> None:
        """Raises EtcdError or trio.BrokenResourceError if the stream is closed."""
        ...


class PeerSendQueue:
    """Accepts messages while its stream is open, and drops them otherwise: raft resends.

    Only the newest heartbeat is kept, since it replaces the earlier ones.  While the queue is
    empty, messages are sent at once, without a task switch.
    """

    def __init__(
        self, name: str, traffic: Traffic, on_overflow: Callable[[PeerSendQueue, Message], None]
    ) -> None:
        """`on_overflow` is called with each message that is dropped because the queue is full."""
        self.name = name
        self._traffic = traffic
        self.is_open = False
        self.dropped = 0
        self._on_overflow = on_overflow
        self._stream: OutgoingStream | None = None
        self._previous: Message | None = None  # the last message that was sent or queued
        self._heartbeat: Message | None = None
        self._messages: deque[tuple[Message, int]] = deque()  # with the bytes of its entries
        self._bytes = 0
        self._arrived = trio.lowlevel.ParkingLot()

    def __len__(self) -> int:
        return len(self._messages) + (self._heartbeat is not None)

    @property
    def is_flushed(self) -> bool:
        """Whether all messages have been passed to the connection."""
        return not len(self) and (self._stream is None or not self._stream.unsent)

    def put(self, message: Message) -> bool:
        """Never waits; False if the message was dropped."""
        stream, previous, self._previous = self._stream, self._previous, message
        is_empty = not self._messages and self._heartbeat is None
        if stream is not None and is_empty and stream.unsent < DIRECT_BYTES:
            data = join_messages((message,))
            try:
                stream.send_nowait(data)
            except EtcdError, trio.BrokenResourceError:
                return self._drop()
            self._traffic.sent_bytes += len(data)
            return True
        size = data_bytes(message.entries)
        if not self.is_open:
            return self._drop()
        if previous is not None and _is_resent(message, previous):
            return True
        if message.type is MessageType.HEARTBEAT:  # it has a slot of its own
            self._heartbeat = message
        elif self._is_full(size):
            self._previous = previous
            self._on_overflow(self, message)
            return self._drop()
        else:
            self._messages.append((message, size))
            self._bytes += size
        if self._arrived:
            self._arrived.unpark()
        return True

    def _drop(self) -> bool:
        self.dropped += 1
        self._traffic.sent_failures += 1
        return False

    def _is_full(self, size: int) -> bool:
        """Whether a message does not fit.  An empty queue accepts one of any size."""
        waiting = self._messages
        return len(waiting) >= MAX_MESSAGES or (bool(waiting) and self._bytes + size > MAX_BYTES)

    def open(self, stream: OutgoingStream | None = None) -> None:
        """Accept messages.  Without a stream, which only tests omit, all of them are queued."""
        self._clear()
        self.is_open = True
        self._stream = stream

    def close(self) -> None:
        self.is_open = False
        self._stream = None
        self._clear()

    def _clear(self) -> None:
        self._previous = self._heartbeat = None
        self._messages.clear()
        self._bytes = 0

    async def wait(self) -> None:
        """Wait for a message.  Later ones are queued behind it until it is taken and sent."""
        while not len(self):
            await self._arrived.park()

    async def take(self) -> bytes:
        """Remove and return the next batch, of up to about BATCH_BYTES."""
        await self.wait()
        batch, taken = [], 0
        if self._heartbeat is not None:
            batch.append(self._heartbeat)
            self._heartbeat = None
        while self._messages and taken < BATCH_BYTES:
            message, size = self._messages.popleft()
            self._bytes -= size
            taken += size
            batch.append(message)
        data = join_messages(batch)
        self._traffic.sent_bytes += len(data)
        return data


def _is_resent(message: Message, previous: Message) -> bool:
    """Whether an APPEND has the same entries as the message before it.

    Raft resends a probe after every heartbeat.  On a slow network the copies would be queued faster
    than they are sent, and delay all later entries.
    """
    return (
        message.type is previous.type is MessageType.APPEND
        and (message.term, message.index) == (previous.term, previous.index)
        and len(message.entries) == len(previous.entries) > 0
    )
