"""The file `member/lease-ttls`, which carries a member's soft checkpoints over a restart.

The file only repeats what the log has said, and counts only next to that log; see
`actors/lease/soft_checkpoints.py`.  So it may be outdated, missing or damaged, and a failure to
write it stops nothing.  It exists only while there are soft checkpoints.

    8 bytes    the index of a log entry, at or before the database's last one
    8 bytes    the digest of that entry's request
    8 bytes    the term of the checkpoints
    8 bytes    the clock of that term's leader
    16 bytes   for each lease: its id, and its expiry on that clock
    4 bytes    CRC-32C of all before
"""

import os.path
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import chain, starmap
from struct import Struct

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.kernel import Executor
from trioetcd.actors.lease.soft_checkpoints import Record, Saved, SoftCheckpoints
from trioetcd.actors.wal.disk import Disk, read_file, write_file
from trioetcd.actors.wal.segments import LogCorrupt
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.server.errors import describe_os_error
from trioetcd.server.storage.data_directory import Paths
from trioetcd.wire.support.crc import crc32c
from trioetcd.wire.support.log import Log

SAVE_SECONDS = 10.0  # between two writes; a startup reads the log of this time again

_HEADER, _LEASE, _CRC = Struct("<QQQq"), Struct("<qq"), Struct("<I")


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
        with suppress(OSError, LogCorrupt, DecodeError):
            if saved := decode(read_file(self.disk, self.paths.lease_ttls)):
                slices = committed_entries(self.disk, self.paths.wal, saved.index, index, term)
                with closing(slices):
                    if self.checkpoints.resume(saved, chain.from_iterable(slices)):
                        self._saved = saved
        return self._saved is not None

    def discard(self) -> None:
        """Remove the file at a startup that does not use it.  Blocks."""
        try:
            remove_lease_file(self.disk, self.paths)
        except OSError as error:
            self._warn(error)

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
                try:
                    await self.executor.run(self._store, saved)
                except OSError as error:
                    self._warn(error)
                else:
                    self._saved, self._has_failed = saved, False

    def _store(self, saved: Saved | None) -> None:
        path = self.paths.lease_ttls
        if saved is None:
            remove_lease_file(self.disk, self.paths)
        else:
            write_file(self.disk, path, f"{path}.tmp", [encode(saved)])

    def _warn(self, error: OSError) -> None:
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


def encode(saved: Saved) -> bytes:
    record = saved.record
    header = _HEADER.pack(saved.index, saved.digest, record.term, record.clock)
    data = header + b"".join(starmap(_LEASE.pack, record.expiries.items()))
    return data + _CRC.pack(crc32c(data))


def decode(file: bytes) -> Saved | None:
    """Return None if the file is damaged."""
    data, crc = file[: -_CRC.size], file[-_CRC.size :]
    leases = data[_HEADER.size :]
    if not leases or len(leases) % _LEASE.size or crc != _CRC.pack(crc32c(data)):
        return None
    index, digest, term, clock = _HEADER.unpack_from(data)
    return Saved(index, digest, Record(term, clock, dict(_LEASE.iter_unpack(leases))))
