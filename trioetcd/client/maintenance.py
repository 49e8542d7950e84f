"""Maintenance of members: status, alarms, quotas, hashes, defragmentation, snapshots.

Calls about one member go to `endpoint`, one of the URLs that the client was opened with; without
it, to any of them.
Source: etcd api/etcdserverpb/rpc.proto (Maintenance), client/v3/maintenance.go,
client/v3/snapshot/v3_snapshot.go (Save).
"""

from __future__ import annotations

import errno
import hashlib
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from os import PathLike
from typing import Self

import trio

from trioetcd.client.errors import SnapshotDamaged
from trioetcd.client.transport.calls import Calls, call
from trioetcd.client.transport.endpoints import Endpoints, decoded
from trioetcd.client.values import Data, to_bytes
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.pb import etcdserverpb, quotapb
from trioetcd.wire.pb.pool import word_of
from trioetcd.wire.support.durable_files import PendingFile

_MAINTENANCE = "/etcdserverpb.Maintenance"
_QUOTAS = "/quotapb.Quotas"


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The state of one member."""

    member_id: int  # of the member that has responded
    version: str  # the etcd release that it reports
    leader_id: int  # 0 if the member knows no leader
    term: int  # its Raft term
    raft_index: int  # the last log entry that it knows to be committed
    applied_index: int  # the last log entry that it has applied
    revision: int  # of its store
    db_size_bytes: int  # of its database file
    db_in_use_bytes: int  # the part of the file that a defragmentation would keep
    is_learner: bool  # it gets all entries, and does not vote
    errors: tuple[str, ...]  # its alarms, and a missing leader, as texts

    @property
    def is_leader(self) -> bool:
        """Whether this member leads."""
        return self.member_id == self.leader_id


@dataclass(frozen=True, slots=True)
class Alarm:
    """A problem that a member has reported."""

    member_id: int  # of the member that has the problem
    kind: str  # "NOSPACE" or "CORRUPT"


@dataclass(frozen=True, slots=True)
class KeysHash:
    """A hash of all keys.  It is equal on members with the same data and revisions."""

    hash: int  # CRC-32C of the keys and their history
    revision: int  # of the store, when it was hashed
    compact_revision: int  # the hash covers the history since this revision


@dataclass(frozen=True, slots=True)
class Quota:
    """The limits of a prefix, and its use.  Bytes are those of live keys and their values."""

    prefix: bytes  # of the keys that count
    max_bytes: int | None  # None: no limit
    max_keys: int | None  # None: no limit
    used_bytes: int  # of the keys and values with the prefix
    used_keys: int  # how many keys have the prefix


def _quota(one: quotapb.Quota) -> Quota:
    max_bytes = one.max_bytes if one.HasField("max_bytes") else None
    max_keys = one.max_keys if one.HasField("max_keys") else None
    return Quota(one.prefix, max_bytes, max_keys, one.used_bytes, one.used_keys)


class Maintenance(Calls):
    """Maintenance calls.  Every method raises EtcdError.

    `endpoint` is one of the URLs that the client was opened with; without it any member is asked.
    """

    def _at(self, endpoint: str | None) -> Endpoints:
        return self._endpoints if endpoint is None else self._endpoints.only(endpoint)

    async def status(self, endpoint: str | None = None) -> MemberStatus:
        """The state of one member.  Raises ValueError: the client has no such endpoint."""
        found = await call(
            self._at(endpoint),
            f"{_MAINTENANCE}/Status",
            etcdserverpb.StatusRequest(),
            etcdserverpb.StatusResponse,
        )
        return MemberStatus(
            member_id=found.header.member_id,
            version=found.version,
            leader_id=found.leader,
            term=found.raftTerm,
            raft_index=found.raftIndex,
            applied_index=found.raftAppliedIndex,
            revision=found.header.revision,
            db_size_bytes=found.dbSize,
            db_in_use_bytes=found.dbSizeInUse,
            is_learner=found.isLearner,
            errors=tuple(found.errors),
        )

    async def alarms(self) -> list[Alarm]:
        """The alarms of all members.  While there is one, writes are refused."""
        return await self._alarm("GET", 0, "NONE")

    async def disarm(self, alarm: Alarm) -> None:
        """Clear an alarm.  It comes back if its cause persists."""
        await self._alarm("DEACTIVATE", alarm.member_id, alarm.kind)

    async def _alarm(self, action: str, member_id: int, kind: str) -> list[Alarm]:
        request = etcdserverpb.AlarmRequest(
            action=etcdserverpb.AlarmRequest.AlarmAction.Value(action),
            memberID=member_id,
            alarm=etcdserverpb.AlarmType.Value(kind),
        )
        answer = await self.call(
            f"{_MAINTENANCE}/Alarm",
            request,
            etcdserverpb.AlarmResponse,
            is_write=action != "GET",
        )
        kinds = etcdserverpb.AlarmType.DESCRIPTOR
        return [Alarm(one.memberID, word_of(kinds, one.alarm)) for one in answer.alarms]

    async def set_quota(
        self, prefix: Data, *, max_bytes: int | None = None, max_keys: int | None = None
    ) -> Quota:
        """Limit the keys with a prefix; a write beyond a limit raises `QuotaExceeded`.

        It replaces both limits of the prefix, and None is no limit.  Only root manages quotas, and
        Go's etcd has none.  Raises ValueError: a limit is negative.
        """
        request = quotapb.SetRequest(
            prefix=to_bytes(prefix), max_bytes=max_bytes, max_keys=max_keys
        )
        return _quota(await self.call(f"{_QUOTAS}/Set", request, quotapb.Quota, is_write=True))

    async def quotas(self) -> list[Quota]:
        """All quotas with their current use, ordered by prefix."""
        found = await self.call(f"{_QUOTAS}/List", quotapb.ListRequest(), quotapb.ListResponse)
        return [_quota(one) for one in found.quotas]

    async def remove_quota(self, prefix: Data) -> None:
        """Remove the quota of a prefix.  It is refused with NOT_FOUND if there is none."""
        request = quotapb.RemoveRequest(prefix=to_bytes(prefix))
        await self.call(f"{_QUOTAS}/Remove", request, quotapb.RemoveResponse, is_write=True)

    async def defragment(self, endpoint: str | None = None) -> None:
        """Defragment one member's database, which returns free space to the file system."""
        await call(
            self._at(endpoint),
            f"{_MAINTENANCE}/Defragment",
            etcdserverpb.DefragmentRequest(),
            etcdserverpb.DefragmentResponse,
        )

    async def hash_keys(self, revision: int = 0, endpoint: str | None = None) -> KeysHash:
        """A hash of all keys and their history up to `revision`; 0 means the current revision."""
        found = await call(
            self._at(endpoint),
            f"{_MAINTENANCE}/HashKV",
            etcdserverpb.HashKVRequest(revision=revision),
            etcdserverpb.HashKVResponse,
        )
        return KeysHash(found.hash, found.hash_revision, found.compact_revision)

    async def move_leader(self, member_id: int, endpoint: str | None = None) -> None:
        """Transfer the leadership to another member.  `endpoint` must be the leader's."""
        await call(
            self._at(endpoint),
            f"{_MAINTENANCE}/MoveLeader",
            etcdserverpb.MoveLeaderRequest(targetID=member_id),
            etcdserverpb.MoveLeaderResponse,
        )

    # -- Snapshots

    @asynccontextmanager
    async def snapshot(self, endpoint: str | None = None) -> AsyncIterator[SnapshotChunks]:
        """`async with`: read the database of one member, in chunks.

        async with client.maintenance.snapshot() as chunks:
            async for chunk in chunks: ...

        Raises:
            SnapshotDamaged: the data is truncated or fails its checksum; raised at the end.
        """
        endpoints = self._at(endpoint)

        async def begun(metadata: Headers) -> SnapshotChunks:
            stream = await endpoints.open_stream(f"{_MAINTENANCE}/Snapshot", metadata)
            try:
                stream.send_nowait(etcdserverpb.SnapshotRequest().SerializeToString())
                stream.done_sending()
                chunks = SnapshotChunks(stream)
                await chunks.begin()
            except BaseException:
                stream.cancel()
                raise
            return chunks

        chunks = await endpoints.logged_in(begun)
        try:
            yield chunks
        finally:
            chunks.stream.cancel()

    async def save_snapshot(
        self,
        path: str | PathLike[str],
        *,
        endpoint: str | None = None,
        progress: Callable[[int, int], None] | None = None,
    ) -> SavedSnapshot:
        """Write the database of one member to a file, which etcdctl and etcdutl can restore.

        The file is named `PATH.part` until it is complete, verified and synced.  `progress` is
        called with the bytes received and the total.

        Raises:
            SnapshotDamaged: the data is truncated or fails its checksum.
            OSError: the file cannot be written.
        """
        async with self.snapshot(endpoint) as chunks:
            return await save(chunks, path, progress)


DIGEST_BYTES = hashlib.sha256().digest_size
WRITE_BYTES = (
    1 << 20
)  # written at a time: a thread round trip costs more than writing a 32 KiB chunk


@dataclass(frozen=True, slots=True)
class SavedSnapshot:
    """What `Maintenance.save_snapshot` has written."""

    size_bytes: int  # of the file
    version: str  # of the server; empty from those before 3.6


class SnapshotChunks:
    """Iterate over the bytes, in order.  The digest is checked before the iteration ends.

    The last 32 bytes are the SHA-256 of all bytes before them, and are part of the file.
    """

    def __init__(self, stream: ClientStreamingCall) -> None:
        self.received_bytes = 0  # so far
        self.total_bytes = 0  # 0 until the first chunk has come
        self.version = ""  # of the server; empty from those before 3.6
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
    name = os.path.expanduser(path)  # noqa: ASYNC240 - it reads no directory
    target = trio.Path(name)
    # Renaming a file over a device would remove it.
    if await target.exists() and not await target.is_file():
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), name)
    # Only the owner can read the file: it has all data, including password hashes.
    with PendingFile(name, f"{name}.part") as file:
        waiting = bytearray()
        async for chunk in chunks:
            waiting += chunk
            if len(waiting) >= WRITE_BYTES:
                await trio.to_thread.run_sync(file.write, waiting)
                waiting = bytearray()
            if progress is not None:
                progress(chunks.received_bytes, chunks.total_bytes)
        await trio.to_thread.run_sync(file.write, waiting)
        await trio.to_thread.run_sync(file.commit)
    return SavedSnapshot(chunks.received_bytes, chunks.version)
