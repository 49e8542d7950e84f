"""The error of a member that cannot start."""

import errno
from collections.abc import Iterator
from contextlib import contextmanager

from trioetcd.actors.backend.errors import UnusableDatabase
from trioetcd.actors.wal.disk import DataDirLocked
from trioetcd.actors.wal.segments import LogCorrupt, SegmentsBroken
from trioetcd.wire.net.network import reason
from trioetcd.wire.support.sandbox import sandbox_hint

# From creating a directory next to a mount point or a link, and from renaming it to that name.
_BAD_PLACE = (errno.EACCES, errno.EROFS, errno.EBUSY, errno.ENOTDIR)


class StartError(Exception):
    """The member cannot start.  The message explains the cause in one line."""


class ReplacementRefused(StartError):
    """The member that this one would replace is running.

    Only an operator may try again: an automatic attempt would remove that member at its next stop.
    """


@contextmanager
def as_start_error(prefix: str = "") -> Iterator[None]:
    """Raise the errors of files as StartError; `prefix` precedes those of the operating system."""
    try:
        yield
    except (DataDirLocked, UnusableDatabase, LogCorrupt, SegmentsBroken) as error:
        raise StartError(str(error)) from error
    except OSError as error:
        raise StartError(prefix + describe_os_error(error)) from error


@contextmanager
def creating_log(wal: str) -> Iterator[None]:
    """Explain why a new log, which is built next to `wal` and then renamed, cannot be there."""
    try:
        yield
    except OSError as error:
        if error.errno not in _BAD_PLACE:
            raise
        raise StartError(
            f"cannot create the log in {wal}; if it is a mount point or a link, give a directory "
            f"inside it as --wal-dir; the error was: {describe_os_error(error)}"
        ) from error


def describe_os_error(error: OSError) -> str:
    """An error of the operating system as Go prints it, with the file's name."""
    why = reason(error) + sandbox_hint(error, error.filename)
    return f"{error.filename}: {why}" if error.filename else why
