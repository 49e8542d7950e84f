"""Applies the entries that a stopped member's database lacks, for a new cluster.

A log records its commit index late, so an entry after that index may have been acknowledged.  The
whole log is therefore applied, as if the member had become the leader.  Of all members, the one
whose last entry has the highest term and index has every committed entry.  Its other entries are
writes whose outcome no client has learned, so they may take effect.

Changes of the membership are skipped, committed or not, because a new cluster has its own members.
Source: Raft thesis §3.6.1.
"""

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from trioetcd.actors.apply.v2_request import UnknownEntry, v2_of
from trioetcd.actors.backend.engine import Engine, Row
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.backup.layout import is_request
from trioetcd.actors.raft.types import ConfState, Entry
from trioetcd.actors.snapshot.transfer import store_all
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.reader import LogContents, read_log, snapshot_records
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.offline.migration.errors import CannotMove, LogDoesNotContinue
from trioetcd.server.offline.scratch import scratch_directory
from trioetcd.server.storage.offline_state import OfflineState


@dataclass(frozen=True)
class LogTail:
    """The requests in a log that its database lacks, and the position of the last entry."""

    requests: list[Entry]
    commit: int
    last_term: int
    last_index: int

    @property
    def uncommitted(self) -> int:
        """The number of requests that the log does not record as committed."""
        return sum(entry.index > self.commit for entry in self.requests)


def read_since_snapshot(disk: Disk, wal: str) -> LogContents:
    """Read a log from its newest committed snapshot on, whether or not that has a file.

    Raises LogCorrupt or SegmentsBroken.
    """
    for record in snapshot_records(disk, wal):
        log = read_log(disk, wal, record)
        if record.index <= log.hard_state.commit:
            return log
    return read_log(disk, wal, SnapshotRecord(0, 0))


def tail_after(log: LogContents, applied: int, applied_term: int) -> LogTail:
    """Return what follows the database's last entry.  `applied_term` is 0 if it is unknown.

    Raises:
        LogDoesNotContinue
    """
    start, commit = log.snapshot, log.hard_state.commit
    if applied < start.index:
        raise LogDoesNotContinue(
            f"the database includes log entry {applied}, but the log begins after {start.index}"
        )
    terms = [start.term, *(entry.term for entry in log.entries)]
    if applied > log.last_index:  # etcd may apply an entry before its own log has it
        return LogTail([], applied, max(applied_term, terms[-1]), applied)
    if applied_term not in (0, terms[applied - start.index]):  # a later leader has replaced it
        raise LogDoesNotContinue(
            f"the log and the database disagree on the term of entry {applied}"
        )
    requests = list(filter(is_request, log.entries[applied - start.index :]))
    return LogTail(requests, commit, terms[-1], log.last_index)


@contextmanager
def replayed(rows: Iterable[tuple[str, list[Row]]], tail: LogTail) -> Iterator[Engine]:
    """Yield a temporary database that has these rows, with the requests applied to them.

    Raises:
        CannotMove: a request is of an unknown kind.
        BackupError: there is no temporary space.
    """
    with (
        scratch_directory() as directory,
        closing(LMDBEngine(Path(directory), fsync=False)) as engine,
    ):
        store_all(engine, rows)
        settings = NodeSettings()
        times = settings.election_timeout, settings.heartbeat_interval
        offline = OfflineState(engine, 0, ConfState(), *times)
        for entry in tail.requests:
            _apply(offline, entry)
        offline.free_state()
        engine.sync()  # only a sync reports that a write has failed
        yield engine


def _apply(offline: OfflineState, entry: Entry) -> None:
    try:
        offline.apply([entry])
    except UnknownEntry as error:
        request = v2_of(entry.data)
        if request is None or not request.Method:  # as in a snapshot, v2 keys are left out
            raise CannotMove(str(error)) from error
    offline.compact()
