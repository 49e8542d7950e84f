"""The data directory of a replica that has left its cluster: the next startup empties it.

That startup first has a voter of the same history confirm the removal (`confirm_departure`).  A
cluster that is down, or merely does not list it, may have lost the data, and this is the last copy.
"""

from __future__ import annotations

from trioetcd.actors.wal.disk import DataDirLocked, Disk, write_file
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.storage.log_damage import Paths
from trioetcd.server.node.storage.recovery import StartError, describe_os_error
from trioetcd.wire.support.log import Log

LEFT = "left"  # an empty file in `member`


def record_departure(settings: NodeSettings, disk: Disk, log: Log) -> None:
    path = f"{Paths.of(settings).member}/{LEFT}"
    try:
        write_file(disk, path, f"{path}.tmp", [])
    except OSError as error:  # the next startup learns of the removal from the cluster
        log.warning("failed to record that this replica has left", error=str(error))


def has_departed(settings: NodeSettings, disk: Disk) -> bool:
    """Raises StartError."""
    try:
        return LEFT in disk.list(Paths.of(settings).member)
    except OSError as error:
        raise StartError(f"cannot access data directory: {describe_os_error(error)}") from error


def discard_data(settings: NodeSettings, disk: Disk) -> None:
    """Delete the data, and the record last, so that a crash repeats this.  Raises StartError."""
    paths = Paths.of(settings)
    try:
        lock = disk.lock(f"{paths.member}/lock")
        try:
            if not has_departed(settings, disk):  # another process has used the directory meanwhile
                return
            for directory in (paths.wal, paths.snap):
                _delete(disk, directory, disk.list(directory))
            _delete(disk, paths.member, [*{"identity", "log-end"} & {*disk.list(paths.member)}])
            _delete(disk, paths.member, [LEFT])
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
