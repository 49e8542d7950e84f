"""Sends and receives snapshots between trioetcd members, with a rate limit and a checksum.

The receiver first reports that it is ready.  The sender then sends raft's message, with the
database's size as its `hint`, the chunks, each after the byte CHUNK, and END with the SHA-256 and
the size of all chunks.  The receiver confirms when the database is durable.

Only a transfer that makes no progress times out.  Opening and syncing a large database may take any
time; keepalive pings show meanwhile that the other member is alive.
"""

import math
from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.kernel import Executor
from trioetcd.actors.raft.codec import MalformedMessage, decode, encode
from trioetcd.actors.raft.types import Message, MessageType, SnapshotMetadata
from trioetcd.actors.raft.types import Snapshot as RaftSnapshot
from trioetcd.actors.snapshot.files import SnapshotBroken
from trioetcd.actors.snapshot.transfer import (
    IncomingSnapshot,
    OutgoingSnapshot,
    SnapshotSource,
    SnapshotTarget,
)
from trioetcd.server.peer.protocol import CHUNK, END, SNAPSHOT
from trioetcd.server.peer.snapshot_turns import Pause
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.grpc.client.errors import Unavailable
from trioetcd.wire.grpc.server.service import ServerStream
from trioetcd.wire.http2.headers import Headers

if TYPE_CHECKING:
    from trioetcd.wire.grpc.client.calls import ClientStreamingCall
    from trioetcd.wire.grpc.client.channel import Channel


BYTES_PER_SECOND = 48 << 20
PAUSE_FACTOR = 3.0  # pause after each chunk, as a multiple of the time it took to read
# Seconds of delay that are made up for, since a busy event loop delays each chunk.
MAX_CATCH_UP = 0.1


async def send_snapshot(
    channel: Channel,
    message: Message,
    source: SnapshotSource,
    headers: Headers,
    stall: float,
    pause: Pause | None = None,
) -> tuple[SnapshotMetadata, int]:
    """Send the current state, which is at the index of `message.snapshot` or later.

    Returns the snapshot that was sent, and its size, once the receiver has stored it.  `stall`
    is the number of seconds in which the receiver must accept some data.

    Raises:
        EtcdError: the receiver refused it, or the connection broke.
    """
    async with channel.stream(SNAPSHOT, metadata=headers) as stream:
        await _wait_for_receiver(stream)
        outgoing = await source.open()
        try:
            snapshot = RaftSnapshot(outgoing.metadata)
            await stream.send(encode(replace(message, snapshot=snapshot, hint=outgoing.size)))
            size = await _send_chunks(stream, outgoing, stall, pause)
        finally:
            outgoing.close()
        await _wait_for_receiver(stream)
    return outgoing.metadata, size


async def _wait_for_receiver(stream: ClientStreamingCall) -> None:
    """Wait until the receiver reports that it is ready, or has stored all.  Raises EtcdError."""
    if await stream.receive() is None:
        raise Unavailable("the receiver closed the stream", maybe_sent=True)


async def _send_chunks(
    stream: ClientStreamingCall, outgoing: OutgoingSnapshot, stall: float, pause: Pause | None
) -> int:
    chunks = outgoing.chunks()
    digest, size = sha256(), 0
    due = trio.current_time()  # when BYTES_PER_SECOND allows the next chunk
    while True:
        if pause is not None:
            await pause()
        began = trio.current_time()
        chunk = next(chunks, None)
        if chunk is None:
            break
        digest.update(chunk)
        size += len(chunk)
        cpu_time = trio.current_time() - began
        if not await makes_progress(stream, stall):
            raise Unavailable("the receiver has stopped reading: i/o timeout", maybe_sent=True)
        await stream.send(CHUNK + chunk)
        due = max(due, began - MAX_CATCH_UP) + len(chunk) / BYTES_PER_SECOND
        next_at = max(due, began + (1 + PAUSE_FACTOR) * cpu_time)
        if trio.current_time() < next_at:
            await trio.sleep_until(next_at)
    await stream.send(END + digest.digest() + size.to_bytes(8, "big"))
    stream.done_sending()
    return size


async def makes_progress(stream: ClientStreamingCall, seconds: float) -> bool:
    """Wait until more may be sent; False if the receiver accepts nothing for `seconds`."""
    while True:
        unsent = stream.unsent
        with trio.move_on_after(seconds):
            await stream.wait_for_capacity()
            return True
        if stream.unsent >= unsent:
            return False


DIGEST_BYTES, SIZE_BYTES = 32, 8


class _Incomplete(Refused):
    def __init__(self, reason: str) -> None:
        super().__init__(Status.DATA_LOSS, f"snapshot: {reason}")


async def receive_announcement(stream: ServerStream) -> Message:
    """Tell the sender to begin, and return raft's SNAPSHOT message.  Raises EtcdError."""
    await stream.send(b"")
    try:
        message = decode(await _next(stream, math.inf))
    except MalformedMessage as error:
        raise Refused(Status.INVALID_ARGUMENT, str(error)) from error
    if message.type is not MessageType.SNAPSHOT or message.snapshot is None:
        raise Refused(Status.INVALID_ARGUMENT, f"unexpected raft message: {message.type.name}")
    return message


async def receive_database(
    stream: ServerStream, message: Message, sink: SnapshotTarget, executor: Executor, stall: float
) -> None:
    """Receive and store the database that `message` has announced.

    Raises:
        EtcdError: the database is incomplete, or cannot be stored.
    """
    assert message.snapshot is not None
    incoming = sink.begin(message.snapshot.metadata, message.hint)
    try:
        await _receive_chunks(stream, incoming, executor, stall)
        await executor.run(incoming.finish)
    except BaseException as error:
        with trio.CancelScope(shield=True):
            await executor.run(incoming.abort)
        if isinstance(error, OSError | SnapshotBroken):
            raise _Incomplete(str(error)) from error
        raise


async def _receive_chunks(
    stream: ServerStream, incoming: IncomingSnapshot, executor: Executor, stall: float
) -> None:
    digest, size = sha256(), 0
    while True:
        data = await _next(stream, stall)
        if data[:1] == CHUNK:
            chunk = data[1:]
            digest.update(chunk)
            size += len(chunk)
            await executor.run(incoming.write, chunk)
        elif data[:1] == END and len(data) == 1 + DIGEST_BYTES + SIZE_BYTES:
            if data[1:] != digest.digest() + size.to_bytes(SIZE_BYTES, "big"):
                raise _Incomplete("checksum mismatch")
            return
        else:
            raise Refused(Status.INVALID_ARGUMENT, "neither a chunk of a snapshot nor its end")


async def _next(stream: ServerStream, stall: float) -> bytes:
    with trio.move_on_after(stall):
        data = await stream.receive()
        if data is None:
            raise _Incomplete("the stream closed before the last chunk")
        return data
    raise _Incomplete("the sender has stopped sending: i/o timeout")
