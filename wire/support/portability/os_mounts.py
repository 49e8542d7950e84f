"""Finds the mount point of the file system that holds a directory.

On Linux, two kinds of entry in the table of mounts do not count, because they stand at a mount
point even while its volume is missing: the trigger of an automount, and a directory that is bound
to itself, which is how systemd's sandbox makes a directory writable.

Source: proc_pid_mountinfo(5); systemd.exec(5), ReadWritePaths=.
"""

import os
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple


class _Mount(NamedTuple):
    parent_id: str
    device: str
    root: PurePosixPath  # the directory of the device's file system that appears at `point`
    point: PurePosixPath
    kind: str


def mount_point_of(directory: str | os.PathLike[str]) -> str:
    """The nearest mount point at or above a directory, which need not exist.

    Blocks while a file server does not respond.
    """
    with suppress(OSError):  # entering the directory triggers an automount, which may fail
        os.stat(os.path.join(directory, os.curdir))
    path, is_mount_point = Path(os.path.realpath(directory)), _mount_point_test()
    return str(next(filter(is_mount_point, (path, *path.parents)), path.anchor))


def is_mounted(point: str | os.PathLike[str]) -> bool:
    """Whether a file system is mounted at exactly this directory.  Blocks like `mount_point_of`."""
    return mount_point_of(point) == os.path.realpath(point)


def _mount_point_test() -> Callable[[Path], bool]:
    if sys.platform != "linux":
        return os.path.ismount
    points = mount_points(os.fsdecode(Path("/proc/self/mountinfo").read_bytes()))
    return lambda path: PurePosixPath(path) in points


def mount_points(mountinfo: str) -> set[PurePosixPath]:
    """The mount points in Linux's table at which a volume is mounted."""
    mounts = dict(map(_parse_line, filter(None, mountinfo.split("\n"))))
    return {
        mount.point
        for mount in mounts.values()
        if mount.kind != "autofs" and not _is_bound_to_itself(mount, mounts.get(mount.parent_id))
    }


def _parse_line(line: str) -> tuple[str, _Mount]:
    """Return the mount's ID too."""
    general, _, specific = line.partition(" - ")
    mount_id, parent_id, device, root, point, *_ = general.split(" ")
    return mount_id, _Mount(parent_id, device, _path(root), _path(point), specific.split(" ")[0])


def _path(field: str) -> PurePosixPath:
    """The table has octal escapes for white space and backslashes."""
    return PurePosixPath(re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field))


def _is_bound_to_itself(mount: _Mount, parent: _Mount | None) -> bool:
    """Whether the mount shows the same directory that it covers."""
    if parent is None or not mount.point.is_relative_to(parent.point):
        return False
    covered = parent.root / mount.point.relative_to(parent.point)
    return (mount.device, mount.root) == (parent.device, covered)


def is_read_only(path: os.PathLike[str]) -> bool:
    """Whether the path's file system is mounted read-only.  Raises OSError."""
    if sys.platform == "win32":
        return False
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)
