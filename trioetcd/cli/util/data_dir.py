"""Opens a member's data directory, while no member runs on it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine, UnusableDatabase, lock_of
from trioetcd.actors.wal.disk import DataDirLocked, Disk
from trioetcd.cli.errors import CommandFailed
from trioetcd.wire.net.network import reason


@dataclass(frozen=True)
class DataDir:
    path: str
    snap: str  # where the database and the .snap files are
    wal: str
    engine: Engine


def places(data_dir: str, wal_dir: str = "") -> tuple[str, str]:
    """The directory of snapshots and database, and the directory of the log."""
    root = data_dir.rstrip("/") or "/"
    return f"{root}/member/snap", wal_dir or f"{root}/member/wal"


def is_go(disk: Disk, data_dir: str) -> bool:
    """Whether etcd wrote the data directory: its database is bbolt's."""
    return "db" in listed(disk, places(data_dir)[0])


def listed(disk: Disk, directory: str) -> list[str]:
    """Raises CommandFailed."""
    try:
        return disk.list(directory)
    except OSError as error:
        raise CommandFailed(f"open {directory}: {reason(error)}") from error


@contextmanager
def opened(disk: Disk, data_dir: str, wal_dir: str = "") -> Iterator[DataDir]:
    """Open the data directory inside the block.

    Raises:
        CommandFailed: it is no directory of trioetcd, it is broken, or a member runs on it.
    """
    snap, wal = places(data_dir, wal_dir)
    if FILE_NAME not in listed(disk, snap):
        if is_go(disk, data_dir):
            raise CommandFailed(
                f"{snap}/db is a database of etcd itself: etcdutl works on it, and "
                "`trioetcd util migrate` takes it over"
            )
        raise CommandFailed(f"{data_dir} is no data directory: {snap}/{FILE_NAME} is missing")
    with locked(disk, f"{data_dir}/member/lock", data_dir):
        if not Path(snap, FILE_NAME).stat().st_size:  # the engine would create a new database
            raise CommandFailed(f"{snap}/{FILE_NAME} is empty")
        try:
            engine = LMDBEngine(Path(snap))
        except (UnusableDatabase, OSError) as error:
            raise CommandFailed(str(error)) from error
        _hand_over_locks(disk, data_dir, snap)
        try:
            yield DataDir(data_dir, snap, wal, engine)
        finally:
            engine.close()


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
        CommandFailed: a member holds it; the message names `shown`.
    """
    try:
        lock = disk.lock(file)
    except DataDirLocked as error:
        raise CommandFailed(f"{error}; stop the member first") from error
    except OSError as error:
        raise CommandFailed(f"open {shown}: {reason(error)}") from error
    try:
        yield
    finally:
        lock.release()
