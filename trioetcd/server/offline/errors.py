"""Why the files of a stopped member cannot be used.  A message states only the cause."""

from pathlib import Path


class DataDirError(Exception):
    """A data directory, or a copy of its database, cannot be used."""


class InsideDataDir(DataDirError):
    """A path leads into the data directory `root`."""

    def __init__(self, path: str, root: Path) -> None:
        super().__init__(f"{path} is only a part of a data directory")
        self.root = root


class EtcdsDatabase(DataDirError):
    """etcd has written the data directory."""


class MemberRunning(DataDirError):
    """A member holds the data directory's lock."""


class NoUsableDatabase(DataDirError):
    """The member's database is missing, empty or damaged, or cannot be opened."""

    def __init__(self, cause: str, spares: list[str], *, is_damaged: bool = False) -> None:
        super().__init__(cause)
        self.spares = spares  # other files in its directory that hold a database
        self.is_damaged = is_damaged


class NoTemporarySpace(DataDirError):
    """The temporary files for the conversion of a database cannot be written."""
