"""Snapshot file: a bbolt database, followed by its SHA-256 digest.

Callers pass an open file as a ByteSource, whose reads may block.
Source: etcd etcdutl/snapshot/v3_snapshot.go (hasChecksum, copyAndVerifyDB, Status).
"""

from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import sha256
from itertools import chain

from trioetcd.actors.backend.buckets import KEY, META, STORAGE_VERSION
from trioetcd.actors.backend.engine import Snapshot
from trioetcd.actors.bolt.pages import META_BYTES, Row, decode_meta
from trioetcd.actors.bolt.reader import BoltReader, ByteSource
from trioetcd.actors.bolt.snapshot_contents import buckets_of, check_keys
from trioetcd.actors.bolt.writer import BoltWriter
from trioetcd.actors.mvcc.rows import is_tombstone, key_of, parse_row_key
from trioetcd.wire import version as versions
from trioetcd.wire.support.crc import crc32c

DIGEST_BYTES = 32
SECTOR_BYTES = 512  # every page size is a multiple of it, so a digest shows as the remainder
READ_BYTES = 1 << 20
PIECE_BYTES = 128 << 10  # of a file, made in one step: less than a millisecond
MAX_DEFECTS = 100  # listed in a message; a file may have one for each of its pages


class SnapshotRefused(Exception):
    """A snapshot file that cannot be used.  The message is etcdutl's where it has one."""


@dataclass(frozen=True)
class Status:
    """Summary of a file, as `snapshot status` prints it."""

    hash: int  # CRC-32C of all buckets' names and rows
    revision: int
    keys: int  # live keys
    size: int  # bytes of the database
    version: str  # storage version; empty before 3.6
    rows: int  # of all buckets, which etcdctl and etcdutl 3.5 call keys


def file_pieces(snapshot: Snapshot) -> Iterator[bytes]:
    """Yield a snapshot's file with its digest.  Each piece takes one step, and may be empty."""
    writer = BoltWriter(lambda: buckets_of(snapshot, versions.STORAGE_VERSION))
    for _ in writer.layout():
        yield b""
    yield from cut_with_digest(writer.pages(), PIECE_BYTES)


def cut_with_digest(pages: Iterator[bytes], size: int) -> Iterator[bytes]:
    """Yield a database in pieces of `size` bytes, the last perhaps shorter; then its digest."""
    digest, gathered = sha256(), bytearray()
    for page in pages:
        gathered += page
        while len(gathered) >= size:
            digest.update(piece := bytes(memoryview(gathered)[:size]))
            del gathered[:size]
            yield piece
    if gathered:
        digest.update(gathered)
        yield bytes(gathered)
    yield digest.digest()


def database_size(source: ByteSource) -> int:
    """Return the size of the file without its digest."""
    return source.size - (DIGEST_BYTES if has_digest(source) else 0)


def has_digest(source: ByteSource) -> bool:
    return source.size % SECTOR_BYTES == DIGEST_BYTES


def check_digest(source: ByteSource) -> None:
    """Check the file's digest.

    Raises:
        SnapshotRefused: the file has no digest, or its contents have changed.
    """
    if not has_digest(source):
        raise _refusal("snapshot missing hash but --skip-hash-check=false", source)
    size = database_size(source)
    found = sha256()
    for offset in range(0, size, READ_BYTES):
        found.update(source.read(offset, min(READ_BYTES, size - offset)))
    expected = source.read(size, DIGEST_BYTES)
    if expected != found.digest():
        text = f"expected sha256 {_go_format(expected)}, got {_go_format(found.digest())}"
        raise _refusal(text, source)


def _refusal(text: str, source: ByteSource) -> SnapshotRefused:
    """etcdutl's message, followed by the cause if the file is truncated."""
    return SnapshotRefused("; ".join(filter(None, (text, truncation(source)))))


def truncation(source: ByteSource) -> str:
    """Describe a file that lacks its end; empty for any other file.

    A file that lacks exactly its digest cannot be told from a copy of a member's database.
    """
    meta = decode_meta(source.read(0, META_BYTES))
    if source.size < META_BYTES:
        why = f"or is no snapshot: it has only {source.size} bytes"
    elif meta is None:
        return ""
    elif source.size < (needed := meta.pages * meta.page_bytes):
        why = f"at {source.size} of at least {needed} bytes"
    elif 0 < source.size % SECTOR_BYTES < DIGEST_BYTES:
        why = "within its hash"
    else:
        return ""
    return f"the file is truncated {why}, so copy it again or use another snapshot"


def _go_format(digest: bytes) -> str:
    """Format bytes as Go prints them."""
    return f"[{' '.join(map(str, digest))}]"


def open_database(source: ByteSource) -> BoltReader:
    """Open the database in a snapshot file.  Raises BoltCorrupt."""
    return BoltReader(source, database_size(source))


def status_of(source: ByteSource) -> Status:
    """Read every row, and summarize the file.

    Raises:
        BoltCorrupt: the file is damaged.
        SnapshotRefused: its pages do not add up, or the digest is wrong.
    """
    if has_digest(source):
        check_digest(source)
    reader = open_database(source)
    checksum, revision, version, rows = 0, 0, "", 0
    alive: set[bytes] = set()
    for name in reader.buckets:
        checksum = crc32c(name, checksum)
        for leaf in reader.leaves(name):
            checksum = crc32c(b"".join(chain.from_iterable(leaf)), checksum)
            rows += len(leaf)
            if name == KEY.encode() and leaf:
                revision = _count(leaf, alive)
            elif name == META.encode():
                version = dict(leaf).get(STORAGE_VERSION, version.encode()).decode(errors="replace")
    defects = reader.unaccounted()
    if defects:
        raise SnapshotRefused(
            f"snapshot file integrity check failed. {len(defects)} errors found.\n"
            + "\n".join(defects[:MAX_DEFECTS])
        )
    return Status(checksum, revision, len(alive), reader.size, version, rows)


def _count(rows: list[Row], alive: set[bytes]) -> int:
    """Apply rows of bucket KEY to the set of live keys, and return the last revision."""
    check_keys(rows)
    for row, keyvalue in rows:
        if is_tombstone(row):
            alive.discard(key_of(keyvalue))
        else:
            alive.add(key_of(keyvalue))
    last_row, _ = rows[-1]
    revision, _, _ = parse_row_key(last_row)
    return revision
