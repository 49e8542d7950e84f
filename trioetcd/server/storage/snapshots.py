"""Sends the database to other members as a snapshot, and receives it from them.

A received database is written next to the one in use; see `actors/snapshot/transfer.py`.
"""

import errno
from collections.abc import Callable, Iterator
from typing import Protocol

import trio

from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import Engine, Row, Snapshot
from trioetcd.actors.raft.types import SnapshotMetadata
from trioetcd.actors.snapshot.files import SnapshotBroken
from trioetcd.actors.snapshot.transfer import RowWriter, chunks, metadata_of
from trioetcd.wire.errors import MemberDiffers, Refused, Status
from trioetcd.wire.support.timing import Histogram


class SnapshotRoom(Protocol):
    """The disk space for received snapshots; see `DiskSpace`."""

    def admit_snapshot(self, index: int, size: int) -> str: ...

    def lack_of_room(self, what: str, size: int) -> str: ...


class BackendSource:
    """A `SnapshotSource` of this member's applied state."""

    def __init__(
        self, backend: BackendActor, is_outvoted: Callable[[], bool] = lambda: False
    ) -> None:
        self._backend = backend
        self._is_outvoted = is_outvoted

    async def open(self) -> BackendSnapshot:
        if self._is_outvoted():  # no repair, healing or leadership may spread its keys
            raise MemberDiffers
        # The receiver waits for the first rows, so the database is not read into memory before.
        snapshot = await self._backend.open_snapshot(read_ahead=False)
        try:
            size = self._backend.backend.engine.size_in_use()
            return BackendSnapshot(snapshot, size, self._backend.snapshots)
        except BaseException:  # its log position may be damaged
            snapshot.close()
            raise


class BackendSnapshot:
    def __init__(self, snapshot: Snapshot, size: int, times: Histogram) -> None:
        self.size = size
        self._snapshot = snapshot
        self._times = times
        self._opened_at = trio.current_time()
        self.metadata = metadata_of(snapshot)

    def chunks(self) -> Iterator[bytes]:
        return chunks(self._snapshot)

    def rows(self, bucket: str) -> Iterator[Row]:
        return self._snapshot.rows(bucket)

    def close(self) -> None:
        self._snapshot.close()
        self._times.note(trio.current_time() - self._opened_at)


class BackendTarget:
    """A `SnapshotTarget` that writes next to the database in use."""

    def __init__(
        self, rows: Backend, room: SnapshotRoom, refuses: Callable[[], bool] = lambda: False
    ) -> None:
        """`refuses` tells whether the database is an outvoted one, which has to be saved first."""
        self._rows = rows
        self._room = room
        self._refuses = refuses

    def begin(self, metadata: SnapshotMetadata, size: int) -> IncomingBackend:
        if self._refuses():
            raise MemberDiffers
        if lack := self._room.admit_snapshot(metadata.index, size):
            raise Refused(Status.RESOURCE_EXHAUSTED, lack)
        return IncomingBackend(self._rows, metadata, self._room)


class IncomingBackend:
    """A database that is being received.  Its methods block."""

    def __init__(self, rows: Backend, metadata: SnapshotMetadata, room: SnapshotRoom) -> None:
        self._rows = rows
        self._room = room
        self._metadata = metadata
        self._received: Engine | None = None
        self._writer: RowWriter | None = None

    def write(self, chunk: bytes) -> None:
        if lack := self._room.lack_of_room("the rest of a snapshot", len(chunk)):
            raise OSError(errno.ENOSPC, lack)
        if self._writer is None:
            self._received = self._rows.engine.receive(self._rows.durable_index)
            self._writer = RowWriter(self._received)
        self._writer.write(chunk)

    def finish(self) -> None:
        if self._received is None:
            raise SnapshotBroken("the received snapshot is empty")
        snapshot = self._received.snapshot()
        try:
            held = metadata_of(snapshot)
        except (KeyError, ValueError) as error:
            raise SnapshotBroken(
                f"the received snapshot has no valid log position: {error}"
            ) from error
        finally:
            snapshot.close()
        if held != self._metadata:
            raise SnapshotBroken(
                f"the received snapshot holds {held}, but was announced as {self._metadata}"
            )
        received, self._received = self._received, None
        self._rows.engine.keep(received, held.index)

    def abort(self) -> None:
        if self._received is not None:
            self._rows.engine.discard(self._received)
            self._received = None
