"""Predicts whether this process could write somewhere, without opening or creating anything.

Each function raises the OSError that the attempt would raise.  `provided` are directories that will
have been created for the member by then.
"""

import errno
import os
import stat
from collections.abc import Sequence
from pathlib import Path

from trioetcd.wire.support.portability import os_mounts


def require_directory(path: Path, provided: Sequence[Path]) -> None:
    """Check a directory that is created with its parents if it is missing."""
    if os.path.lexists(path) or path == path.parent:
        _require_existing_directory(path)
    elif not _is_among(path, provided):
        require_directory(path.parent, provided)


def require_file(path: Path, provided: Sequence[Path]) -> None:
    """Check a file that is appended to, and is created if its directory exists."""
    if os.path.isdir(path):
        raise _error(errno.EISDIR, path)
    if os.path.exists(path):
        _require_access(path, os.W_OK)
    elif os.path.lexists(path.parent) or not _is_among(path.parent, provided):
        _require_existing_directory(path.parent)


def _is_among(path: Path, directories: Sequence[Path]) -> bool:
    return os.path.abspath(path) in map(os.path.abspath, directories)


def _require_existing_directory(path: Path) -> None:
    if not stat.S_ISDIR(path.stat().st_mode):
        raise _error(errno.ENOTDIR, path)
    _require_access(path, os.W_OK | os.X_OK)


def _require_access(path: Path, mode: int) -> None:
    if not os.access(path, mode):
        raise _error(errno.EROFS if os_mounts.is_read_only(path) else errno.EACCES, path)


def _error(number: int, path: Path) -> OSError:
    return OSError(number, os.strerror(number), str(path))
