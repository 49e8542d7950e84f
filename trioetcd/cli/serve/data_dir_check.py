"""Checks the data directory before anything in it is opened.

Source: etcd server/etcdmain/etcd.go (identifyDataDirOrDie).
"""

from __future__ import annotations

from pathlib import Path

from trioetcd.wire.net.network import reason
from trioetcd.wire.support.log import Log

OURS = ("member", "fixtures")  # the member's data, and certificates of --auto-tls
KEPT = ("member.etcd", "member.trioetcd")  # what `util migrate --in-place` leaves to be removed


class BadDataDir(Exception):
    """The data directory is not a directory, or cannot be read."""


def check_data_dir(directory: Path, log: Log) -> None:
    """Warn of files that do not belong in a data directory.

    Raises:
        BadDataDir: the directory exists and cannot be listed.
    """
    for name in _names_in(directory, "data"):
        if name not in OURS and not name.startswith(KEPT):
            log.warning(
                "found invalid file under data directory", filename=name, data_dir=str(directory)
            )


def has_log(directory: Path) -> bool:
    """Whether the directory of the log has segments.  Raises BadDataDir if it cannot be listed."""
    return any(name.endswith(".wal") for name in _names_in(directory, "log"))


def _names_in(directory: Path, what: str) -> list[str]:
    """The sorted names of what is there; none if the member has yet to create the directory."""
    try:
        return sorted(entry.name for entry in directory.iterdir())
    except FileNotFoundError:
        return []
    except OSError as error:
        words = f"failed to list {what} directory: open {directory}: {reason(error)}"
        raise BadDataDir(words) from error
