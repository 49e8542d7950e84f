"""Recognizes, locks and opens the data directory of a stopped member."""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from trioetcd.actors.backend.buckets import CONSISTENT_INDEX, META
from trioetcd.actors.backend.database_link import is_foreign, spares
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine, UnusableDatabase
from trioetcd.actors.backend.lmdb_files import lock_of
from trioetcd.actors.wal.disk import DataDirLocked, Disk
from trioetcd.server.offline.errors import (
    DataDirError,
    EtcdsDatabase,
    InsideDataDir,
    MemberRunning,
    NoUsableDatabase,
)
from trioetcd.server.storage.cleanup import Cleanup
from trioetcd.wire.net.network import reason
from trioetcd.wire.support.log import Log


@dataclass(frozen=True)
class DataDir:
    path: str
    snap: str  # where the database and the .snap files are
    wal: str
    engine: Engine


def normalized(data_dir: str) -> str:
    return data_dir.rstrip("/") or "/"


def places(data_dir: str, wal_dir: str = "") -> tuple[str, str]:
    """The directory of snapshots and database, and the directory of the log."""
    root = normalized(data_dir)
    return f"{root}/member/snap", wal_dir or f"{root}/member/wal"


def is_go(disk: Disk, data_dir: str) -> bool:
    """Whether etcd wrote the data directory: its database is bbolt's.  Raises DataDirError."""
    check_depth(disk, data_dir)
    snap = places(data_dir)[0]
    try:
        return is_foreign(disk, snap)
    except OSError as error:
        raise DataDirError(f"open {error.filename or snap}: {reason(error)}") from error


def check_depth(disk: Disk, data_dir: str) -> None:
    """Raise InsideDataDir if the path leads into a data directory, as `DIR/member` does."""

    def has_member(directory: Path) -> bool:
        with suppress(OSError):  # the caller reports that itself
            return bool({"snap", "wal"}.intersection(disk.list(f"{directory}/member")))
        return False

    path = Path(os.path.abspath(data_dir))
    for inner in () if has_member(path) else (path, *path.parents)[:3]:  # up to member/snap/db
        if inner.name == "member" and has_member(inner.parent):
            raise InsideDataDir(data_dir, inner.parent)


def listed(disk: Disk, directory: str) -> list[str]:
    """Raises DataDirError."""
    try:
        return disk.list(directory)
    except OSError as error:
        raise DataDirError(f"open {directory}: {reason(error)}") from error


@contextmanager
def open_data_dir(
    disk: Disk, data_dir: str, wal_dir: str = "", *, cleanup_log: Log | None = None
) -> Iterator[DataDir]:
    """Open the data directory inside the block.

    With `cleanup_log`, the leftovers of an earlier run are deleted first, and logged there.

    Raises:
        DataDirError: it is no directory of trioetcd, it is broken, or a member runs on it.
    """
    check_depth(disk, data_dir)
    snap, wal = places(data_dir, wal_dir)
    database = f"{snap}/{FILE_NAME}"
    if FILE_NAME not in listed(disk, snap):
        if is_go(disk, data_dir):
            raise EtcdsDatabase(f"{snap}/db is in etcd's format")
        missing = f"{data_dir} is not a data directory: {database} is missing"
        raise NoUsableDatabase(missing, spares_in(disk, snap))
    with locked(disk, f"{data_dir}/member/lock", data_dir):
        if not Path(database).stat().st_size:  # the engine would create a new database
            raise NoUsableDatabase(f"{database} is empty", spares_in(disk, snap))
        if cleanup_log is not None:
            Cleanup(disk, data_dir, wal, cleanup_log).before_opening()
        with closing(_open_engine(disk, snap)) as engine:
            _hand_over_locks(disk, data_dir, snap)
            if not engine.get(META, CONSISTENT_INDEX) and (found := spares_in(disk, snap)):
                raise NoUsableDatabase(f"{database} has no data", found)
            yield DataDir(data_dir, snap, wal, engine)


def _open_engine(disk: Disk, snap: str) -> LMDBEngine:
    try:
        return LMDBEngine(Path(snap))
    except (UnusableDatabase, OSError) as error:
        is_damaged = isinstance(error, DatabaseDamaged)
        raise NoUsableDatabase(str(error), spares_in(disk, snap), is_damaged=is_damaged) from error


def spares_in(disk: Disk, snap: str) -> list[str]:
    """The other databases next to an unusable `db.lmdb`, for its error."""
    with suppress(OSError):  # the first error is the one to report
        return list(spares(disk, snap))
    return []


def _hand_over_locks(disk: Disk, data_dir: str, snap: str) -> None:
    """Give lock files the owner of the database.

    Backups have no lock files, and a file that root creates would keep the member's user out.
    """
    database = f"{snap}/{FILE_NAME}"
    with suppress(PermissionError):  # lock files that belong to another user
        for lock in (f"{data_dir}/member/lock", str(lock_of(Path(database)))):
            disk.copy_access(database, lock)


@contextmanager
def locked(disk: Disk, file: str, shown: str) -> Iterator[None]:
    """Hold the lock of a running member inside the block.

    Raises:
        MemberRunning: a member holds it.
        DataDirError: the file cannot be opened; the message names `shown`.
    """
    try:
        lock = disk.lock(file)
    except DataDirLocked as error:
        raise MemberRunning(str(error)) from error
    except OSError as error:
        raise DataDirError(f"open {shown}: {reason(error)}") from error
    try:
        yield
    finally:
        lock.release()
