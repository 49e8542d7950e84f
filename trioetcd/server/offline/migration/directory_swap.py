"""Replaces a member's directories by new ones, in steps that can be repeated after a crash.

The replacement of directory `D` is built as `D.moving`.  When everything in it is durable, `D`
is renamed to `D.etcd` or `D.trioetcd`, and `D.moving` to `D`.  So if `D` was set aside, `D.moving`
is complete, and an interrupted run is finished by renaming it; if `D` exists, it is in use.
"""

import os.path
import re
from dataclasses import dataclass

from trioetcd.actors.wal.disk import Disk
from trioetcd.server.offline.migration.errors import NotSetAside
from trioetcd.server.storage.leftovers import MOVING

_FOLDERS = ("snap", "wal", "wal.tmp")  # in which files are made


@dataclass(frozen=True)
class Exchange:
    """`directories` are replaced in this order; the last one is the data directory's `member`.

    A log that is elsewhere goes first: until `member` follows, either program can read both.
    """

    directories: tuple[str, ...]

    @classmethod
    def of(cls, data_dir: str, wal_dir: str = "") -> Exchange:
        member = f"{data_dir}/member"
        return cls((wal_dir, member) if wal_dir else (member,))

    @property
    def snap(self) -> str:
        """Where the new snapshots and database are made."""
        return f"{self.directories[-1]}{MOVING}/snap"

    @property
    def wal(self) -> str:
        """Where the new log is made."""
        if len(self.directories) > 1:
            return self.directories[0] + MOVING
        return f"{self.directories[-1]}{MOVING}/wal"

    def repair(self, disk: Disk) -> None:
        """Finish the renames of an interrupted run.  Raises NotSetAside."""
        for directory in self.directories:
            if not _exists(disk, directory) and _exists(disk, directory + MOVING):
                _require_set_aside(disk, directory)
                _move_in(disk, directory)

    def clear(self, disk: Disk) -> list[str]:
        """Remove the files of a run that was not complete, and return their paths."""
        removed = []
        for directory in self.directories:
            made = directory + MOVING
            for path in (made, *(f"{made}/{folder}" for folder in _FOLDERS)):
                for name in disk.list(path):
                    if name not in _FOLDERS:
                        disk.unlink(f"{path}/{name}")
                        removed.append(f"{path}/{name}")
        return removed

    def swap(self, disk: Disk, suffix: str) -> list[str]:
        """Put the new directories into their places.

        Returns where the old ones are: with `suffix`, and a number if there is one already.
        """
        kept = []
        for directory in self.directories:
            kept.append(_free_name(disk, directory + suffix))
            disk.rename(directory, kept[-1])
            _move_in(disk, directory)
        return kept


def _require_set_aside(disk: Disk, directory: str) -> None:
    """A directory may also be missing because it was lost, long after an interrupted run."""
    parent, name = os.path.split(directory)
    old = re.compile(rf"{re.escape(name)}\.(etcd|trioetcd)(\.[0-9]+)?")
    if not any(map(old.fullmatch, disk.list(parent or "."))):
        raise NotSetAside(directory, directory + MOVING)


def _move_in(disk: Disk, directory: str) -> None:
    parent = os.path.dirname(directory) or "."
    disk.sync_directory(parent)  # never the second rename without the first
    disk.rename(directory + MOVING, directory)
    disk.sync_directory(parent)


def _exists(disk: Disk, path: str) -> bool:
    parent, name = os.path.split(path)
    return name in disk.list(parent or ".")


def _free_name(disk: Disk, path: str) -> str:
    number, found = 1, path
    while _exists(disk, found):
        number += 1
        found = f"{path}.{number}"
    return found
