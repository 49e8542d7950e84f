"""The checksum of all keys and their history up to a revision, without reading them.

The database keeps the sum of its rows' checksums (`backend/checksums.py`).  Once a compaction is
finished and committed, stores with the same history have the same rows, with two exceptions, which
are read and subtracted:

- Rows after the revision, since every member commits at its own pace.
- Deletions at the compact revision.  Older releases of etcd remove them, and the database may have
  come from such a member.
"""

from trioetcd.actors.backend.backend import may_be_cut
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.checksums import checksum_of
from trioetcd.actors.mvcc.rows import is_tombstone, row_key
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES, Slices
from trioetcd.actors.mvcc.store import Store

SLICE_ROWS = 2000  # read in one step


class HistoryChecksum:
    def __init__(self, store: Store) -> None:
        self._store = store
        # By generation and compact revision.  That revision may have deleted a million keys.
        self._deletions: dict[tuple[int, int], int] = {}

    def at(self, revision: int) -> Slices[int]:
        """Return the checksum.  Raises DatabaseDamaged.

        The revision and the last compaction must be committed, and no other may begin meanwhile.
        """
        backend, compacted = self._store.backend, max(self._store.finished_compaction, 0)
        state = backend.generation, compacted
        if (deletions := self._deletions.get(state)) is None:
            deletions = yield from self._sum(compacted, only_its_deletions=True)
            self._deletions = {state: deletions}
        later = yield from self._sum(revision + 1)
        return (backend.engine.visible_checksum(KEY) - later - deletions) % (1 << 64)

    def _sum(self, revision: int, *, only_its_deletions: bool = False) -> Slices[int]:
        """Add up the committed rows from a revision on.  Returns in the step of the last row."""
        engine, start, total = self._store.backend.engine, row_key(revision, 0), 0
        stop = row_key(revision + 1, 0) if only_its_deletions else None
        while True:
            rows = engine.scan(KEY, start, stop, SLICE_ROWS, SLICE_BYTES)
            total += checksum_of(
                row for row in rows if not only_its_deletions or is_tombstone(row[0])
            )
            if not may_be_cut(rows, SLICE_ROWS, SLICE_BYTES):
                return total
            start = rows[-1][0] + b"\0"
            yield
