"""The opened storage of a member, as its startup hands it to the running member."""

from contextlib import suppress
from dataclasses import dataclass, field

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CONF_STATE, FINISHED_COMPACTION, META
from trioetcd.actors.cluster.member import conf_state_from_json
from trioetcd.actors.mvcc.checks import DEFAULT_QUOTA_BYTES
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.types import NO_SNAPSHOT, ConfState, Entry, HardState, SnapshotMetadata
from trioetcd.actors.wal.disk import Disk, DiskFull
from trioetcd.actors.wal.log_end import LogEnd, write_end
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.server.healing.identity import Identity, read_identity, store_identity
from trioetcd.server.storage.data_directory import Paths
from trioetcd.server.storage.lease_file import remove_lease_file
from trioetcd.wire.go import show_size
from trioetcd.wire.support.log import Log

JUMP_NOTE = b"revision-jump"  # the context of an entry; see `startup/forced_jump.py`


@dataclass
class Storage:
    """A member's log and database, and what raft needs to continue from them."""

    identity: Identity
    log_writer: LogWriter
    backend: Backend
    disk: Disk
    paths: Paths
    hard_state: HardState
    entries: list[Entry] = field(default_factory=list)  # after `log_start`; see `take_entries`
    snapshot: SnapshotMetadata = NO_SNAPSHOT  # the newest one in the log
    log_start: SnapshotMetadata = NO_SNAPSHOT  # that snapshot, or a later entry that is applied
    conf_state: ConfState = field(default_factory=ConfState)  # of the last applied entry
    is_new: bool = False
    alone_until: int = 0  # after --force-new-cluster, no member is contacted before this index
    rebuilt_after: str = ""  # the damage for which this startup has rebuilt the database
    lost: str = ""  # why the log is incomplete; the member then starts from its database alone
    is_copy: bool = False  # the files of a voter fit together, but `log-end` shows later writes

    @property
    def member_id(self) -> int:
        return self.identity.member_id

    @property
    def cluster_id(self) -> int:
        return self.identity.cluster_id

    @property
    def snapshot_directory(self) -> str:
        return self.paths.snap

    @property
    def has_unfinished_force(self) -> bool:
        """Whether the log ends with the note of a force, and no election has followed it."""
        return any(
            last.type and last.data.endswith(JUMP_NOTE) and last.term == self.hard_state.term
            for last in self.entries[-1:]
        )

    def record_end(self, end: LogEnd) -> None:
        """Record how far the log is synced.  Blocks."""
        write_end(self.disk, self.paths.log_end, self.log_writer.metadata, end)

    def record_identity(self) -> None:
        """Write the two files that describe the log.  Blocks.

        `log-end` comes last, because it is what shows that other files are from a later log.
        """
        if self.is_copy:  # the later log may have had renewals
            remove_lease_file(self.disk, self.paths)
        if read_identity(self.disk, self.paths.identity) != self.identity:
            with suppress(DiskFull):  # the running member tries again
                store_identity(self.disk, self.paths.identity, self.identity.encode())
        if not self.lost:  # else it counts again if it comes back, as when its disk is mounted
            with suppress(DiskFull):  # the record may lag behind the log
                self.record_end(self.log_writer.end)

    def take_entries(self) -> list[Entry]:
        """Hand over the entries, so that their memory is freed when raft drops them."""
        entries, self.entries = self.entries, []
        return entries

    def close(self) -> None:
        """Close the log; the database belongs to the `DataDirectory`."""
        with suppress(OSError):  # the file is then a moment behind, as after a crash
            if not self.log_writer.is_abandoned:
                self.record_end(self.log_writer.end)
        self.log_writer.close()


def applied_position(backend: Backend) -> SnapshotMetadata:
    """The last entry in the database, and the configuration there."""
    stored = backend.get(META, CONF_STATE)
    conf_state = ConfState() if stored is None else conf_state_from_json(stored)
    return SnapshotMetadata(backend.applied_index, backend.applied_term, conf_state)


# -- Log lines at startup, with the messages of etcd


def log_recovered(storage: Storage, store: Store, log: Log) -> None:
    """Log what a starting member has found on its disk."""
    cluster_id = f"{storage.cluster_id:x}"
    if storage.is_new:
        log.info("starting local member", cluster_id=cluster_id)
        return
    engine = storage.backend.engine
    size, in_use = engine.size(), engine.size_in_use()
    log.info(
        "recovered v3 backend",
        backend_size_bytes=size,
        backend_size=show_size(size),
        backend_size_in_use_bytes=in_use,
        backend_size_in_use=show_size(in_use),
    )
    if store.finished_compaction > 0:
        log.info(
            "restored last compact revision",
            meta_bucket_name_key=FINISHED_COMPACTION.decode(),
            restored_compact_revision=store.finished_compaction,
        )
    log.info("kvstore restored", current_rev=store.revision)
    if store.is_compaction_due:
        log.info("resume scheduled compaction", scheduled_compact_revision=store.compact_revision)
    message = "forcing restart member" if storage.alone_until else "restarting local member"
    log.info(message, cluster_id=cluster_id, commit_index=storage.hard_state.commit)


def log_quota(size: int, log: Log) -> None:
    """`size` in bytes; 0: etcd's default, negative: none."""
    name = "kv"  # etcd has a quota for each service, and logs the first
    if size < 0:
        log.info("disabled backend quota", quota_name=name, quota_size_bytes=size)
        return
    message = "enabled backend quota" if size else "enabled backend quota with default value"
    size = size or DEFAULT_QUOTA_BYTES
    log.info(message, quota_name=name, quota_size_bytes=size, quota_size=show_size(size))
