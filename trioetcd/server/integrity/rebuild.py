"""Rebuilds a member's database from its log, by applying the committed entries again.

Segments outlive their snapshots (`--max-wals`), so a log often begins with the first entry.
"""

from collections import deque
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import chain

from google.protobuf.message import DecodeError

from trioetcd.actors.apply.v2_request import UnknownEntry
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CONF_STATE, MEMBERS, META
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.cluster.member import conf_state_from_json, format_id
from trioetcd.actors.raft.core.errors import ConfChangeRefused
from trioetcd.actors.raft.types import ConfState, Entry, SnapshotMetadata
from trioetcd.actors.snapshot.recovery import Recovered, recover
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.records import Kind, parse_state
from trioetcd.actors.wal.segments import (
    LogCorrupt,
    SegmentsBroken,
    SegmentScan,
    contiguous_tail,
    segments,
)
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.storage.disk_policy import lack_of_room, second_database_room
from trioetcd.server.storage.offline_state import OfflineState

FIRST_TERM = 1  # of the entries that add the first members; it has no election


class CannotRebuild(Exception):
    """The log does not lead to the wanted state; the message says why."""


@dataclass(frozen=True)
class Rebuilder:
    """Applies the log in `directory` to a database.  Its methods block and raise CannotRebuild."""

    disk: Disk
    directory: str
    cluster_id: int
    settings: NodeSettings

    def rebuild(self, engine: Engine, index: int, term: int) -> Generator[SnapshotMetadata | None]:
        """Build the state after a committed entry next to `engine`, which keeps it for `adopt`.

        Yields None after each slice of the work, and at last the position.
        """
        with _explained():
            self._require_beginning()
            self._require_room(min(engine.size_in_use(), engine.size()))
            rebuilt = engine.receive(0, is_rebuilt=True)
            try:
                conf_state = yield from self._apply(rebuilt, index, term)
            except BaseException:
                engine.discard(rebuilt)
                raise
            engine.keep(rebuilt, index)
        yield SnapshotMetadata(index, term, conf_state)

    def replace_database(self, backend: Backend, own: int, recovered: Recovered) -> None:
        """Give a starting member the state after its committed entries, at once.

        The old database stays where it is until the new one is durable.
        """
        engine, (index, term, _) = backend.engine, recovered.position
        if committed := recovered.entries[: max(recovered.hard_state.commit - index, 0)]:
            index, term = committed[-1].index, committed[-1].term
        try:
            deque(self.rebuild(engine, index, term), 0)
        except CannotRebuild:
            if backend.get(MEMBERS, format_id(own).encode()) is None:
                raise
            with _explained():  # an intact, older database of this member needs less of the log
                deque(self._apply(engine, index, term), 0)
        else:
            engine.quarantine()
            engine.adopt(index)
        backend.reload()

    def _require_beginning(self) -> None:
        require_beginning(self.disk, self.directory)

    def _require_room(self, size: int) -> None:
        require_room(self.disk, f"{self.settings.data_dir or ''}/member/snap", size)

    def _apply(self, engine: Engine, index: int, term: int) -> Generator[None, None, ConfState]:
        settings, stored = self.settings, engine.get(META, CONF_STATE)
        offline = OfflineState(
            engine,
            self.cluster_id,
            ConfState() if stored is None else conf_state_from_json(stored),
            settings.election_timeout,
            settings.heartbeat_interval,
            release=settings.release,
        )
        for entries in self._entries_after(offline.rows, index, term):
            if entries:
                offline.apply(entries)
                offline.compact()
                self._require_room(offline.rows.pending_bytes)
            yield
        offline.commit()
        return offline.conf_state

    def _entries_after(self, rows: Backend, index: int, term: int) -> Iterator[list[Entry]]:
        """Slices of the entries after the database's last one, whose term the log must confirm."""
        start, start_term = rows.applied_index, rows.applied_term
        first = wanted = max(start, 1)
        with closing(committed_entries(self.disk, self.directory, first, index, term)) as slices:
            for entries in slices:
                for entry in entries:
                    if entry.index != wanted:
                        raise CannotRebuild(f"the log lacks entry {wanted}")
                    if entry.index == start and entry.term != start_term:
                        raise CannotRebuild(
                            f"the log and the database disagree on the term of entry {start}"
                        )
                    wanted += 1
                yield [entry for entry in entries if entry.index > start]
        if not index or (rows.applied_index, rows.applied_term) != (index, term):
            raise CannotRebuild(f"the log lacks entry {wanted}")


def require_beginning(disk: Disk, directory: str) -> None:
    """Check that a log begins with a cluster that had no data.  Raises CannotRebuild."""
    found = contiguous_tail(segments(disk.list(directory)))
    if not found or found[0].first_index > 1:
        raise CannotRebuild("the log's first segments have been removed")
    path = f"{directory}/{found[0].name}"
    with _explained(), closing(SegmentScan(disk, path, None, is_last=True)) as scan:
        states = (parse_state(data) for kind, _, data in scan.records() if kind == Kind.STATE)
        state = next(states, None)
    if state is None:
        raise CannotRebuild(f"{path} has no hard state")
    # `snapshot restore` writes a vote in the first term, and so does etcd's.
    if state.term == FIRST_TERM and state.vote:
        raise CannotRebuild("the log begins at a snapshot restore, so it lacks the restored data")


def require_whole_log(disk: Disk, wal: str, snap: str) -> None:
    """Check that a log has all entries, without applying them.  Raises CannotRebuild."""
    require_beginning(disk, wal)
    with _explained():
        index, term, _ = recover(disk, wal, snap).position  # this reads all entries after it
        wanted = 1
        with closing(committed_entries(disk, wal, 1, index, term)) as slices:
            for entry in chain.from_iterable(slices):
                if entry.index != wanted:
                    break
                wanted += 1
    if wanted <= index:
        raise CannotRebuild(f"the log lacks entry {wanted}")


def require_room(disk: Disk, snap: str, size: int) -> None:
    """Check that a second database of `size` bytes fits.  Raises CannotRebuild."""
    space = disk.space(snap)
    room = size if space is None else second_database_room(space)
    if lack := lack_of_room("a second database", snap, size, room):
        raise CannotRebuild(lack)


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except (LogCorrupt, SegmentsBroken, OSError, UnknownEntry) as error:
        raise CannotRebuild(str(error)) from error
    except (DecodeError, ConfChangeRefused, ValueError) as error:
        raise CannotRebuild(f"the log has a record that cannot be applied: {error}") from error
