"""Receives a member's database and saves it to a file, which gets its name after a check.

The last 32 bytes from the server are the SHA-256 of all bytes before them; they are part of the
file.
Source: etcd client/v3/snapshot/v3_snapshot.go (Save), server/etcdserver/api/v3rpc/maintenance.go.
"""

from __future__ import annotations

import errno
import hashlib
import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Self

import trio

from trioetcd.client.errors import SnapshotDamaged
from trioetcd.client.message_decoding import decoded
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.file_replacement import create_file, replace_file

DIGEST_BYTES = hashlib.sha256().digest_size
WRITE_BYTES = 1 << 20  # written at a time: the way to a thread and back costs more than 32 KiB


@dataclass(frozen=True, slots=True)
class SavedSnapshot:
    """What `Maintenance.save_snapshot` has written."""

    size_bytes: int
    version: str  # of the server; empty from those before 3.6


class SnapshotChunks:
    """Iterate over the bytes, in order.  The digest is checked before the iteration ends."""

    def __init__(self, stream: ClientStreamingCall) -> None:
        self.received_bytes = 0
        self.total_bytes = 0  # 0 until the first chunk has come
        self.version = ""
        self.stream = stream
        self._next: bytes | None = None
        self._digest = hashlib.sha256()
        self._tail = b""  # the last bytes received; at the end, the server's digest

    async def begin(self) -> None:
        """Wait for the first bytes.  Raises EtcdError if the server refuses."""
        self._next = await self.stream.receive()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        """Raises SnapshotDamaged, EtcdError."""
        if self._next is None:
            self._check()
            raise StopAsyncIteration
        message, self._next = self._next, await self.stream.receive()
        answer = decoded(etcdserverpb.SnapshotResponse, message)
        self.version = answer.version or self.version
        if not self.total_bytes:
            self.total_bytes = len(answer.blob) + answer.remaining_bytes + DIGEST_BYTES
        self.received_bytes += len(answer.blob)
        seen = self._tail + answer.blob
        self._digest.update(seen[:-DIGEST_BYTES])
        self._tail = seen[-DIGEST_BYTES:]
        return answer.blob

    def _check(self) -> None:
        if self.received_bytes <= DIGEST_BYTES:
            raise SnapshotDamaged(f"it ends after {self.received_bytes} bytes")
        if self._tail != self._digest.digest():
            raise SnapshotDamaged("its SHA-256 is not the one that the server has sent")


async def save(
    chunks: SnapshotChunks,
    path: str | os.PathLike[str],
    progress: Callable[[int, int], None] | None,
) -> SavedSnapshot:
    """See `Maintenance.save_snapshot`."""
    name = os.fspath(path)
    part = f"{name}.part"
    target = trio.Path(name)
    # Renaming a file over a device would remove it.
    if await target.exists() and not await target.is_file():
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), name)
    try:
        async with await trio.open_file(part, "wb", opener=_private) as file:
            waiting = bytearray()
            async for chunk in chunks:
                waiting += chunk
                if len(waiting) >= WRITE_BYTES:
                    await file.write(waiting)
                    waiting = bytearray()
                if progress is not None:
                    progress(chunks.received_bytes, chunks.total_bytes)
            await file.write(waiting)
            await file.flush()
            await trio.to_thread.run_sync(os.fsync, file.fileno())
        replace_file(part, name)
    except BaseException:
        with suppress(FileNotFoundError):
            os.unlink(part)
        raise
    return SavedSnapshot(chunks.received_bytes, chunks.version)


def _private(name: str, _: int) -> int:
    """Create a file that only its owner can read, since it has all data, also password hashes."""
    return create_file(name)
