"""Interfaces for sending a snapshot to another member, and for receiving one.

`trioetcd/server/node/snapshots.py` implements them with the backend. Pure.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol

from trioetcd.actors.backend.engine import Row
from trioetcd.actors.raft.types import SnapshotMetadata


class OutgoingSnapshot(Protocol):
    """A state of the database that does not change while it is read. The reader must close it."""

    metadata: SnapshotMetadata

    def chunks(self) -> Iterator[bytes]:
        """The database in chunks of about CHUNK_BYTES; each takes a few milliseconds."""
        ...

    def rows(self, bucket: str) -> Iterator[Row]:
        """The rows of one bucket, in order."""
        ...

    def close(self) -> None: ...


class SnapshotSource(Protocol):
    """Opens snapshots of this member's database."""

    async def open(self) -> OutgoingSnapshot:
        """Open a snapshot of everything that is applied."""
        ...


class IncomingSnapshot(Protocol):
    """A snapshot that is being received. Its methods block; either `finish` or `abort` ends it."""

    def write(self, chunk: bytes) -> None:
        """Store a chunk.

        Raises:
            SnapshotBroken: the chunk is malformed.
            OSError: the disk has failed or is full.
        """
        ...

    def finish(self) -> None:
        """Make the complete snapshot durable, so that it can be installed.

        Raises:
            SnapshotBroken: it is incomplete.
        """
        ...

    def abort(self) -> None: ...


class SnapshotTarget(Protocol):
    """Stores received snapshots beside the database in use."""

    def begin(self, metadata: SnapshotMetadata) -> IncomingSnapshot: ...
