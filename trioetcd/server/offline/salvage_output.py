"""Finds the files of a damaged member that `Salvager` may read, and saves its result as a file."""

import errno
import os.path
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from trioetcd.actors.backend.database_link import spares
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine
from trioetcd.actors.backend.lmdb_files import DAMAGED_SUFFIX
from trioetcd.actors.wal.disk import Disk
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.integrity.database_fit import why_unfit
from trioetcd.server.integrity.rebuild import CannotRebuild, require_whole_log
from trioetcd.server.offline.data_dir import is_go, listed, locked, places
from trioetcd.server.offline.errors import DataDirError
from trioetcd.server.offline.salvage import Salvaged, Salvager
from trioetcd.server.offline.snapshot_output import write_snapshot


class UnreadSpare(NamedTuple):
    """A file that holds a database, which may be another member's."""

    path: str
    why: str


class SalvageResult(NamedTuple):
    saved: Salvaged | None  # with a closed engine; None if nothing is readable, so no file exists
    unread: list[UnreadSpare]


def salvage_to_file(
    disk: Disk,
    data_dir: str,
    wal_dir: str,
    output: str,
    *,
    election_timeout: float,
    heartbeat_interval: float,
) -> SalvageResult:
    """Save what is readable of a data directory as the snapshot file `output`.

    The times are the member's, in seconds: the shortest TTL of leases follows from them.

    Raises:
        DataDirError, OSError
    """
    snap, wal = places(data_dir, wal_dir)
    with _stopped(disk, data_dir), _scratch(output) as new_engine:
        databases = _own_databases(disk, data_dir, snap, wal)
        fitting, unread = _spare_databases(disk, snap, wal)
        settings = NodeSettings(
            election_timeout=election_timeout, heartbeat_interval=heartbeat_interval
        )
        log_end = f"{data_dir}/member/log-end"
        found = Salvager(disk, databases + fitting, wal, log_end, settings, new_engine).salvage()
        if not found.index and found.revision <= 1:
            return SalvageResult(None, unread)
        write_snapshot(disk, found.engine, output)
    return SalvageResult(found, unread)


def _own_databases(disk: Disk, data_dir: str, snap: str, wal: str) -> list[str]:
    """The database, and one that the member has set aside as damaged, as far as they exist."""
    is_etcd = is_go(disk, data_dir)
    names = [name for name in (FILE_NAME, FILE_NAME + DAMAGED_SUFFIX) if name in listed(disk, snap)]
    if is_etcd or not (names or listed(disk, wal) or spares(disk, snap)):
        raise DataDirError(f"{data_dir} is not a trioetcd data directory")
    return [f"{snap}/{name}" for name in names]


def _spare_databases(disk: Disk, snap: str, wal: str) -> tuple[list[str], list[UnreadSpare]]:
    """The spares that a startup would use, and the others, which may be foreign."""
    fitting, unread = [], []
    for spare in spares(disk, snap):
        if why := why_unfit(disk, spare, wal):
            unread.append(UnreadSpare(spare, why))
            continue
        try:
            require_whole_log(disk, wal, snap)
        except CannotRebuild:
            fitting.append(spare)
    return fitting, unread


@contextmanager
def _stopped(disk: Disk, path: str) -> Iterator[None]:
    """Hold the member's lock, unless no member can run: a failing disk is mounted read-only."""
    lock = f"{path}/member/lock"
    with ExitStack() as stack:
        try:
            if os.path.exists(lock):
                stack.enter_context(locked(disk, lock, path))
        except DataDirError as error:
            if getattr(error.__cause__, "errno", 0) != errno.EROFS:
                raise
        yield


@contextmanager
def _scratch(output: str) -> Iterator[Callable[[], Engine]]:
    """Yield a function that makes an empty database next to `output`, in place of the last."""
    with ExitStack() as last:

        def new_engine() -> Engine:
            last.close()
            made = TemporaryDirectory(prefix="salvage-", dir=os.path.dirname(output) or ".")
            directory = Path(last.enter_context(made))
            return last.enter_context(closing(LMDBEngine(directory, fsync=False)))

        yield new_engine
