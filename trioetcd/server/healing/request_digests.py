"""Digests of the requests in the log, which show whether a replica continues a voter's history.

Voters that were set back to old disks use terms, indexes and ids again, so raft would append to a
replica that has what they have lost.  Requests differ even then, since each has an id of its own.
"""

from __future__ import annotations

from contextlib import closing, suppress
from functools import lru_cache, partial

from google.protobuf.message import DecodeError

from trioetcd.actors.cluster.change_checks import MAX_REPLICAS
from trioetcd.actors.cluster.origin import digest
from trioetcd.actors.kernel import Worker
from trioetcd.actors.raft.core.log import Log
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt
from trioetcd.actors.wal.tail import committed_entries


class RequestDigests:
    def __init__(self, log: Log, disk: Disk, directory: str, worker: Worker) -> None:
        self._log = log
        self._worker = worker
        # A replica that is refused calls again and again.
        self._on_disk = lru_cache(MAX_REPLICAS)(partial(_read_digest, disk, directory))

    def last(self) -> tuple[int, int]:
        """The index and digest of the last committed request; zeros if none is in memory."""
        for index in range(self._log.committed, self._log.offset, -1):
            if data := self._data(index):
                return index, digest(data)
        return 0, 0

    async def differs(self, index: int, theirs: int) -> bool:
        """Whether this log has another entry at `index`; False if it has dropped that entry."""
        if index > self._log.last_index:
            return True
        if index > self._log.offset:
            return digest(self._data(index)) != theirs
        return index > 0 and await self._worker.run(self._on_disk, index) not in (None, theirs)

    def _data(self, index: int) -> bytes:
        return self._log.slice(index, index, 0, 1)[0].data


def _read_digest(disk: Disk, directory: str, index: int) -> int | None:
    with (
        suppress(LogCorrupt, DecodeError, OSError),  # the replica then needs a snapshot anyway
        closing(committed_entries(disk, directory, index, 0, 0)) as slices,
    ):
        for first, *_ in filter(None, slices):
            return digest(first.data) if first.index == index else None
    return None
