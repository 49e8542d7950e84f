"""The local checks of a member with `--join`, which all come before it changes the membership.

A voter that `--replace` has removed stays removed, so whatever could keep its successor from
starting is tried first.  `serve` has bound its ports and read its certificates even earlier.
"""

from __future__ import annotations

import os.path
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path

from trioetcd.actors.auth.tokens import BadTokenOptions, JWTSettings
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.errors import UnusableDatabase
from trioetcd.actors.wal.disk import DataDirLocked, Disk, DiskFull, write_file
from trioetcd.actors.wal.segments import SEGMENT_BYTES
from trioetcd.server.audit import AuditFile
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.components import Seams
from trioetcd.server.storage.disk_policy import lack_of_room_to_join
from trioetcd.server.storage.recovery import (
    StartError,
    describe_os_error,
    wal_directory,
)
from trioetcd.wire.go import show_size
from trioetcd.wire.net.network import parse_url

PROBE = "probe.tmp"  # a file that is written and removed again
SPARE_FILES = 8  # that each disk must have inodes for; a startup creates fewer


@asynccontextmanager
async def preflight(
    settings: NodeSettings,
    seams: Seams,
    open_engine: Callable[[Path], Engine] | None,
    *,
    binds_peer_urls: bool,
) -> AsyncIterator[None]:
    """Check that this member could start, and hold its lock and its ports during the block.

    `open_engine` is None if the storage is open already; the caller closes the database.  Without
    `join` nothing is checked.

    Raises:
        StartError: it could not start.
    """
    async with AsyncExitStack() as held:
        try:
            if settings.join:
                if open_engine is not None:
                    _check_storage(settings, seams.disk, open_engine, held)
                _check_files(settings, seams)
                for url in settings.peer_urls if binds_peer_urls else ():
                    for listener in await seams.network.listen(parse_url(url)):
                        await held.enter_async_context(listener)
        except (DataDirLocked, UnusableDatabase, BadTokenOptions) as error:
            raise StartError(str(error)) from error
        except OSError as error:
            raise StartError(f"cannot join the cluster: {describe_os_error(error)}") from error
        yield


def _check_storage(
    settings: NodeSettings, disk: Disk, open_engine: Callable[[Path], Engine], held: AsyncExitStack
) -> None:
    member, wal = f"{settings.data_dir or ''}/member", wal_directory(settings)
    snap = f"{member}/snap"
    disk.mkdir(snap)
    held.callback(disk.lock(f"{member}/lock").release)
    open_engine(Path(snap))
    if others := disk.list(wal):
        raise StartError(f"no log in {wal}, but {others[0]}: a new log needs an empty directory")
    try:
        for directory in (member, snap):
            _try_files(disk, directory)
        _try_log_directory(disk, wal)
    except DiskFull as error:
        disk.mkdir(parent := os.path.dirname(wal) or ".")
        data, log = disk.space(member), disk.space(parent)
        if data is None or log is None:
            raise
        keeps_copy = settings.reserve_defrag_space
        lack = lack_of_room_to_join(data, log, 0, has_log=False, keeps_copy=keeps_copy)
        if not lack:
            raise
        raise StartError(
            f"no space left on device to join: the disks of {member} and its log need at least "
            f"{show_size(lack)} more, and {'twice ' * keeps_copy}the size of the cluster's database"
        ) from error


def _try_files(disk: Disk, directory: str) -> None:
    """Write small files that exist together, and remove them."""
    try:
        for number in range(SPARE_FILES):
            write_file(disk, f"{directory}/{PROBE}{number}", f"{directory}/{PROBE}", [b"\0"])
    finally:
        for name in disk.list(directory):
            if name.startswith(PROBE):
                disk.unlink(f"{directory}/{name}")


def _try_log_directory(disk: Disk, wal: str) -> None:
    """Take the steps of `LogWriter.create`, but leave the directory empty.

    The last one fails for a mount point or a symbolic link.
    """
    scratch = f"{wal}.tmp"
    for name in disk.list(scratch):
        disk.unlink(f"{scratch}/{name}")
    disk.mkdir(scratch)
    _try_files(disk, scratch)
    try:
        with closing(disk.create(f"{scratch}/{PROBE}", SEGMENT_BYTES)) as file:
            file.datasync()
    finally:
        if PROBE in disk.list(scratch):
            disk.unlink(f"{scratch}/{PROBE}")
    disk.sync_directory(scratch)
    try:
        disk.rename(scratch, wal)
    except OSError as error:
        raise StartError(
            f"cannot create the log in {wal}: {describe_os_error(error)}; if it is a mount point "
            "or a link, give a directory inside it as --wal-dir"
        ) from error
    disk.sync_directory(os.path.dirname(wal) or ".")


def _check_files(settings: NodeSettings, seams: Seams) -> None:
    """Open the other files that the settings name."""
    if isinstance(settings.tokens, JWTSettings):
        from trioetcd.actors.auth.jwt_tokens import JWTTokens  # slow to load, and rarely used

        JWTTokens(settings.tokens, seams.unix_seconds)
    if settings.audit_log is not None:
        with closing(AuditFile(seams.disk, str(settings.audit_log), seams.unix_seconds)) as audit:
            audit.open()
