"""The schedule of the database's commits.

Pure: the backend actor passes the times and the size of the pending changes.
"""

BATCH_BYTES = 8 << 20  # of pending changes, which LMDB copies in memory while it commits them
PAUSE_SECONDS = 0.1  # etcd's time between commits
PAUSES = 10  # in a batch interval, at most
FEW_BYTES = 1 << 20  # of changes, below which they wait for the whole batch interval
QUOTA_SHARE = 1024  # the quota counts committed changes, so it may be exceeded by this fraction


class CommitSchedule:
    """Decides when applied changes are committed to the database.

    The WAL has made them durable already, so no client waits for a commit.  But a commit costs two
    fdatasyncs, which delay those of the WAL, and as much CPU time as several writes.  So a steady
    trickle of changes, as from Kubernetes, is batched for longer than in etcd.  Two cases are not:
    many changes, because the WAL would wait for all their pages at once, and the last changes
    before a pause, because the reported database size counts only committed changes.
    """

    def __init__(self, interval: float, quota_bytes: int = -1) -> None:
        """No change waits longer than `interval` seconds.  A negative quota is none."""
        self.quota_bytes = quota_bytes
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
