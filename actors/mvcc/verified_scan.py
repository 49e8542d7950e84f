"""Reads all rows of bucket KEY in pages, and verifies them on the way."""

from bisect import bisect_left
from itertools import starmap
from operator import add

from trioetcd.actors.backend.backend import Backend, may_be_cut
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.checksums import mismatch
from trioetcd.actors.backend.engine import Row
from trioetcd.actors.backend.errors import naming
from trioetcd.actors.mvcc.rows import checked_rows, row_key
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES
from trioetcd.wire.support.crc import crc32c

_AFTER_ALL = 1 << 63  # revisions are int64


class VerifiedScan:
    """One pass over the rows up to `revision`, the present one.  Writes may continue meanwhile.

    The rows that were committed at the start must add up to that commit's checksum.  A pass that
    overlaps with a compaction does not see all of them, and so verifies nothing.
    """

    def __init__(self, backend: Backend, revision: int = _AFTER_ALL) -> None:
        self.is_done = False
        self.joined: list[bytes] = []  # the key and value of each row of the latest page
        self._backend = backend
        self._start, self._stop = b"", row_key(revision + 1, 0)
        self._uncommitted = backend.first_uncommitted_row or self._stop
        self._remaining = backend.engine.visible_checksum(KEY)
        self._generation = backend.generation if backend.shows_committed_rows else None

    def page(self, limit: int) -> list[Row]:
        """Return the next rows.  Raises DatabaseDamaged, at the latest instead of the last page."""
        backend = self._backend
        rows = checked_rows(backend.scan(KEY, self._start, self._stop, limit, SLICE_BYTES))
        self.joined = list(starmap(add, rows))
        self._remaining -= sum(map(crc32c, self.joined[: bisect_left(rows, (self._uncommitted,))]))
        self.is_done = not may_be_cut(rows, limit, SLICE_BYTES)
        if not self.is_done:
            self._start = rows[-1][0] + b"\0"
        elif self._remaining and self._generation == backend.generation:
            with naming(backend.engine.name):
                raise mismatch(KEY)
        return rows
