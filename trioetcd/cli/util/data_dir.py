"""How commands open the files of a stopped member: with remedies, and with warnings on stderr."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from trioetcd.actors.wal.disk import Disk
from trioetcd.cli.log_output import LineLog
from trioetcd.cli.util.messages.data_dir import explained
from trioetcd.server.offline.data_dir import DataDir, open_data_dir
from trioetcd.server.offline.snapshot_input import in_etcd_format


@contextmanager
def opened(
    disk: Disk, data_dir: str, wal_dir: str = "", *, deletes_leftovers: bool = False
) -> Iterator[DataDir]:
    """Like `open_data_dir`.  Only a command that writes `deletes_leftovers`.

    Raises CommandFailed.
    """
    log = LineLog([sys.stderr], as_json=False) if deletes_leftovers else None
    with explained(), open_data_dir(disk, data_dir, wal_dir, cleanup_log=log) as found:
        yield found


@contextmanager
def as_snapshot(path: str) -> Iterator[str]:
    """Like `in_etcd_format`.  Raises CommandFailed."""

    def warn(spare: Path) -> None:
        print(
            f"warning: {path} is empty, so {spare} is read instead; if that file is not this "
            "member's database, it lacks the member's writes",
            file=sys.stderr,
        )

    with explained(), in_etcd_format(path, warn) as file:
        yield file
