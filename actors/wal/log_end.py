"""The file `member/log-end`: how far the log had been synced a moment ago.

A log that was cut, or replaced by an older copy, looks complete by itself.  This file is a witness
against it that does not depend on the database.  It may be behind the log, but is never ahead.

    8 bytes   sequence number of a segment
    8 bytes   offset in it
    4 bytes   CRC-32C of the log's metadata and these numbers
"""

from contextlib import closing
from struct import Struct
from typing import NamedTuple

from trioetcd.actors.wal.disk import Disk, read_file, write_file
from trioetcd.wire.support.crc import crc32c

_RECORD = Struct("<QQI")


class LogEnd(NamedTuple):
    """A position in the log; later ones compare greater."""

    sequence: int = 0
    offset: int = 0

    @property
    def is_abandonment(self) -> bool:
        """Whether it names a segment that was never begun; see `LogWriter.abandon`."""
        return self.sequence > 0 and self.offset == 0


def read_end(disk: Disk, path: str, metadata: bytes) -> LogEnd:
    """The recorded position, or the log's beginning if the file proves nothing.

    That is so if it is missing, unreadable or damaged, or belongs to the log of another member.
    """
    try:
        data = read_file(disk, path)[: _RECORD.size]
    except OSError:
        return LogEnd()
    end = LogEnd(*_RECORD.unpack(data.ljust(_RECORD.size, b"\0"))[:2])
    return end if data == _encode(end, metadata) else LogEnd()


def write_end(disk: Disk, path: str, metadata: bytes, end: LogEnd) -> None:
    """Record a position durably.  Blocks.

    The record lies within one sector, so it is overwritten in place, which needs no disk space.
    """
    try:
        file = disk.append(path, 0)
    except FileNotFoundError:
        write_file(disk, path, f"{path}.tmp", [_encode(end, metadata)])
        return
    with closing(file):
        file.write(_encode(end, metadata))
        file.datasync()


def _encode(end: LogEnd, metadata: bytes) -> bytes:
    return _RECORD.pack(*end, crc32c(metadata + _RECORD.pack(*end, 0)))
