"""Transaction cursor: reads a long transaction that has only ranges, in slices.

Such a transaction needs no log entry, so the store may change between its slices.  It reads the
state that it began with.
"""

from collections.abc import Callable

from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.actors.mvcc.pins import Pins
from trioetcd.actors.mvcc.ranges import NO_LIMIT, RangeCursor
from trioetcd.actors.mvcc.row_reads import RowReader
from trioetcd.actors.mvcc.step_limits import (
    Slices,
)
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.mvcc.txn import TOO_LARGE, TxnRun
from trioetcd.actors.mvcc.txn_request import Txn
from trioetcd.wire.errors import Compacted, Refused, Status
from trioetcd.wire.support.invariant import invariant


class _StoreAtRevision:
    """The store as it was when this object was made, whatever is written later.

    It can be read only while the TxnCursor that made it holds its pin.
    """

    def __init__(self, store: Store) -> None:
        self.pins = Pins()  # has no effect: the pin of the TxnCursor keeps all rows that are read
        self._store = store
        self._index = store.index
        self._compact_revision = store.compact_revision
        self.revision = store.revision
        self.follows_3_7 = store.follows_3_7

    @property
    def current_lease(self) -> Callable[[bytes], int] | None:
        return self._store.current_lease

    @property
    def index(self) -> KeyIndex:
        """Return the index.

        Raises:
            Compacted: the store was replaced by one that has compacted this revision.
        """
        index = self._store.index
        if index is not self._index and self.revision < self._store.compact_revision:
            raise Compacted
        return index

    @property
    def backend(self) -> RowReader:
        return self._store.backend

    @property
    def compact_revision(self) -> int:
        """Return the compact revision when this object was made, whose rows the pin keeps.

        If the store was replaced, the new store's compact revision counts.
        """
        store = self._store
        return self._compact_revision if store.index is self._index else store.compact_revision


class TxnCursor:
    """A transaction that has only ranges, read in slices at the revision it begins with.

    It has the interface of a RangeCursor.  It pins the earliest revision that it may read, in the
    same way and for the same time.
    """

    def __init__(self, store: Store, txn: Txn) -> None:
        self.current = store.revision
        _, success, failure = txn
        revisions = [
            request.revision for *_, request in (*success, *failure) if request is not None
        ]
        readable = [each for each in revisions if each > 0 and store.compact_revision <= each]
        self.revision = min([self.current, *readable])
        self.size = NO_LIMIT  # upper bound of the keys that it reads
        self._pieces: list[bytes] = []  # of the response without its header
        self._work = self._read(TxnRun(store, _StoreAtRevision(store)), txn)
        self._pin = store.pins.pin(self.revision)
        self.is_complete = False

    def close(self) -> None:
        """Release the pin.  The cursor cannot be read any further.  A second call has no effect."""
        self._pin.release()

    def step(self) -> bool:
        """Read the next keys.  Returns False when the response is complete.

        Raises:
            Compacted, FutureRevision: a range cannot be read.
            Refused: the response is too large.
        """
        if self.is_complete:
            return False
        invariant(self._pin.is_held, "a closed cursor is read", revision=self.revision)
        try:
            next(self._work)
        except StopIteration:
            self.is_complete = True
            self.close()
            return False
        except BaseException:
            self.close()
            raise
        return True

    @property
    def body(self) -> bytes:
        """The response without its header."""
        return b"".join(self._pieces)

    def pieces(self, header: bytes) -> list[bytes]:
        """Return the response in pieces, to be sent without joining them."""
        return [header, *self._pieces]

    def _read(self, run: TxnRun, txn: Txn) -> Slices[None]:
        path = yield from run.choose(txn)
        if run.refusals:
            raise run.refusals[0]
        pieces = yield from run.execute(path)
        if run.is_too_large:
            raise Refused(Status.RESOURCE_EXHAUSTED, f"etcdserver: {TOO_LARGE}")
        run.count(txn, len(path[1]))
        self._pieces, self.size = pieces, run.listed_keys


type Cursor = RangeCursor | TxnCursor
"""A response that is read in slices."""
