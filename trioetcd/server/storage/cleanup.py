"""Acts on the table in `leftovers.py`.  Everything blocks.

Each deletion is logged.  None is synced, and none has to succeed: the next startup finds the file
again.
"""

import os.path
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from trioetcd.actors.backend import database_link
from trioetcd.actors.wal.disk import Disk
from trioetcd.server.errors import StartError, describe_os_error
from trioetcd.server.storage import leftovers
from trioetcd.server.storage.leftovers import Fate, Leftover
from trioetcd.wire.support.log import Log


@dataclass(frozen=True)
class Cleanup:
    """The leftovers of one member.  Only the holder of its lock may delete them."""

    disk: Disk
    root: str
    wal: str
    log: Log
    are_files: bool = True  # of the operating system, which has hard links and real directories

    def refuse_unfinished(self) -> None:
        """Raises StartError."""
        if why := leftovers.refusal(self.root, self.wal, cache(self.disk.list)):
            raise StartError(why)

    def before_opening(self) -> None:
        for path, row in self._find():
            if row.fate is Fate.DELETE:
                with suppress(OSError):  # `after_planning` tries again, and reports the error
                    self._delete(path, row)

    def before_new_log(self) -> None:
        """Delete the folder of a log whose creation was interrupted.  Raises OSError."""
        for path, row in self._find():
            if row is leftovers.NEW_LOG:
                self._delete(path, row)

    def after_planning(self, is_needed: Callable[[str], bool]) -> None:
        """`is_needed` gets the name of a received database, or of its lock file."""
        for path, row in self._find():
            warn = partial(self.log.warning, path=path, work=row.work)
            if row.fate is Fate.KEEP:
                warn("the member does not use the data that interrupted work has left")
            elif row.fate is not Fate.FINISH_OR_DELETE or not is_needed(os.path.basename(path)):
                try:
                    self._delete(path, row)
                except OSError as error:
                    why = describe_os_error(error)
                    warn("failed to delete what interrupted work has left", error=why)

    def _find(self) -> Iterator[tuple[str, Leftover]]:
        return leftovers.find(self.root, self.wal, cache(self.disk.list))

    def _delete(self, path: str, row: Leftover) -> None:
        if not row.files:
            self._delete_folder(path, row)
        elif self.are_files:
            database_link.delete_leftover(Path(path))
        else:
            self.disk.unlink(path)
        self.log.info("deleted what interrupted work has left", path=path, work=row.work)

    def _delete_folder(self, path: str, row: Leftover) -> None:
        if foreign := leftovers.foreign_file(path, row, self.disk.list):
            raise OSError(f"trioetcd has not written {foreign}: move {path} away")
        if self.are_files:
            from shutil import rmtree  # slow to import, and rarely needed

            rmtree(path)  # which refuses a file or a symbolic link
        else:  # in memory, an empty directory takes no space
            for name in self.disk.list(path):
                self.disk.unlink(f"{path}/{name}")
