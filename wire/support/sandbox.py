"""Advice for a write that a service manager's sandbox may have refused."""

import errno
import os.path


def sandbox_hint(
    error: OSError, path: str | os.PathLike[str] | None = None, *, directory: str = ""
) -> str:
    """What to append to the text of an error about `path`; empty unless it is read-only.

    Under systemd's ProtectSystem=strict, a writable disk looks like a read-only one.  The advice is
    to allow `directory`, which by default is the one that contains `path`.
    """
    if error.errno != errno.EROFS:
        return ""
    parent = os.path.dirname(os.path.abspath(path)) if path else os.sep
    directory = directory or ("the directory" if parent == os.sep else parent)
    return (
        f" (under systemd, add {directory} to ReadWritePaths= in a drop-in of the unit; "
        "otherwise check how it is mounted)"
    )
