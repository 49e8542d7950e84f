"""A temporary directory for the files of a restore, whose failures say what is needed."""

from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryDirectory

from trioetcd.actors.backup.destination import BackupError
from trioetcd.wire.net.network import reason

_NEEDED = "TMPDIR has to name a writable directory with space for twice the database"


@contextmanager
def scratch_directory() -> Iterator[str]:
    """Raises BackupError if there is none, as under a read-only root, or writing to it fails."""
    try:
        made = TemporaryDirectory(prefix="trioetcd-")
    except OSError as error:
        raise BackupError(f"cannot make a temporary directory: {_NEEDED}") from error
    with made as directory:
        try:
            yield directory
        except OSError as error:
            if directory not in f"{error} {error.filename}":
                raise
            where = f"{error.filename}: " if error.filename else ""
            raise BackupError(f"{where}{reason(error)}; {_NEEDED}") from error
