"""Opens a member's storage: creates a new one, or recovers it from the data directory.

The layout is etcd's: `member/wal` has the log, `member/snap` has snapshot files and the database.
As in etcd, a new log begins with the changes that add the first members.  A member whose log is
incomplete starts from its database alone, and abstains (`trioetcd/server/healing`).
Source: etcd server/etcdserver/bootstrap.go, raft.go (startNode, restartNode).
"""

from __future__ import annotations

import os.path
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CONF_STATE, FINISHED_COMPACTION, MEMBERS, META
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.errors import DatabaseDamaged, UnusableDatabase
from trioetcd.actors.backend.lmdb_engine import FILE_NAME
from trioetcd.actors.cluster.member import (
    Member,
    auto_promoted_id,
    cluster_id,
    conf_state_from_json,
    member_id,
)
from trioetcd.actors.cluster.origin import EMPTY, FIRST_TERM, Origin
from trioetcd.actors.mvcc.checks import DEFAULT_BYTES
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.types import (
    NO_SNAPSHOT,
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    HardState,
    SnapshotMetadata,
    conf_change_of,
)
from trioetcd.actors.snapshot.recovery import Recovered, reach_back, recover
from trioetcd.actors.wal.disk import DataDirLocked, Disk, DiskFull, Lock, write_file
from trioetcd.actors.wal.log_end import LogEnd, read_end, write_end
from trioetcd.actors.wal.reader import read_metadata
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.healing.beginning import seed_in
from trioetcd.server.healing.healer import LAST_RESORT, without_healing
from trioetcd.server.healing.identity import Identity, read_identity, store_identity
from trioetcd.server.peer.join import Joining, already_bootstrapped
from trioetcd.server.storage.log_damage import (
    Paths,
    applied_position,
    is_foreign,
    require_whole,
    skip_damage,
)
from trioetcd.server.storage.rebuild import CannotRebuild, Rebuilder
from trioetcd.server.storage.repair import without_peers, without_repairs
from trioetcd.wire.go import show_size
from trioetcd.wire.net.network import reason
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.replica_ids import has_replica_mark
from trioetcd.wire.support.log import Log

MOVING = ".moving"  # suffix of a directory that will replace another; see `util migrate`
JOINED = "%x.joined"  # an empty file in `member`, after the id; see `record_join`


class StartError(Exception):
    """The member cannot start; the message is for the operator, in one line."""


class IdsLost(StartError):
    """No file names the member's id and its cluster's; other members may know them."""

    def __init__(self, damage: str, members: list[Member]) -> None:
        """`members` are those in the database."""
        super().__init__(
            f"{damage}; nothing names this member's cluster any more: move its data directory "
            f"away, and start it with --join URL --replace; if it has no peers, {LAST_RESORT}"
        )
        self.damage, self.members = damage, members


class VotersMayRun(StartError):
    """A member that has joined as a replica is to force a new cluster, and the old one may run."""

    def __init__(self, cluster: int, voters: list[Member]) -> None:
        super().__init__("--force-new-cluster on a replica needs all of its voters to be down")
        self.cluster_id, self.voters = cluster, voters


@dataclass
class Storage:
    """The opened storage of a member."""

    identity: Identity
    log: LogWriter
    backend: Backend
    disk: Disk
    paths: Paths
    snapshot: SnapshotMetadata  # the log position the member starts from
    hard_state: HardState
    entries: list[Entry]  # after `log_start`; see `take_entries`
    conf_state: ConfState  # of the backend's last applied entry
    is_new: bool
    # With --force-new-cluster, no member is contacted before this index is applied.
    alone_until: int = 0
    lock: Lock | None = None
    adopted_from: int | None = None  # index of the database that a leader's snapshot has replaced
    # The position before `entries`: the snapshot, or a later entry that is applied.
    log_start: SnapshotMetadata = NO_SNAPSHOT
    rebuilt_after: str = ""  # the damage for which this startup has rebuilt the database
    skipped_damage: str = ""  # in the log, before the entries that the member still needs
    lost: str = ""  # why the log is incomplete; the member then starts from its database alone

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
    def is_blank(self) -> bool:
        """Whether the member has joined, but has never received data from its cluster."""
        return not (self.entries or self.snapshot.index or _has_rows(self.backend) or self.lost)

    def record_end(self, end: LogEnd) -> None:
        """Record how far the log is synced.  Blocks."""
        write_end(self.disk, self.paths.log_end, self.log.metadata, end)

    def record_identity(self) -> None:
        """Write the two files that witness for the log.  Blocks."""
        if not self.lost:  # else it counts again if it comes back, as when its disk is mounted
            with suppress(DiskFull):  # the record may lag behind the log
                self.record_end(self.log.end)
        if read_identity(self.disk, self.paths.identity) != self.identity:
            with suppress(DiskFull):  # the running member tries again
                store_identity(self.disk, self.paths.identity, self.identity.encode())

    def rejoin(self, joining: Joining) -> None:
        """Give a blank storage the ids of another attempt to join.  Blocks; raises StartError."""
        if joining.member_id == self.member_id:
            return  # its vote has to stay
        self.identity = Identity(joining.member_id, joining.cluster_id)
        self.hard_state = HardState()
        try:
            position = SnapshotRecord(*self.snapshot)
            self.log.replace(_metadata(self.identity), position, [], self.hard_state)
            self.record_identity()
        except OSError as error:
            raise StartError(describe_os_error(error)) from error

    def take_entries(self) -> list[Entry]:
        """Hand over the entries, so that their memory is freed when raft drops them."""
        entries, self.entries = self.entries, []
        return entries


def has_log(settings: NodeSettings, disk: Disk) -> bool:
    """Whether the member has a log; flags about the first members are then ignored.

    Raises:
        StartError: the path is not a readable directory, or a migration of it is unfinished.
    """
    try:
        present = disk.list(str(settings.data_dir or ""))
        if "member" not in present and f"member{MOVING}" in present:
            raise StartError(
                f"`trioetcd util migrate --in-place {settings.data_dir}` was interrupted: "
                "run it again"
            )
        return _has_segments(disk, wal_directory(settings))
    except OSError as error:
        raise StartError(f"cannot access data directory: {describe_os_error(error)}") from error


def holds_data(settings: NodeSettings, disk: Disk, open_engine: Callable[[Path], Engine]) -> bool:
    """Whether the member has run before, even if its log is gone.  Raises StartError."""
    if has_log(settings, disk):
        return True
    paths = Paths.of(settings)
    with _as_start_error(), ExitStack() as held:
        if not (disk.list(paths.snap) or _exists(disk, paths.log_end)):
            return False
        held.callback(_lock(disk, paths).release)
        return _has_state(disk, paths, _open_backend(disk, paths, open_engine))


def record_join(settings: NodeSettings, disk: Disk, member_id: int) -> None:
    """Record that `join` has added this learner, unless its id says so.  Raises StartError.

    etcd and earlier releases do not mark the id, and a restart has to tell it from other learners.
    """
    if member_id != auto_promoted_id(member_id) and not has_replica_mark(member_id):
        path = f"{settings.data_dir or ''}/member/{JOINED % member_id}"
        try:
            write_file(disk, path, f"{path}.tmp", [])
        except OSError as error:
            raise StartError(describe_os_error(error)) from error


def has_joined(settings: NodeSettings, disk: Disk, member_id: int) -> bool:
    """Whether `record_join` has recorded this id."""
    return JOINED % member_id in disk.list(f"{settings.data_dir or ''}/member")


def wal_directory(settings: NodeSettings) -> str:
    """The directory of the log."""
    return Paths.of(settings).wal


def open_storage(
    settings: NodeSettings,
    disk: Disk,
    open_engine: Callable[[Path], Engine],
    joining: Joining | None = None,
    *,
    new_cluster_id: int = 0,
) -> Storage:
    """Create or recover a member's storage.  Blocks.

    `joining` describes the running cluster that a new member joins.

    Raises:
        IdsLost: call again with a `joining` that names the ids.
        VotersMayRun: the log is unchanged; if they are down, call again with a random
            `new_cluster_id`, which a replica takes.
        StartError: the directory is locked, foreign, or broken.
    """
    paths = Paths.of(settings)
    with _as_start_error(), ExitStack() as on_failure:
        lock = _lock(disk, paths)
        on_failure.callback(lock.release)
        backend = _open_backend(disk, paths, open_engine)
        storage = _open(settings, disk, paths, backend, joining, new_cluster_id)
        on_failure.callback(storage.log.close)
        storage.record_identity()
        on_failure.pop_all()
    storage.lock = lock
    return storage


@contextmanager
def _as_start_error() -> Iterator[None]:
    try:
        yield
    except (DataDirLocked, UnusableDatabase, LogCorrupt, SegmentsBroken) as error:
        raise StartError(str(error)) from error
    except OSError as error:
        raise StartError(describe_os_error(error)) from error


def _lock(disk: Disk, paths: Paths) -> Lock:
    """Create the directories, and lock them.  Raises StartError."""
    try:
        for directory in (os.path.dirname(paths.member), paths.member, paths.snap):
            disk.mkdir(directory)
        return disk.lock(f"{paths.member}/lock")
    except DataDirLocked as error:
        raise StartError(str(error)) from error
    except OSError as error:
        raise StartError(f"cannot access data directory: {describe_os_error(error)}") from error


def _open_backend(disk: Disk, paths: Paths, open_engine: Callable[[Path], Engine]) -> Backend:
    refuse_go_database(disk, paths.snap)
    if _has_segments(disk, paths.wal) and not (
        _exists(disk, paths.log_end) or _has_database(disk, paths)
    ):
        # A record that proves nothing: the new database must not pass for a witness of the log.
        write_end(disk, paths.log_end, b"", LogEnd())
    return Backend(open_engine(Path(paths.snap)))


def _has_segments(disk: Disk, directory: str) -> bool:
    return any(name.endswith(".wal") for name in disk.list(directory))


def _has_database(disk: Disk, paths: Paths) -> bool:
    """Whether there is a file that opening would not replace by a new database."""
    if FILE_NAME not in disk.list(paths.snap):
        return False
    with closing(disk.open(f"{paths.snap}/{FILE_NAME}")) as file:
        return bool(file.read(0, 1))


def _open(
    settings: NodeSettings,
    disk: Disk,
    paths: Paths,
    backend: Backend,
    joining: Joining | None,
    new_cluster_id: int,
) -> Storage:
    metadata = read_metadata(disk, paths.wal)
    identity = _find_identity(settings, disk, paths, backend, metadata)
    if has_log(settings, disk):
        try:
            recovered, skipped = _read_log(settings, disk, paths, backend, metadata)
        except (LogCorrupt, SegmentsBroken) as error:
            damage = str(error)
        else:
            assert identity is not None  # the log has the ids
            storage = _recover(settings, disk, paths, backend, identity, recovered, new_cluster_id)
            storage.skipped_damage = skipped
            return storage
    elif _has_state(disk, paths, backend):
        what = "holds a database" if _has_rows(backend) else "shows that the member has run"
        damage = f"{paths.member} {what}, but {paths.wal} holds no log"
        if settings.wal_dir and not _exists(disk, paths.wal):
            raise StartError(
                f"{damage}: check --wal-dir and that its disk is mounted; if the log is lost, "
                "create that directory, and the member gets a new log from its cluster"
            )
    elif joining is not None and joining.has_started:
        damage, identity = already_bootstrapped(joining.member_id), None
    else:
        return _create(settings, disk, paths, backend, joining)
    if identity is None and joining is not None:
        identity = Identity(joining.member_id, joining.cluster_id)
    return _without_log(settings, disk, paths, backend, identity, damage)


def _exists(disk: Disk, path: str) -> bool:
    return os.path.basename(path) in disk.list(os.path.dirname(path) or ".")


def _has_rows(backend: Backend) -> bool:
    return bool(backend.applied_index or backend.engine.damage)


def _has_state(disk: Disk, paths: Paths, backend: Backend) -> bool:
    has_snapshot = any(".snap" in name for name in disk.list(paths.snap))
    return _has_rows(backend) or has_snapshot or _exists(disk, paths.log_end)


def _metadata(identity: Identity) -> bytes:
    ids = etcdserverpb.Metadata(NodeID=identity.member_id, ClusterID=identity.cluster_id)
    return ids.SerializeToString()


def _members(backend: Backend) -> list[Member]:
    return [Member.from_json(value) for _, value in backend.scan(MEMBERS)]


def _find_identity(
    settings: NodeSettings, disk: Disk, paths: Paths, backend: Backend, metadata: bytes | None
) -> Identity | None:
    """The identity on which the log's metadata, the file and the database agree best.

    Raises:
        StartError: the log is another member's.
    """
    stored = read_identity(disk, paths.identity)
    if stored is not None and _metadata(stored) == metadata:
        return stored
    names = {member.id: member.name for member in _members(backend)}
    if metadata is None:
        return stored if stored is not None and (not names or stored.member_id in names) else None
    ids = etcdserverpb.Metadata.FromString(metadata)
    if stored is not None and names.get(stored.member_id) == settings.name:
        raise StartError(
            f"{paths.wal} holds the log of member {ids.NodeID:x} of cluster {ids.ClusterID:x}, but "
            f"{paths.member} the data of member {stored.member_id:x} of cluster "
            f"{stored.cluster_id:x}: check --wal-dir, or move the wrong log's files away"
        )
    return Identity(ids.NodeID, ids.ClusterID)


def describe_os_error(error: OSError) -> str:
    """An error of the operating system as Go prints it, with the file's name."""
    return f"{error.filename}: {reason(error)}" if error.filename else reason(error)


def refuse_go_database(disk: Disk, snap: str) -> None:
    """Raises StartError."""
    if "db" in disk.list(snap):
        raise StartError(
            f"{snap}/db is a database of etcd itself; take a snapshot of it and restore that "
            "into a new directory"
        )


def _read_log(
    settings: NodeSettings, disk: Disk, paths: Paths, backend: Backend, metadata: bytes | None
) -> tuple[Recovered, str]:
    """Return all of the log that the member needs, and the damage before that, if there is any.

    Raises:
        LogCorrupt, SegmentsBroken: entries or a vote may be lost.
    """
    # A forced new cluster rewrites the log, so it needs the data of all entries.
    applied = 0 if settings.force_new_cluster else backend.applied_index
    try:
        recovered = recover(disk, paths.wal, paths.snap, applied=applied)
    except (LogCorrupt, SegmentsBroken) as error:
        rest = None
        if settings.auto_repair and metadata is not None:
            rest = skip_damage(disk, paths, metadata, backend)
        if rest is None:
            raise
        return rest, str(error)
    # Earlier releases have no `log-end`, and an empty database if they were killed early.
    has_lost_witness = bool(backend.engine.damage) or _exists(disk, paths.log_end)
    # A forced new cluster may lack the last writes in any case.
    needs_witness = has_lost_witness and not settings.force_new_cluster
    require_whole(disk, paths, recovered, backend, needs_witness)
    return recovered, ""


def _without_log(
    settings: NodeSettings,
    disk: Disk,
    paths: Paths,
    backend: Backend,
    identity: Identity | None,
    damage: str,
) -> Storage:
    """The storage of a member that has to abstain.  Its log's files stay as they are.

    Raises:
        StartError: no leader could heal it.
    """
    position = applied_position(backend)
    members = [member for member in _members(backend) if not member.is_replica]
    if settings.force_new_cluster or len(position.conf_state.voters) == len(members) == 1:
        raise _hopeless(settings, f"{damage}; no other member can heal this one: {LAST_RESORT}")
    if not settings.auto_repair:
        raise StartError(without_healing(damage))
    if identity is None:
        raise IdsLost(damage, _members(backend))
    if backend.engine.damage:
        _set_aside(backend, backend.engine.damage)
    disk.mkdir(paths.wal)
    metadata = _metadata(identity)
    log = LogWriter.without_log(disk, paths.wal, metadata, read_end(disk, paths.log_end, metadata))
    return Storage(
        identity,
        log,
        backend,
        disk,
        paths,
        position,
        HardState(position.term, 0, position.index),
        [],
        position.conf_state,
        is_new=False,
        log_start=position,
        lost=damage,
    )


def _hopeless(settings: NodeSettings, text: str) -> StartError:
    """The error of a damaged member that is alone, or that only `force_new_cluster` makes so."""
    if settings.force_new_cluster:
        text += "; if its cluster still runs, start it without --force-new-cluster instead"
    return StartError(text)


def _set_aside(backend: Backend, damage: str) -> None:
    backend.engine.set_aside()
    backend.engine.damage = damage
    backend.reload()


def _recover(
    settings: NodeSettings,
    disk: Disk,
    paths: Paths,
    backend: Backend,
    identity: Identity,
    recovered: Recovered,
    new_cluster_id: int,
) -> Storage:
    wal, snap, own = paths.wal, paths.snap, identity.member_id
    position = recovered.position
    adopted_from = None
    if backend.applied_index < position.index and _adopt(backend.engine, position.index):
        adopted_from = backend.applied_index
        backend.reload()  # a leader's snapshot was received but not installed before the stop
    damage = backend.engine.damage
    if not damage and is_foreign(backend, recovered):
        damage = f"{backend.engine.name} is the database of another cluster"
    if not damage and backend.applied_index < position.index:
        damage = (
            f"the database in {snap} ends at log index {backend.applied_index}, "
            f"but the log begins at {position.index}: a file is missing or was replaced"
        )
    if damage and not settings.auto_repair:
        raise StartError(without_repairs(damage))
    if damage and (settings.force_new_cluster or _members_in_log(recovered) == {own}):
        rebuilder = Rebuilder(disk, wal, identity.cluster_id, settings)
        try:
            rebuilder.replace_database(backend, own, recovered)
        except CannotRebuild as error:
            raise _hopeless(settings, without_peers(damage, error)) from error
    elif damage:  # `Repair` continues
        _set_aside(backend, damage)
        recovered = reach_back(disk, wal, snap, recovered)
        position = recovered.position
    stored = backend.get(META, CONF_STATE)
    conf_state = position.conf_state if stored is None else conf_state_from_json(stored)
    entries, hard_state = recovered.entries, recovered.hard_state
    alone = None
    if settings.force_new_cluster:
        from trioetcd.server.storage.force_new_cluster import NothingToGoOnWith, go_on_alone

        try:
            alone = go_on_alone(
                own, settings.peer_urls, backend, conf_state, position, entries, hard_state
            )
        except NothingToGoOnWith:
            raise StartError(
                "--force-new-cluster needs a member that has data, and this one has received none "
                "from its cluster: use the flag on another member, or begin anew without "
                f"{settings.data_dir}"
            ) from None
        if alone is not None and has_replica_mark(own) and not new_cluster_id:
            raise VotersMayRun(identity.cluster_id, alone.other_voters)
    log = LogWriter.resume(disk, wal, recovered.log)
    if alone is not None:
        if alone.member_id != own or alone.was_replica:
            _remove(disk, paths.identity)  # it would witness against the new log
        if alone.was_replica:  # voters that are only cut off must not accept their removal
            identity.cluster_id = new_cluster_id
        identity.member_id, identity.healed_at = alone.member_id, {}
        entries, hard_state = alone.entries, alone.hard_state
        log.replace(_metadata(identity), SnapshotRecord(*position), entries, hard_state)
    is_untouched = backend.applied_term <= FIRST_TERM and not backend.engine.damage
    if identity.origin == Origin() and is_untouched and hard_state.commit:
        identity.origin = Origin(seed_in(backend))
    log_start = position
    if omitted := recovered.log.omitted:
        last, entries = entries[omitted - 1], entries[omitted:]
        log_start = SnapshotMetadata(last.index, last.term, conf_state)
    return Storage(
        identity,
        log,
        backend,
        disk,
        paths,
        position,
        hard_state,
        entries,
        conf_state,
        is_new=False,
        alone_until=0 if alone is None else hard_state.commit,
        adopted_from=adopted_from,
        log_start=log_start,
        rebuilt_after="" if backend.engine.damage else damage,
    )


def _adopt(engine: Engine, index: int) -> bool:
    try:
        return engine.adopt(index)
    except DatabaseDamaged:
        return False  # like a database that is missing


def _members_in_log(recovered: Recovered) -> set[int]:
    """The members after the committed entries, for a startup that cannot read the database."""
    members = set(Configuration.of(recovered.position.conf_state).members)
    for entry in recovered.entries:
        if entry.type and entry.data and entry.index <= recovered.hard_state.commit:
            for change in conf_change_of(entry).as_v2().changes:
                if change.type is ConfChangeType.REMOVE_NODE:
                    members.discard(change.node_id)
                elif change.type is not ConfChangeType.UPDATE_NODE:
                    members.add(change.node_id)
    return members


def _create(
    settings: NodeSettings, disk: Disk, paths: Paths, backend: Backend, joining: Joining | None
) -> Storage:
    """Create a new storage.  That of a joining member is empty: the leader sends the data."""
    if others := disk.list(paths.wal):
        raise StartError(
            f"no log in {paths.wal}, but {others[0]}: a new log needs an empty directory"
        )
    if joining is None:
        identity, entries = _bootstrap(settings)
    else:
        identity, entries = Identity(joining.member_id, joining.cluster_id), []
    _remove(disk, paths.identity)  # of a startup that was not healed
    state = HardState(FIRST_TERM, 0, len(entries)) if entries else None
    log = LogWriter.create(disk, paths.wal, _metadata(identity), entries=entries, state=state)
    return Storage(
        identity,
        log,
        backend,
        disk,
        paths,
        SnapshotMetadata(),
        state or HardState(),
        entries,
        ConfState(),
        is_new=True,
    )


def _remove(disk: Disk, path: str) -> None:
    if _exists(disk, path):
        disk.unlink(path)
        disk.sync_directory(os.path.dirname(path))


def _bootstrap(settings: NodeSettings) -> tuple[Identity, list[Entry]]:
    members = first_members(settings)
    own = members.get(settings.name)
    if own is None:
        raise StartError(
            f"couldn't find local name {settings.name!r} in the initial cluster configuration"
        )
    cluster = cluster_id(member.id for member in members.values())
    return Identity(own.id, cluster, Origin(EMPTY)), first_entries(list(members.values()))


def first_members(settings: NodeSettings) -> dict[str, Member]:
    """The first members, by name."""
    return {
        name: Member(member_id(urls, settings.cluster_token), tuple(urls), name=name)
        for name, urls in settings.bootstrap_cluster.items()
    }


def first_entries(members: list[Member]) -> list[Entry]:
    """The entries that add the first members: sorted by id, in term 1, the same on every member."""
    entries = []
    for index, member in enumerate(sorted(members, key=lambda one: one.id), 1):
        change = ConfChange(ConfChangeType.ADD_NODE, member.id, member.to_json())
        entries.append(Entry(EntryType.CONF_CHANGE, 1, index, change.marshal()))
    return entries


# -- Log lines at startup, with the messages of etcd


def log_recovered(storage: Storage, store: Store, log: Log) -> None:
    """Log what a starting member has found on its disk."""
    cluster_id = f"{storage.cluster_id:x}"
    if storage.is_new:
        log.info("starting local member", cluster_id=cluster_id)
        return
    if storage.skipped_damage:
        log.warning(
            "skipped damage in a part of the log that the database includes; check the disk",
            error=storage.skipped_damage,
        )
    if storage.adopted_from is not None:
        log.info(
            "Recovering from snapshot backend",
            consistent_index=storage.adopted_from,
            snapshot_index=storage.snapshot.index,
        )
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
    size = size or DEFAULT_BYTES
    log.info(message, quota_name=name, quota_size_bytes=size, quota_size=show_size(size))
