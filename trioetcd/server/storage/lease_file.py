"""The file `member/lease-ttls`, which carries a member's soft checkpoints over a restart.

The file only repeats what the log has said, and counts only next to that log; see
`actors/lease/soft_checkpoints.py`.  So it may be outdated, missing or damaged, and a failure to
write it stops nothing.  It exists only while there are soft checkpoints.

If a copy of the whole data directory is put back, the log is as old as the file, and lacks the
clears of later renewals.  So the file contains its own stamp, and a copy of it does not count.

    8 bytes    the file's inode
    8 bytes    the time of its creation, as a floating-point number
    8 bytes    the index of a log entry, at or before the database's last one
    8 bytes    the digest of that entry's request
    8 bytes    the term of the checkpoints
    8 bytes    the clock of that term's leader
    16 bytes   for each lease: its id, and its expiry on that clock
    4 bytes    CRC-32C of all before
"""

import os.path
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import chain, starmap
from struct import Struct

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.kernel import Executor
from trioetcd.actors.lease.soft_checkpoints import Record, Saved, SoftCheckpoints
from trioetcd.actors.wal.disk import Disk, Stamp, read_file, write_file
from trioetcd.actors.wal.segments import LogCorrupt
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.server.errors import describe_os_error
from trioetcd.server.storage.data_directory import Paths
from trioetcd.wire.support.crc import crc32c
from trioetcd.wire.support.log import Log

SAVE_SECONDS = 10.0  # between two writes; a startup reads the log of this time again
# From the creation of the file until it has its name.  If it was changed later, it may be a copy
# that has got the same inode, since file systems use free inodes again.
WRITE_SECONDS = 1.0

_HEADER, _LEASE, _CRC = Struct("<QdQQQq"), Struct("<qq"), Struct("<I")


@dataclass
class LeaseFile:
    checkpoints: SoftCheckpoints
    disk: Disk
    paths: Paths
    executor: Executor
    flush: Callable[[], Awaitable[int]]  # commits the database, and returns its log index
    log: Log
    _saved: Saved | None = None  # what the file has, if there is one
    _has_failed: bool = False
    _idle: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)  # for `run`

    def resume(self, index: int, term: int) -> bool:
        """Continue the file's checkpoints up to the database's last entry, if possible.  Blocks."""
        path = self.paths.lease_ttls
        with suppress(OSError, LogCorrupt, DecodeError):
            if saved := decode(read_file(self.disk, path), self.disk.stamp(path)):
                slices = committed_entries(self.disk, self.paths.wal, saved.index, index, term)
                with closing(slices):
                    if self.checkpoints.resume(saved, chain.from_iterable(slices)):
                        self._saved = saved
        if self._saved is not None:
            # rsync would not replace a file that equals its copy, but would replace the log.
            with self._warning_of_failure():
                self._store(self._saved)
        return self._saved is not None

    def discard(self) -> None:
        """Remove the file at a startup that does not use it.  Blocks."""
        with self._warning_of_failure():
            remove_lease_file(self.disk, self.paths)

    def leases_changed(self) -> None:
        if self.checkpoints.has_long_leases:
            self._idle.unpark_all()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        task_status.started()
        while True:
            if self._saved is None and not self.checkpoints.has_long_leases:
                await self._idle.park()
            await trio.sleep(SAVE_SECONDS)
            saved = self.checkpoints.save()
            if saved != self._saved and (saved is None or await self.flush() >= saved.index):
                with self._warning_of_failure():
                    await self.executor.run(self._store, saved)
                    self._saved, self._has_failed = saved, False

    def _store(self, saved: Saved | None) -> None:
        path = self.paths.lease_ttls
        temporary = f"{path}.tmp"
        if saved is None:
            remove_lease_file(self.disk, self.paths)
        else:
            write_file(self.disk, path, temporary, self._contents(saved, temporary))

    def _contents(self, saved: Saved, path: str) -> Iterator[bytes]:
        """A generator, so that it runs only once the file exists."""
        yield encode(saved, self.disk.stamp(path))

    @contextmanager
    def _warning_of_failure(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if not self._has_failed:
                self.log.warning(
                    "failed to update the remaining TTLs on disk; long leases may last longer",
                    error=describe_os_error(error),
                )
            self._has_failed = True


def remove_lease_file(disk: Disk, paths: Paths) -> None:
    """Remove the file if it exists; durable when this returns."""
    if os.path.basename(paths.lease_ttls) in disk.list(paths.member):
        disk.unlink(paths.lease_ttls)
        disk.sync_directory(paths.member)


def encode(saved: Saved, created: Stamp) -> bytes:
    record = saved.record
    header = _HEADER.pack(*created, saved.index, saved.digest, record.term, record.clock)
    data = header + b"".join(starmap(_LEASE.pack, record.expiries.items()))
    return data + _CRC.pack(crc32c(data))


def decode(file: bytes, stamp: Stamp) -> Saved | None:
    """Return None if the file is damaged, or if its present stamp may be that of a copy."""
    data, crc = file[: -_CRC.size], file[-_CRC.size :]
    leases = data[_HEADER.size :]
    if not leases or len(leases) % _LEASE.size or crc != _CRC.pack(crc32c(data)):
        return None
    inode, created_at, index, digest, term, clock = _HEADER.unpack_from(data)
    if stamp.inode != inode or not 0 <= stamp.changed_at - created_at <= WRITE_SECONDS:
        return None
    return Saved(index, digest, Record(term, clock, dict(_LEASE.iter_unpack(leases))))
