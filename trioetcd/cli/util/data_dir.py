"""Opens the files of a stopped member: its data directory, or a copy of its database."""

import os
import shutil
import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from trioetcd.actors.backend.buckets import CONSISTENT_INDEX, META
from trioetcd.actors.backend.database_link import HOW_TO_USE, LINK_NAME, is_foreign, spares
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine, UnusableDatabase
from trioetcd.actors.backend.lmdb_files import lock_of
from trioetcd.actors.backend.lmdb_format import MAGIC
from trioetcd.actors.bolt.snapshot_contents import buckets_of
from trioetcd.actors.bolt.writer import BoltWriter
from trioetcd.actors.wal.disk import DataDirLocked, Disk, RealDisk
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.log_output import LineLog
from trioetcd.server.storage.cleanup import Cleanup
from trioetcd.wire.net.network import reason
from trioetcd.wire.version import STORAGE_VERSION

MAGIC_OFFSET = 16  # of the number that tells LMDB from bbolt, after the header of the first page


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
    """Whether etcd wrote the data directory: its database is bbolt's.  Raises CommandFailed."""
    check_depth(disk, data_dir)
    snap = places(data_dir)[0]
    try:
        return is_foreign(disk, snap)
    except OSError as error:
        raise CommandFailed(f"open {error.filename or snap}: {reason(error)}") from error


def check_depth(disk: Disk, data_dir: str) -> None:
    """Raise CommandFailed if the path leads into a data directory, as `DIR/member` does."""

    def has_member(directory: Path) -> bool:
        with suppress(OSError):  # the command reports that itself
            return bool({"snap", "wal"}.intersection(disk.list(f"{directory}/member")))
        return False

    path = Path(os.path.abspath(data_dir))
    for inner in () if has_member(path) else (path, *path.parents)[:3]:  # up to member/snap/db
        if inner.name == "member" and has_member(inner.parent):
            raise CommandFailed(
                f"{data_dir} is only a part of a data directory: pass {inner.parent}, which "
                "contains the folder `member`"
            )


def listed(disk: Disk, directory: str) -> list[str]:
    """Raises CommandFailed."""
    try:
        return disk.list(directory)
    except OSError as error:
        raise CommandFailed(f"open {directory}: {reason(error)}") from error


@contextmanager
def opened(
    disk: Disk, data_dir: str, wal_dir: str = "", *, deletes_leftovers: bool = False
) -> Iterator[DataDir]:
    """Open the data directory inside the block.  Only a command that writes `deletes_leftovers`.

    Raises:
        CommandFailed: it is no directory of trioetcd, it is broken, or a member runs on it.
    """
    check_depth(disk, data_dir)
    snap, wal = places(data_dir, wal_dir)
    if FILE_NAME not in listed(disk, snap):
        if is_go(disk, data_dir):
            raise CommandFailed(
                f"{snap}/db is in etcd's format: use etcdutl on it, or convert it with `trioetcd "
                "util migrate`"
            )
        missing = f"{data_dir} is not a data directory: {snap}/{FILE_NAME} is missing"
        raise CommandFailed(missing + spare_hint(disk, snap))
    with locked(disk, f"{data_dir}/member/lock", data_dir):
        if not Path(snap, FILE_NAME).stat().st_size:  # the engine would create a new database
            raise CommandFailed(f"{snap}/{FILE_NAME} is empty{spare_hint(disk, snap)}")
        if deletes_leftovers:
            Cleanup(disk, data_dir, wal, LineLog([sys.stderr], as_json=False)).before_opening()
        try:
            engine = LMDBEngine(Path(snap))
        except (UnusableDatabase, OSError) as error:
            raise CommandFailed(f"{error}{spare_hint(disk, snap)}") from error
        with closing(engine):
            _hand_over_locks(disk, data_dir, snap)
            if not engine.get(META, CONSISTENT_INDEX) and (hint := spare_hint(disk, snap)):
                raise CommandFailed(f"{snap}/{FILE_NAME} has no data{hint}")
            yield DataDir(data_dir, snap, wal, engine)


def spare_hint(disk: Disk, snap: str) -> str:
    """The end of a message about an unusable `db.lmdb`; empty if there is no other database."""
    with suppress(OSError):  # the first error is the one to report
        if found := [f"{spare} holds a database: {HOW_TO_USE}" for spare in spares(disk, snap)]:
            return "; ".join(["", "first start the member, which may recover by itself", *found])
    return ""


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


@contextmanager
def as_snapshot(path: str) -> Iterator[str]:
    """The path of a file in etcd's format: `path`, or a temporary conversion if it is a db.lmdb.

    Like a copy of etcd's own database, the conversion has no digest.  `member/snap/db`, which
    scripts for etcd name, stands for the db.lmdb in that directory even if the link is missing.
    If a copy of the directory has left one of the two names empty, it stands for the other.

    Raises:
        CommandFailed: the database is damaged, or there is no space to convert it.
    """
    file = Path(path)
    if file.name == "db" and not os.path.exists(file):
        file = file.with_name(FILE_NAME)
    elif file.name in (LINK_NAME, FILE_NAME) and os.path.isfile(file) and not file.stat().st_size:
        file = file.with_name(FILE_NAME if file.name == LINK_NAME else LINK_NAME)
        if file.name == LINK_NAME and file.exists():
            print(
                f"warning: {path} is empty, so {file} is read instead; if that file is not this "
                "member's database, it lacks the member's writes",
                file=sys.stderr,
            )
    if not _is_lmdb(file):
        yield path
        return
    with ExitStack() as stack:
        try:
            directory = Path(stack.enter_context(TemporaryDirectory(prefix="trioetcd-")))
            # Opening a database creates a lock file next to it, and may write to it.
            shutil.copyfile(file, directory / FILE_NAME)
            _convert(directory, directory / "db")
        except UnusableDatabase as error:
            text = str(error).replace(str(directory / FILE_NAME), str(file))
            raise CommandFailed(text) from error
        except OSError as error:
            raise CommandFailed(
                f"cannot convert {file}: {reason(error)}; set TMPDIR to a directory with free "
                "space for twice the file's size"
            ) from error
        yield str(directory / "db")


def _is_lmdb(file: Path) -> bool:
    """False also for a path that is missing or forbidden, which the command reports itself."""
    try:
        with closing(RealDisk().open(str(file))) as source:
            return source.read(MAGIC_OFFSET, 4) == MAGIC.to_bytes(4, "little")
    except FileNotFoundError, NotADirectoryError, IsADirectoryError, PermissionError:
        return False


def _convert(directory: Path, output: Path) -> None:
    """Syncs both temporary files, since only a sync reports that their writes have failed."""
    with (
        closing(LMDBEngine(directory, fsync=False)) as engine,
        closing(RealDisk().create(str(output), 0)) as file,
        closing(bolt_pages(engine)) as pages,
    ):
        engine.sync()
        for page in pages:
            file.write(page)
        file.datasync()


def bolt_pages(engine: Engine) -> Generator[bytes]:
    """The database as a file in etcd's format, in pieces and without a digest."""
    with closing(engine.snapshot()) as snapshot:
        writer = BoltWriter(lambda: buckets_of(snapshot, STORAGE_VERSION))
        for _ in writer.layout():
            pass
        yield from writer.pages()
