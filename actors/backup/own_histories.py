"""The histories whose end a member has found in its own log, kept in a file next to the log.

After a long outage the log does not reach back to the end of the archive.  The ids cannot show
which history to continue, since a second cluster may have the same ones; this file can.
"""

from __future__ import annotations

from trioetcd.actors.backup.layout import History, parse_history
from trioetcd.actors.wal.disk import Disk, read_file, write_file

FILE_NAME = "backup-histories"  # one name a line


def read_own_histories(disk: Disk, directory: str) -> set[History]:
    """Blocks.  What cannot be read is left out: at worst, the member begins a new history."""
    try:
        names = read_file(disk, f"{directory}/{FILE_NAME}").decode(errors="replace").split()
    except OSError:
        return set()
    return set(filter(None, map(parse_history, names)))


def write_own_histories(disk: Disk, directory: str, histories: set[History]) -> None:
    """Blocks.  Raises OSError."""
    path = f"{directory}/{FILE_NAME}"
    lines = [f"{history.name}\n".encode() for history in sorted(histories)]
    write_file(disk, path, f"{path}.tmp", lines)
