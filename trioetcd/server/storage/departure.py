"""Empties the data directory of a replica whose removal is confirmed (`node/joining/rejoin.py`)."""

from __future__ import annotations

from trioetcd.actors.wal.disk import DataDirLocked, Disk, write_file
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.storage.log_damage import Paths
from trioetcd.server.storage.recovery import StartError, describe_os_error

DISCARDING = "discarding"  # an empty file in `member`, while the data are incomplete


def is_discarding(settings: NodeSettings, disk: Disk) -> bool:
    """Raises StartError."""
    try:
        return DISCARDING in disk.list(Paths.of(settings).member)
    except OSError as error:
        raise StartError(f"cannot access data directory: {describe_os_error(error)}") from error


def discard_data(settings: NodeSettings, disk: Disk) -> None:
    """Delete the data; after a crash, `is_discarding` says to repeat this.  Raises StartError."""
    paths = Paths.of(settings)
    try:
        lock = disk.lock(f"{paths.member}/lock")
        try:
            mark = f"{paths.member}/{DISCARDING}"
            if not is_discarding(settings, disk):
                write_file(disk, mark, f"{mark}.tmp", [])
            for directory in (paths.wal, paths.snap):
                _delete(disk, directory, disk.list(directory))
            _delete(disk, paths.member, [*{"identity", "log-end"} & {*disk.list(paths.member)}])
            _delete(disk, paths.member, [DISCARDING])
        finally:
            lock.release()
    except DataDirLocked as error:
        raise StartError(str(error)) from error
    except OSError as error:
        raise StartError(f"cannot discard old data: {describe_os_error(error)}") from error


def _delete(disk: Disk, directory: str, names: list[str]) -> None:
    for name in sorted(names):
        disk.unlink(f"{directory}/{name}")
    if names:
        disk.sync_directory(directory)
