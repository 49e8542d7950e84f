"""Reads and writes `.snap` files, which record up to which entry the database is complete.

A file is a snappb.snapshot, a CRC-32C over a raftpb.Snapshot. The state itself is in the database,
so the snapshot's data are empty, as etcd's are for v3. A file is valid only if the log has a record
of it, too, since that is written after the file.
Source: etcd server/etcdserver/api/snap/snapshotter.go.
"""

import re
from collections.abc import Iterator
from contextlib import suppress

from google.protobuf.message import DecodeError

from trioetcd.actors.raft.types import ConfChangeMalformed, ConfState, Snapshot, SnapshotMetadata
from trioetcd.actors.wal.disk import Disk, write_file
from trioetcd.actors.wal.records import conf_state_message
from trioetcd.wire.pb import raftpb, snappb
from trioetcd.wire.support.crc import crc32c

_NAME = re.compile(r"[0-9a-f]{16}-([0-9a-f]{16})\.snap")
_SCRATCH = ".tmp"
_MAX_BYTES = 64 << 20  # of one file; etcd's files, which contain a v2 store, are far smaller


class SnapshotBroken(Exception):
    """A snapshot file or stream is damaged."""


def name_of(metadata: SnapshotMetadata) -> str:
    """Name of the file for this snapshot."""
    return f"{metadata.term:016x}-{metadata.index:016x}.snap"


def save(disk: Disk, directory: str, snapshot: Snapshot, *, access_of: str = "") -> None:
    """Write a snapshot file completely or not at all; durable when this returns. Blocks.

    With `access_of`, it has the mode and the owner of that file before it has its name.
    """
    path = f"{directory}/{name_of(snapshot.metadata)}"
    if access_of:
        disk.create(path + _SCRATCH, 0).close()
        disk.copy_access(access_of, path + _SCRATCH)
    write_file(disk, path, path + _SCRATCH, [marshal(snapshot)])


def marshal(snapshot: Snapshot) -> bytes:
    """Encode a snapshot file."""
    index, term, conf_state = snapshot.metadata
    metadata = raftpb.SnapshotMetadata(
        conf_state=conf_state_message(conf_state), index=index, term=term
    )
    data = raftpb.Snapshot(data=snapshot.data, metadata=metadata).SerializeToString()
    return snappb.snapshot(crc=crc32c(data), data=data).SerializeToString()


def read(disk: Disk, path: str) -> Snapshot:
    """Read a snapshot file.

    Raises:
        SnapshotBroken: the file is damaged.
    """
    file = disk.open(path)
    try:
        framed = file.read(0, _MAX_BYTES)
    finally:
        file.close()
    try:
        frame = snappb.snapshot.FromString(framed)
        if not frame.data or crc32c(frame.data) != frame.crc:
            raise SnapshotBroken(f"{path}: crc mismatch")
        parsed = raftpb.Snapshot.FromString(frame.data)
        conf_state = ConfState.unmarshal(parsed.metadata.conf_state.SerializeToString())
    except (DecodeError, ConfChangeMalformed) as error:
        raise SnapshotBroken(f"{path}: {error}") from error
    metadata = SnapshotMetadata(parsed.metadata.index, parsed.metadata.term, conf_state)
    return Snapshot(metadata, parsed.data)


def newest_first(disk: Disk, directory: str) -> Iterator[Snapshot]:
    """Read the undamaged snapshots, newest first."""
    for name in reversed(names_in(disk, directory)):
        with suppress(SnapshotBroken):
            yield read(disk, f"{directory}/{name}")


def tidy(disk: Disk, directory: str) -> list[SnapshotMetadata]:
    """Rename damaged files to `.broken`, and list the intact ones."""
    intact = []
    for path in (f"{directory}/{name}" for name in names_in(disk, directory)):
        try:
            intact.append(read(disk, path).metadata)
        except SnapshotBroken:
            disk.rename(path, path + ".broken")
    return intact


def purge(disk: Disk, directory: str, index: int, keep: int) -> list[str]:
    """Remove all but the newest `keep` (0: keep all) files up to `index`, and return their names.

    `index` is that of a valid snapshot. Later files may be invalid: a leader's snapshot whose
    installation was interrupted must not displace the one that is needed.
    """
    names = [name for name in names_in(disk, directory) if _index_of(name) <= index]
    removed = names[:-keep] if keep else []
    for name in removed:
        disk.unlink(f"{directory}/{name}")
    return removed


def names_in(disk: Disk, directory: str) -> list[str]:
    """The names of the snapshot files, oldest first."""
    names = [name for name in disk.list(directory) if _NAME.fullmatch(name)]
    return sorted(names, key=_index_of)


def _index_of(name: str) -> int:
    match = _NAME.fullmatch(name)
    return int(match[1], 16) if match else -1
