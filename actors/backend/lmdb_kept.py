"""The databases that a member has received, and keeps until it installs them.

Each file is named after the index of its last log entry.  Raft records that index before the
installation, so the startup after a crash finds the file, and installs it then.
"""

from pathlib import Path

from trioetcd.actors.backend.checksums import Sums
from trioetcd.actors.backend.lmdb_files import check_file, is_kept_name, kept_name, remove
from trioetcd.wire.support.durable_files import sync_directory
from trioetcd.wire.support.log import Log


class KeptDatabases:
    """The kept databases of one directory.  The methods may wait for the disk."""

    def __init__(self, directory: Path, log: Log) -> None:
        self._directory = directory
        self._log = log
        self._checked: dict[int, Sums] = {}  # of the database that was checked last, by its index
        # Received before a crash.  After the startup, nothing waits to install these.
        self._abandoned = set(self._files())

    def path(self, index: int) -> Path:
        return self._directory / kept_name(index)

    def make_durable(self, index: int) -> None:
        """Sync the name of a new file, and only then remove the abandoned files."""
        self._abandoned.discard(self.path(index))
        sync_directory(self._directory)
        while self._abandoned:
            self._remove(self._abandoned.pop())

    def remove_through(self, index: int) -> None:
        """Remove the databases that have no entry after `index`."""
        for kept in self._files():
            if kept.name <= kept_name(index):  # numbers of equal length
                self._remove(kept)

    def _files(self) -> list[Path]:
        return [path for path in self._directory.glob("*") if is_kept_name(path.name)]

    def _remove(self, kept: Path) -> None:
        if kept.exists():  # an abandoned database may have been installed or deleted since
            remove(kept)
            self._log.info("deleted a received database that is outdated", path=str(kept))

    def note_checked(self, index: int, sums: Sums) -> None:
        """Spare the next `check` of this database from reading the whole file again."""
        self._checked = {index: sums}

    def check(self, index: int) -> Sums:
        """Like `check_file`."""
        return self._checked.pop(index) if index in self._checked else check_file(self.path(index))
