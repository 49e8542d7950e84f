"""Transfer of a snapshot between members: the interfaces of both ends, and the stream's format.

    stream   MAGIC, then rows
    row      bucket (its position in ALL, one byte), length of the key, length of the value
             (varints), key, value

Rows of a bucket are adjacent and in order. A chunk holds whole rows. The format does not depend on
the database engine. `trioetcd/server/storage/snapshots.py` implements the interfaces.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import Protocol

from trioetcd.actors.backend.buckets import (
    ALL,
    CONF_STATE,
    CONSISTENT_INDEX,
    KEY,
    MAX_KEY_BYTES,
    META,
    TERM,
)
from trioetcd.actors.backend.engine import Engine, MapFull, Row, Snapshot
from trioetcd.actors.cluster.member import conf_state_from_json
from trioetcd.actors.raft.types import SnapshotMetadata
from trioetcd.actors.snapshot.files import SnapshotBroken
from trioetcd.wire.pb.varint import decode, encode


class OutgoingSnapshot(Protocol):
    """A state of the database that does not change while it is read. The reader must close it."""

    metadata: SnapshotMetadata
    size: int  # about what the receiver's database will take, in bytes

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
    """A snapshot that is being received. Its methods block. Call `finish` or `abort`."""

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
    """Stores received snapshots next to the database in use."""

    def begin(self, metadata: SnapshotMetadata, size: int) -> IncomingSnapshot:
        """`size` is the sender's `OutgoingSnapshot.size`, or 0 if it does not tell.

        Raises:
            EtcdError: there is no disk space for it.
        """
        ...


# -- The stream of rows

MAGIC = b"trioetcd rows 1\n"
CHUNK_BYTES = 256 * 1024
BATCH_ROWS = 10_000  # limits of one transaction
BATCH_BYTES = 16 << 20
ROW_HEAD_BYTES = 8  # an estimate of the bucket and the two lengths before a row's key
_BUCKETS = sorted(ALL)


def metadata_of(snapshot: Snapshot) -> SnapshotMetadata:
    """The log position that a database records about itself."""
    meta = dict(snapshot.rows(META))
    return SnapshotMetadata(
        int.from_bytes(meta[CONSISTENT_INDEX], "big"),
        int.from_bytes(meta[TERM], "big"),
        conf_state_from_json(meta[CONF_STATE]),
    )


def chunks(snapshot: Snapshot) -> Iterator[bytes]:
    """Encode a database as chunks of about CHUNK_BYTES."""
    parts, size = [MAGIC], len(MAGIC)
    for number, bucket in enumerate(_BUCKETS):
        head = bytes((number,))
        for key, value in snapshot.rows(bucket):
            parts += (head, encode(len(key)), encode(len(value)), key, value)
            size += ROW_HEAD_BYTES + len(key) + len(value)
            if size >= CHUNK_BYTES:
                yield b"".join(parts)
                parts, size = [], 0
    if parts:
        yield b"".join(parts)


class RowWriter:
    """Writes a stream into an empty engine, one transaction per chunk. Blocks."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._begun = False
        self._last_keys = dict.fromkeys(ALL, b"")

    def write(self, chunk: bytes) -> None:
        """Store the rows of a chunk.

        Raises:
            SnapshotBroken: the chunk is malformed.
        """
        at = 0
        if not self._begun:
            if not chunk.startswith(MAGIC):
                raise SnapshotBroken("not a snapshot of this release")
            self._begun, at = True, len(MAGIC)
        rows: dict[str, list[Row]] = {}
        try:
            while at < len(chunk):
                bucket = _BUCKETS[chunk[at]]
                key_bytes, at = decode(chunk, at + 1)
                value_bytes, at = decode(chunk, at)
                end = at + key_bytes + value_bytes
                if end > len(chunk):
                    raise SnapshotBroken("a chunk ends inside a row")
                key = chunk[at : at + key_bytes]
                # The transport verifies its digest only after the last chunk.  So damaged rows can
                # get here, and the engine relies on the order and the length of the keys.
                if key <= self._last_keys[bucket] or key_bytes > MAX_KEY_BYTES:
                    raise SnapshotBroken(f"a key in bucket {bucket!r} is out of order, or too long")
                self._last_keys[bucket] = key
                rows.setdefault(bucket, []).append((key, chunk[at + key_bytes : end]))
                at = end
        except (ValueError, IndexError) as error:
            raise SnapshotBroken(f"a chunk is no list of rows: {error}") from error
        store_rows(self._engine, rows)


def store_rows(engine: Engine, rows: Mapping[str, list[Row]], *, append_only: bool = True) -> None:
    """Store rows in one transaction. Blocks.

    `append_only` is cheaper, but the keys must sort after all stored ones.
    """
    put = engine.append if append_only else engine.write
    while True:
        engine.begin()
        try:
            for bucket, some in rows.items():
                put(bucket, some)
            engine.commit()
        except MapFull:
            engine.abort()
            engine.grow()
        else:
            engine.renew()
            return


def store_all(engine: Engine, rows: Iterable[tuple[str, list[Row]]]) -> None:
    """Store a whole database in an empty engine, one transaction per batch. Blocks.

    Rows of a bucket must be adjacent, and those of keys in order.
    """
    for bucket, some in batches(rows):
        store_rows(engine, {bucket: some}, append_only=bucket == KEY)


def batches(rows: Iterable[tuple[str, list[Row]]]) -> Iterator[tuple[str, list[Row]]]:
    """Join the rows of one bucket to batches for a transaction each."""
    gathered: list[Row] = []
    gathered_bucket, size = "", 0
    for bucket, some in rows:
        is_full = len(gathered) >= BATCH_ROWS or size >= BATCH_BYTES
        if gathered and (bucket != gathered_bucket or is_full):
            yield gathered_bucket, gathered
            gathered, size = [], 0
        gathered_bucket = bucket
        gathered += some
        size += sum(map(len, chain.from_iterable(some)))
    if gathered:
        yield gathered_bucket, gathered
