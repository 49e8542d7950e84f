"""The lock on a data directory, which belongs to one process and not to its children.

Source: etcd client/pkg/fileutil/lock_flock.go.
"""

from __future__ import annotations

import fcntl
import os


class RealLock:
    """A lock of this process; its child processes do not share it."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        _locks.add(self)

    def release(self) -> None:
        """Release the lock at once, even if a new child process still has the file open."""
        if self in _locks:
            fcntl.flock(self._descriptor, fcntl.LOCK_UN)
            self.drop()

    def drop(self) -> None:
        """Close the file without unlocking it: the parent process keeps the lock."""
        _locks.remove(self)
        os.close(self._descriptor)


_locks = set[RealLock]()  # locks of this process


def _after_fork() -> None:
    """Close the lock files of the parent process.

    A lock lasts until every process that has the file open has closed it.
    """
    for lock in tuple(_locks):
        lock.drop()


os.register_at_fork(after_in_child=_after_fork)
