"""Sends a snapshot to a trioetcd member, at a limited rate and with a checksum.

The receiver first reports that it is ready.  Then follow raft's message, the chunks, each after the
byte CHUNK, and END with the SHA-256 and the size of all chunks.
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.kernel import Worker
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
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.grpc.client.errors import Unavailable
from trioetcd.wire.grpc.server.service import ServerStream
from trioetcd.wire.http2.headers import Headers

if TYPE_CHECKING:
    from trioetcd.wire.grpc.client.calls import ClientStreamingCall
    from trioetcd.wire.grpc.client.channel import Channel


BYTES_PER_SECOND = 48 << 20
REST = 3.0  # pause after each chunk, as a multiple of the time it took to make
MOST_LATE = 0.1  # seconds of delay that are made up for, since a busy event loop delays each chunk
STALL_SECONDS = 30.0  # in which the receiver must accept data, or confirm the snapshot


async def send_snapshot(
    channel: Channel, message: Message, source: SnapshotSource, headers: Headers
) -> tuple[SnapshotMetadata, int]:
    """Send the present state, which is that of `message.snapshot` or a later one.

    Returns the snapshot that was sent, and its size, once the receiver has stored it.

    Raises:
        EtcdError: the receiver refused it, or the connection broke.
    """
    async with channel.stream(SNAPSHOT, metadata=headers) as stream:
        await _hear(stream)
        outgoing = await source.open()
        try:
            snapshot = RaftSnapshot(outgoing.metadata)
            await stream.send(encode(replace(message, snapshot=snapshot)))
            size = await _send_chunks(stream, outgoing)
        finally:
            outgoing.close()
        await _hear(stream)
    return outgoing.metadata, size


async def _hear(stream: ClientStreamingCall) -> None:
    """Wait until the receiver reports that it is ready, or has stored it all.  Raises EtcdError."""
    with trio.move_on_after(STALL_SECONDS):
        if await stream.receive() is not None:
            return
    raise Unavailable("the receiver says nothing", maybe_sent=True)


async def _send_chunks(stream: ClientStreamingCall, outgoing: OutgoingSnapshot) -> int:
    chunks = outgoing.chunks()
    digest, size = sha256(), 0
    due = trio.current_time()
    while True:
        began = trio.current_time()
        chunk = next(chunks, None)
        if chunk is None:
            break
        digest.update(chunk)
        size += len(chunk)
        effort = trio.current_time() - began
        if not await moves(stream, STALL_SECONDS):
            raise Unavailable("the receiver takes nothing", maybe_sent=True)
        await stream.send(CHUNK + chunk)
        due = max(due, began - MOST_LATE) + len(chunk) / BYTES_PER_SECOND
        next_at = max(due, began + (1 + REST) * effort)
        if trio.current_time() < next_at:
            await trio.sleep_until(next_at)
    await stream.send(END + digest.digest() + size.to_bytes(8, "big"))
    stream.done_sending()
    return size


async def moves(stream: ClientStreamingCall, seconds: float) -> bool:
    """Wait until more may be sent; False if the receiver accepts nothing for `seconds`."""
    while True:
        unsent = stream.unsent
        with trio.move_on_after(seconds):
            await stream.wait_for_room()
            return True
        if stream.unsent >= unsent:
            return False


# Receives a snapshot from a trioetcd member.  It is used only if its SHA-256 is right.

DIGEST_BYTES, SIZE_BYTES = 32, 8


class _Incomplete(Refused):
    def __init__(self, why: str) -> None:
        super().__init__(Status.DATA_LOSS, f"snapshot: {why}")


async def receive_snapshot(stream: ServerStream, sink: SnapshotTarget, worker: Worker) -> Message:
    """Tell the sender to begin, receive the snapshot, and return raft's message about it.

    Raises:
        EtcdError: the snapshot is incomplete, or cannot be stored.
    """
    await stream.send(b"")
    message = _announcement(await _next(stream))
    assert message.snapshot is not None
    incoming = sink.begin(message.snapshot.metadata)
    try:
        await _receive_chunks(stream, incoming, worker)
        await worker.run(incoming.finish)
    except BaseException as error:
        with trio.CancelScope(shield=True):
            await worker.run(incoming.abort)
        if isinstance(error, OSError | SnapshotBroken):
            raise _Incomplete(str(error)) from error
        raise
    return message


def _announcement(data: bytes) -> Message:
    try:
        message = decode(data)
    except MalformedMessage as error:
        raise Refused(Status.INVALID_ARGUMENT, str(error)) from error
    if message.type is not MessageType.SNAPSHOT or message.snapshot is None:
        raise Refused(Status.INVALID_ARGUMENT, f"unexpected raft message: {message.type.name}")
    return message


async def _receive_chunks(stream: ServerStream, incoming: IncomingSnapshot, worker: Worker) -> None:
    digest, size = sha256(), 0
    while True:
        data = await _next(stream)
        if data[:1] == CHUNK:
            chunk = data[1:]
            digest.update(chunk)
            size += len(chunk)
            await worker.run(incoming.write, chunk)
        elif data[:1] == END and len(data) == 1 + DIGEST_BYTES + SIZE_BYTES:
            if data[1:] != digest.digest() + size.to_bytes(SIZE_BYTES, "big"):
                raise _Incomplete("the checksum is not that of what came")
            return
        else:
            raise Refused(Status.INVALID_ARGUMENT, "neither a chunk of a snapshot nor its end")


async def _next(stream: ServerStream) -> bytes:
    with trio.move_on_after(STALL_SECONDS):
        data = await stream.receive()
        if data is None:
            raise _Incomplete("the stream ended before its end")
        return data
    raise _Incomplete("nothing came for too long")
