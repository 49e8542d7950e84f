"""Acts on the table in `leftovers.py`.  Everything blocks.

No deletion is synced, and none has to succeed: the next startup finds the file again.
"""

from __future__ import annotations

import os.path
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from trioetcd.actors.backend import database_link
from trioetcd.actors.wal.disk import Disk
from trioetcd.server.errors import StartError, describe_os_error
from trioetcd.server.storage import leftovers
from trioetcd.server.storage.leftovers import Fate
from trioetcd.wire.support.log import Log


@dataclass(frozen=True)
class Cleanup:
    """The leftovers of one member.  Only the holder of its lock may delete them."""

    disk: Disk
    root: str
    wal: str
    are_files: bool = True  # of the operating system, which has hard links and real directories

    def refuse_unfinished(self) -> None:
        """Raises StartError."""
        if why := leftovers.refusal(self.root, self.wal, cache(self.disk.list)):
            raise StartError(why)

    def before_opening(self) -> None:
        for path, row in leftovers.find(self.root, self.wal, cache(self.disk.list)):
            if row.fate is Fate.DELETE:
                with suppress(OSError):  # `after_planning` tries again, and reports the error
                    self._delete(path)

    def after_planning(self, is_needed: Callable[[str], bool], log: Log) -> None:
        """`is_needed` gets the name of a received database, or of its lock file."""
        for path, row in leftovers.find(self.root, self.wal, cache(self.disk.list)):
            found = log.bind(path=path, work=row.work)
            if row.fate is Fate.KEEP:
                found.warning("the member does not use the data that interrupted work has left")
            elif row.fate is not Fate.FINISH_OR_DELETE or not is_needed(os.path.basename(path)):
                try:
                    self._delete(path)
                except OSError as error:
                    why = describe_os_error(error)
                    found.warning("failed to delete what interrupted work has left", error=why)
                else:
                    found.info("deleted what interrupted work has left")

    def _delete(self, path: str) -> None:
        if self.are_files and os.path.isdir(path):
            from shutil import rmtree  # slow to import, and rarely needed

            rmtree(path)
        elif self.are_files:
            database_link.delete_leftover(Path(path))
        else:  # in memory, an empty directory takes no space
            for file in [f"{path}/{name}" for name in self.disk.list(path)] or [path]:
                with suppress(FileNotFoundError):
                    self.disk.unlink(file)
