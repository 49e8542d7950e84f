"""The histories whose end a member has found in its own log, kept in a file next to the log.

After a long outage the log does not reach back to the end of the archive.  The ids cannot show
which history to continue, since a second cluster may have the same ones; this file can.  While
the backup fails, the file also says since when, so that a restart does not reset the lag.
`backup restore` begins the file with the ancestor of the new cluster, for its first history.
"""

import re
from typing import NamedTuple

from trioetcd.actors.backup.layout import RESTORED_FROM, History, parse_history, restored_from
from trioetcd.actors.wal.disk import Disk, read_file, write_file

FILE_NAME = "backup-histories"  # one name a line; other lines are ignored
_FAILING = "failing-since-"


class OwnHistories(NamedTuple):
    histories: set[History]
    failing_since: int | None  # Unix seconds
    ancestor: int | None  # see `Chain.ancestor`


def read_own_histories(disk: Disk, directory: str) -> OwnHistories:
    """Blocks.  What cannot be read is left out: at worst, the member begins a new history."""
    try:
        text = read_file(disk, f"{directory}/{FILE_NAME}").decode(errors="replace")
    except OSError:
        text = ""
    since = re.search(f"{_FAILING}([0-9]{{1,11}})", text)
    histories = set(filter(None, map(parse_history, text.split())))
    return OwnHistories(histories, int(since[1]) if since else None, restored_from(text.split()))


def write_own_histories(
    disk: Disk,
    directory: str,
    histories: set[History],
    failing_since: int | None = None,
    ancestor: int | None = None,
) -> None:
    """Blocks.  Raises OSError."""
    path, names = f"{directory}/{FILE_NAME}", [history.name for history in sorted(histories)]
    if failing_since is not None:
        names.append(f"{_FAILING}{failing_since}")
    if ancestor is not None:
        names.append(f"{RESTORED_FROM}{ancestor:x}")
    write_file(disk, path, f"{path}.tmp", [f"{name}\n".encode() for name in names])
