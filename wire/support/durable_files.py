"""Replaces files atomically: the new file is written beside the old one and then renamed.

The files hold keys, values or private keys, so only their owner may read them from the first byte
on. A file that replaces another gets its mode and owner, so that a server can go on reading a
certificate or database that root has replaced.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress

PRIVATE = 0o600
_GROUP = 0o070
StrPath = str | os.PathLike[str]


def create_file(path: StrPath, mode: int = PRIVATE) -> int:
    """Create an empty file and return its descriptor; delete one that a broken run has left.

    Raises OSError.
    """
    with suppress(FileNotFoundError):
        os.unlink(path)
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)


def replace_file(finished: StrPath, path: StrPath) -> None:
    """Rename `finished` to `path`, with mode and owner of the old file.  Raises OSError."""
    copy_access(path, finished)
    os.replace(finished, path)


def copy_access(source: StrPath, target: StrPath) -> None:
    """Give `target` the mode and owner of `source`, as far as this process may.

    If `source` does not exist, nothing changes.  Only root can change the owner, and other users
    can only set groups that they are in.  If the group cannot be set, the group's access is
    removed, since it would be for another group.

    Raises OSError.
    """
    try:
        wanted = os.stat(source)
    except FileNotFoundError:
        return
    mode = stat.S_IMODE(wanted.st_mode)
    found = os.stat(target)
    if (found.st_uid, found.st_gid) != (wanted.st_uid, wanted.st_gid):
        try:
            os.chown(target, wanted.st_uid, wanted.st_gid)
        except PermissionError:
            try:
                os.chown(target, -1, wanted.st_gid)
            except PermissionError:
                mode &= ~_GROUP
    if stat.S_IMODE(found.st_mode) != mode:
        os.chmod(target, mode)


def copy_owner(source: StrPath, directory: StrPath) -> None:
    """As root, change the owner of a directory and its contents to that of `source`.

    Raises OSError.
    """
    if os.geteuid() != 0:
        return
    owner = os.stat(source)
    for folder, _, files in os.walk(directory):
        for path in (folder, *(os.path.join(folder, name) for name in files)):
            os.chown(path, owner.st_uid, owner.st_gid)
