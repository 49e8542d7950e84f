"""Decides at startup whether a member's log holds all that the member has acknowledged.

The log's own records show most damage.  One that was cut at a record, or replaced by an older copy,
needs a witness: the file `log-end`, the database, or a snapshot file.  Without any witness it
counts as incomplete.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CONF_STATE, META
from trioetcd.actors.cluster.member import conf_state_from_json
from trioetcd.actors.cluster.origin import FIRST_TERM
from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.types import ConfState, Snapshot, SnapshotMetadata, conf_change_of
from trioetcd.actors.snapshot import files
from trioetcd.actors.snapshot.recovery import Recovered, recover
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.log_end import LogEnd, read_end
from trioetcd.actors.wal.reader import read_past_damage
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.pb import etcdserverpb


@dataclass(frozen=True)
class Paths:
    """The layout of a data directory: etcd's, and two files more."""

    member: str
    wal: str

    @classmethod
    def of(cls, settings: NodeSettings) -> Paths:
        member = f"{settings.data_dir or ''}/member"
        return cls(member, str(settings.wal_dir or f"{member}/wal"))

    @property
    def snap(self) -> str:
        return f"{self.member}/snap"

    @property
    def log_end(self) -> str:
        return f"{self.member}/log-end"

    @property
    def identity(self) -> str:
        return f"{self.member}/identity"


def applied_position(backend: Backend) -> SnapshotMetadata:
    """The last entry in the database, and the configuration there."""
    stored = backend.get(META, CONF_STATE)
    conf_state = ConfState() if stored is None else conf_state_from_json(stored)
    return SnapshotMetadata(backend.applied_index, backend.applied_term, conf_state)


def is_foreign(backend: Backend, recovered: Recovered) -> bool:
    """Whether the database names none of the members that the log does."""
    in_database = set(Configuration.of(applied_position(backend).conf_state).members)
    in_log = {etcdserverpb.Metadata.FromString(recovered.metadata).NodeID}
    in_log.update(Configuration.of(recovered.position.conf_state).members)
    for entry in recovered.entries:
        if entry.type and entry.data:
            in_log.update(change.node_id for change in conf_change_of(entry).as_v2().changes)
    return bool(in_database) and in_database.isdisjoint(in_log) and not recovered.log.omitted


def require_whole(
    disk: Disk, paths: Paths, recovered: Recovered, backend: Backend, needs_witness: bool
) -> None:
    """Check the log against its witnesses.

    Raises:
        LogCorrupt, SegmentsBroken: the log has had more than it has, or may have.
    """
    log, recorded = recovered.log, read_end(disk, paths.log_end, recovered.metadata)
    path = f"{paths.wal}/{log.segments[-1].name}"
    if recorded.sequence > log.position.sequence:
        raise SegmentsBroken(
            f"{paths.wal} lacks the segment {recorded.sequence:016x}-*.wal: it is missing, or the "
            "log was found incomplete earlier"
        )
    if recorded > log.position:
        raise LogCorrupt(path, log.end, f"it was synced up to offset {recorded.offset}, but ends")
    index, term, _ = applied_position(backend)
    if not index and recorded == LogEnd():
        if needs_witness and (log.hard_state.term > FIRST_TERM or backend.engine.damage):
            raise SegmentsBroken(
                f"{path} may be cut or an older copy: the database and {paths.log_end}, which "
                "would show that, are both missing or damaged"
            )
        # The weakest witness: the file of a leader's snapshot is saved before the log has it.
        newest = next(files.newest_first(disk, paths.snap, tidy=False), None)
        index = 0 if newest is None else newest.metadata.index
    if is_foreign(backend, recovered):
        return
    if index > log.last_index:
        why = f"{paths.snap} includes entry {index}, but the log ends with {log.last_index}"
        raise LogCorrupt(path, log.end, why)
    if term and index > log.snapshot.index:
        found = log.entries[index - log.snapshot.index - 1].term
        if found != term:
            why = f"entry {index} is of term {found} here, but of {term} in the database; it ends"
            raise LogCorrupt(path, log.end, why)


def skip_damage(disk: Disk, paths: Paths, metadata: bytes, backend: Backend) -> Recovered | None:
    """Begin the log anew behind its damage, if the database has all before; else return None."""
    position = applied_position(backend)
    if not (position.term and position.conf_state.voters):
        return None
    record = SnapshotRecord(*position)
    rest = read_past_damage(disk, paths.wal, metadata, record)
    if rest is None or rest.position < read_end(disk, paths.log_end, metadata):
        return None
    files.save(disk, paths.snap, Snapshot(position))
    state = rest.hard_state._replace(commit=max(rest.hard_state.commit, position.index))
    with closing(LogWriter.without_log(disk, paths.wal, metadata, rest.position)) as writer:
        writer.restart(record, rest.entries, state)
    return recover(disk, paths.wal, paths.snap)
