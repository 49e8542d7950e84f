"""Logs events of a member's files, with etcd's messages.

Source: etcd server/storage (wal/wal.go, backend/backend.go, mvcc/kvstore.go,
mvcc/kvstore_compaction.go), server/etcdserver/server.go (applySnapshot, snapshot).
"""

from __future__ import annotations

from trioetcd.actors.apply.actor import ApplyActor
from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.buckets import FINISHED_COMPACTION
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.mvcc.checks import DEFAULT_BYTES
from trioetcd.actors.mvcc.compaction import is_due
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.snapshot.actor import Snapshotter
from trioetcd.server.node.recovery import Storage
from trioetcd.wire.go import show_duration, show_size
from trioetcd.wire.support.log import Log


class StorageLog:
    """Called by the actors that own the files."""

    def __init__(
        self,
        backend: BackendActor,
        apply_actor: ApplyActor,
        snapshotter: Snapshotter,
        directory: str,
        log: Log,
    ) -> None:
        """`directory`: that of the database."""
        self._rows = backend.backend
        self._snapshotter = snapshotter
        self._directory = directory
        self._log = log
        self._sizes = 0, 0  # size of the database before a defragmentation, and bytes in use
        backend.defragmenting = self._defragmenting
        backend.defragmented = self._defragmented
        apply_actor.compactions.begun = self._compacting
        apply_actor.compactions.ended = self._compacted
        snapshotter.on_saving = self._saving
        snapshotter.on_saved = self._saved
        snapshotter.on_compacted = self._log_compacted

    # -- The database

    def _defragmenting(self) -> None:
        self._sizes = tell_defragmenting(self._rows.engine, self._directory, self._log)

    def _defragmented(self, seconds: float) -> None:
        engine = self._rows.engine
        tell_defragmented(engine, self._directory, self._sizes, seconds, self._log)

    def _compacting(self, revision: int) -> None:
        self._log.info("compact tree index", revision=revision)

    def _compacted(self, revision: int, seconds: float) -> None:
        self._log.info(
            "finished scheduled compaction",
            compact_revision=revision,
            took=_took(seconds),
            **_size_fields(self._rows.engine),
        )

    # -- Snapshots

    def _saving(self, applied: int) -> None:
        self._log.info(
            "triggering snapshot",
            local_member_applied_index=applied,
            local_member_snapshot_index=self._snapshotter.last_index,
            local_member_snapshot_count=self._snapshotter.retention.snapshot_count,
            snapshot_forced=False,
        )

    def _saved(self, index: int) -> None:
        self._log.info("saved snapshot to disk", snapshot_index=index)

    def _log_compacted(self, index: int) -> None:
        self._log.info("compacted Raft logs", compact_index=index)


def tell_defragmenting(engine: Engine, path: str, log: Log) -> tuple[int, int]:
    """Returns the size before and the bytes in use, for `tell_defragmented`."""
    log.info("defragmenting", path=path, **_size_fields(engine))
    return engine.size(), engine.size_in_use()


def tell_defragmented(
    engine: Engine, path: str, before: tuple[int, int], seconds: float, log: Log
) -> None:
    log.info(
        "finished defragmenting directory",
        path=path,
        current_db_size_bytes_diff=engine.size() - before[0],
        current_db_size_in_use_bytes_diff=engine.size_in_use() - before[1],
        **_size_fields(engine),
        took=_took(seconds),
    )


def _size_fields(engine: Engine) -> dict[str, object]:
    size, in_use = engine.size(), engine.size_in_use()
    return {
        "current_db_size_bytes": size,
        "current_db_size": show_size(size),
        "current_db_size_in_use_bytes": in_use,
        "current_db_size_in_use": show_size(in_use),
    }


def tell_recovered(storage: Storage, store: Store, log: Log) -> None:
    """Log what a starting member has found on its disk."""
    cluster_id = f"{storage.cluster_id:x}"
    if storage.is_new:
        log.info("starting local member", cluster_id=cluster_id)
        return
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
    if is_due(store):
        log.info("resume scheduled compaction", scheduled_compact_revision=store.compact_revision)
    words = "forcing restart member" if storage.alone_until else "restarting local member"
    log.info(words, cluster_id=cluster_id, commit_index=storage.hard_state.commit)


def tell_quota(size: int, log: Log) -> None:
    """`size` in bytes; 0: etcd's default, negative: none."""
    name = "kv"  # etcd has a quota for each service, and logs the first
    if size < 0:
        log.info("disabled backend quota", quota_name=name, quota_size_bytes=size)
        return
    words = "enabled backend quota" if size else "enabled backend quota with default value"
    size = size or DEFAULT_BYTES
    log.info(words, quota_name=name, quota_size_bytes=size, quota_size=show_size(size))


def _took(seconds: float) -> str:
    return show_duration(round(seconds, 6))
