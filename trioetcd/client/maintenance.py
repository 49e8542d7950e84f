"""Maintenance of members: status, alarms, quotas, hashes, defragmentation, snapshots.

Calls about one member go to `endpoint`, one of the URLs that the client was opened with; without
it, to any of them.
Source: etcd api/etcdserverpb/rpc.proto (Maintenance), client/v3/maintenance.go,
client/v3/snapshot/v3_snapshot.go (Save).
"""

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
from trioetcd.client.proxy_decorators import Arguments, takes
from trioetcd.client.transport.callers import on_callers_thread
from trioetcd.client.transport.calls import ClientPart, call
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

    member_id: int  # The id of the member that responded.
    version: str  # The etcd version that the member reports.
    leader_id: int  # The leader's id, or 0 if the member knows of no leader.
    term: int  # The member's current Raft term.
    raft_index: int  # The index of the last log entry that the member knows to be committed.
    applied_index: int  # The index of the last log entry that the member has applied.
    revision: int  # The revision of the member's store.
    db_size_bytes: int  # The size of the database file.
    db_in_use_bytes: int  # The part of the file that would remain after a defragmentation.
    is_learner: bool  # Whether the member is a learner, which receives all data but does not vote.
    errors: tuple[str, ...]  # Descriptions of the active alarms, and of a missing leader.

    @property
    def is_leader(self) -> bool:
        """Whether this member is the leader."""
        return self.member_id == self.leader_id


@dataclass(frozen=True, slots=True)
class Alarm:
    """A problem that a member has reported."""

    member_id: int  # The id of the member that has the problem.
    kind: str  # Either "NOSPACE" or "CORRUPT".


@dataclass(frozen=True, slots=True)
class KeysHash:
    """A hash of all keys.  Members with the same data and revisions have the same hash."""

    hash: int  # The CRC-32C of the keys and their history.
    revision: int  # The hash covers the history up to this revision.
    compact_revision: int  # The hash covers the history since this revision.


@dataclass(frozen=True, slots=True)
class Quota:
    """The limits of a prefix, and its current usage.

    Only the current keys and their values count as bytes.  Old revisions do not.
    """

    prefix: bytes  # The quota applies to the keys that begin with this prefix.
    max_bytes: int | None  # The limit on the total size, or None if there is none.
    max_keys: int | None  # The limit on the number of keys, or None if there is none.
    used_bytes: int  # The total size of the keys and their values.
    used_keys: int  # The number of keys.


def _quota(one: quotapb.Quota) -> Quota:
    max_bytes = one.max_bytes if one.HasField("max_bytes") else None
    max_keys = one.max_keys if one.HasField("max_keys") else None
    return Quota(one.prefix, max_bytes, max_keys, one.used_bytes, one.used_keys)


class Maintenance(ClientPart):
    """The methods of `client.maintenance`.  Every method can raise an `EtcdError`.

    Some methods concern a single member, which you select with `endpoint`.  It must be one of the
    URLs that the client was opened with, or the method raises ValueError.  Without `endpoint`, the
    request goes to any member.
    """

    def _at(self, endpoint: str | None) -> Endpoints:
        return self._endpoints if endpoint is None else self._endpoints.only(endpoint)

    async def status(self, endpoint: str | None = None) -> MemberStatus:
        """Return the state of one member."""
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
        """Return the active alarms of all members.  The cluster refuses puts while it has any."""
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
        answer = await self._calls.call(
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
        """Limit the total size and the number of the keys that begin with `prefix`.

        A write that would exceed a limit raises `QuotaExceeded`.  The call replaces both limits of
        the prefix, and None means no limit.  With authentication enabled, it needs the role `root`.
        Go's etcd does not support these quotas.

        Raises:
            ValueError: a limit is negative.
        """
        request = quotapb.SetRequest(
            prefix=to_bytes(prefix), max_bytes=max_bytes, max_keys=max_keys
        )
        return _quota(
            await self._calls.call(f"{_QUOTAS}/Set", request, quotapb.Quota, is_write=True)
        )

    async def quotas(self) -> list[Quota]:
        """Return all quotas with their current usage, sorted by prefix."""
        found = await self._calls.call(
            f"{_QUOTAS}/List", quotapb.ListRequest(), quotapb.ListResponse
        )
        return [_quota(one) for one in found.quotas]

    async def remove_quota(self, prefix: Data) -> None:
        """Remove the quota of a prefix.  The call fails with NOT_FOUND if there is no quota."""
        request = quotapb.RemoveRequest(prefix=to_bytes(prefix))
        await self._calls.call(f"{_QUOTAS}/Remove", request, quotapb.RemoveResponse, is_write=True)

    async def defragment(self, endpoint: str | None = None) -> None:
        """Defragment one member's database, which returns free space to the file system."""
        await call(
            self._at(endpoint),
            f"{_MAINTENANCE}/Defragment",
            etcdserverpb.DefragmentRequest(),
            etcdserverpb.DefragmentResponse,
        )

    async def hash_keys(self, revision: int = 0, endpoint: str | None = None) -> KeysHash:
        """Hash all keys and their history up to `revision`, or up to now if it is 0."""
        found = await call(
            self._at(endpoint),
            f"{_MAINTENANCE}/HashKV",
            etcdserverpb.HashKVRequest(revision=revision),
            etcdserverpb.HashKVResponse,
        )
        # Before 3.6, etcd does not report which revision it has hashed.
        hashed = found.hash_revision or revision or found.header.revision
        return KeysHash(found.hash, hashed, found.compact_revision)

    async def move_leader(self, member_id: int, endpoint: str | None = None) -> None:
        """Transfer the leadership to another member.  `endpoint` must be the leader's URL."""
        await call(
            self._at(endpoint),
            f"{_MAINTENANCE}/MoveLeader",
            etcdserverpb.MoveLeaderRequest(targetID=member_id),
            etcdserverpb.MoveLeaderResponse,
        )

    # -- Snapshots

    @asynccontextmanager
    async def snapshot(self, endpoint: str | None = None) -> AsyncIterator[SnapshotChunks]:
        """Read a snapshot of one member's database, in chunks.

            async with client.maintenance.snapshot() as chunks:
                async for chunk in chunks: ...

        Raises:
            SnapshotDamaged: the data is truncated or fails its checksum.  This is detected at the
                end of the iteration.
        """
        endpoints = self._at(endpoint)

        async def begun(metadata: Headers) -> SnapshotChunks:
            stream = await endpoints.open_stream(f"{_MAINTENANCE}/Snapshot", metadata)
            try:
                stream.send_nowait(etcdserverpb.SnapshotRequest().SerializeToString())
                stream.done_sending()
                chunks = SnapshotChunks(stream)
                await chunks._begin()
            except BaseException:
                stream.cancel()
                raise
            return chunks

        chunks = await endpoints.logged_in(begun)
        try:
            yield chunks
        finally:
            chunks._stream.cancel()

    @takes(Arguments.LAZY)
    async def save_snapshot(
        self,
        path: str | PathLike[str],
        *,
        endpoint: str | None = None,
        progress: Callable[[int, int], None] | None = None,
    ) -> SavedSnapshot:
        """Save a snapshot of one member's database to a file that etcdctl and etcdutl can restore.

        The file is named `PATH.part` until it is complete, verified and synced to disk.  During the
        download, `progress` is called with the number of bytes received so far and the total
        number.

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
    """The result of `Maintenance.save_snapshot`."""

    size_bytes: int  # The size of the file.
    version: str  # The server's version.  It is empty for servers before 3.6.


class SnapshotChunks:
    """An iterator over the bytes of a snapshot, as returned by `Maintenance.snapshot`.

    The last 32 bytes are the SHA-256 digest of all bytes before them, and belong in the snapshot
    file.  The iterator verifies the digest before it ends.
    """

    def __init__(self, stream: ClientStreamingCall) -> None:
        self.received_bytes = 0  # The number of bytes received so far.
        self.total_bytes = 0  # The snapshot's size.  It is 0 until the first chunk arrives.
        self.version = ""  # The server's version.  It is empty for servers before 3.6.
        self._stream = stream
        self._next: bytes | None = None
        self._digest = hashlib.sha256()
        self._tail = b""  # the last bytes received; at the end, the server's digest

    async def _begin(self) -> None:
        """Wait for the first bytes.  Raises EtcdError if the server refuses."""
        self._next = await self._stream.receive()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        """Raises SnapshotDamaged, EtcdError."""
        if self._next is None:
            self._check()
            raise StopAsyncIteration
        message, self._next = self._next, await self._stream.receive()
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
                await on_callers_thread(progress, chunks.received_bytes, chunks.total_bytes)
        await trio.to_thread.run_sync(file.write, waiting)
        await trio.to_thread.run_sync(file.commit)
    return SavedSnapshot(chunks.received_bytes, chunks.version)
