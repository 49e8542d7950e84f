"""Says when applied changes are committed to the database.  Pure.

The log has made them durable already, so no client waits for a commit.  But a commit takes two
fdatasyncs, behind which those of the log wait, and as much processor time as several writes.  So a
steady trickle of changes, such as Kubernetes makes, is gathered for longer than in etcd.  Many
changes are not, because the log would wait for all their pages at once.  Nor are the last ones
before a pause, since the database's size shows committed changes only.
"""

from __future__ import annotations

PAUSE_SECONDS = 0.1  # etcd's time between commits
PAUSES = 10  # in an interval, at most
FEW_BYTES = 1 << 20
QUOTA_SHARE = 1024  # the quota counts committed changes: it may be exceeded by such a part


class CommitSchedule:
    def __init__(self, interval: float, quota_bytes: int = -1) -> None:
        """No change waits longer than `interval` seconds.  A negative quota is none."""
        self._interval = interval
        self._pause = min(interval, max(PAUSE_SECONDS, interval / PAUSES))
        self._few_bytes = FEW_BYTES
        if quota_bytes >= 0:
            self._few_bytes = min(FEW_BYTES, quota_bytes // QUOTA_SHARE)

    def due(self, first: float, latest: float, size: int) -> float:
        """Return when to commit `size` bytes of changes, made from `first` to `latest`."""
        if size >= self._few_bytes:
            return first + self._pause
        return min(latest + self._pause, first + self._interval)
