"""Range cursor: answers a RangeRequest with the bytes of a RangeResponse.

A stored row is a KeyValue message, and a RangeResponse consists of such messages, each behind a tag
and a length.  So a range is a search in the index and a join of bytes.  Rows are parsed only for
sorting, filters and `keys_only`.  Of keys that have not changed since the range's revision, the
index knows all but the values: it answers `keys_only`, sorts a short range, and rules out rows that
a filter or a sorted limit would drop.

A `Record` of the index is (mod revision, seal, create revision, version) of a key's newest
revision.  An *entry* is any tuple that begins with the first two, which is enough to read a row.
Source: etcd server/etcdserver/txn/range.go.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from itertools import islice
from operator import attrgetter, itemgetter
from typing import Any, Protocol

from trioetcd.actors.backend.row_cache import frame_rows, row_prefix, unframe_rows
from trioetcd.actors.mvcc.checks import has_filters, is_key_order
from trioetcd.actors.mvcc.index import KeyIndex, KeyRevision, Record
from trioetcd.actors.mvcc.pins import Pin, Pins
from trioetcd.actors.mvcc.row_reads import RowReader, read_rows
from trioetcd.actors.mvcc.rows import encode_put, parse_row
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES, SORTED_ITEMS, sort_in_slices
from trioetcd.wire.errors import Compacted, FutureRevision
from trioetcd.wire.pb import etcdserverpb, mvccpb
from trioetcd.wire.pb.varint import encode_length
from trioetcd.wire.support.invariant import invariant

SLICE_KEYS = 1000  # read in one step: a few milliseconds
NO_LIMIT = 1 << 62
LARGE_ROW_BYTES = 2048  # larger rows are cheaper to send separately than to join

_Range = etcdserverpb.RangeRequest
_KEY, _VALUE, _DESCEND = _Range.KEY, _Range.VALUE, _Range.DESCEND  # slow to look up


class Reading(Enum):
    """When a cursor reads its range.  Whatever is left for later steps needs a pin."""

    IN_STEPS = auto()  # only in later steps
    AT_ONCE_IF_SHORT = auto()  # as it is created, unless its keys or values are too much for a step
    AT_ONCE = auto()  # as it is created, however long that takes


class ReadableStore(Protocol):
    """The part of the store that reads use."""

    @property
    def index(self) -> KeyIndex: ...

    @property
    def backend(self) -> RowReader: ...

    @property
    def revision(self) -> int: ...

    @property
    def compact_revision(self) -> int: ...

    @property
    def pins(self) -> Pins: ...

    @property
    def follows_3_7(self) -> bool: ...

    @property
    def current_lease(self) -> Callable[[bytes], int] | None:
        """Looks up the lease in a live key's newest row; None if the rows must be read for it."""
        ...


def bounds(key: bytes, range_end: bytes) -> tuple[bytes, bytes | None]:
    """Return the interval [start, stop) of a request.  None is the end of the key space."""
    if not range_end:
        return key, key + b"\0"
    return key, None if range_end == b"\0" else range_end


def keys_to_read(index: KeyIndex, request: _Range) -> int:
    """Return an upper bound of the keys that a range reads."""
    start, stop = bounds(request.key, request.range_end)
    count = 0 if request.count_only else index.count(start, stop)
    if 0 < request.limit < count and is_key_order(request) and not has_filters(request):
        count = request.limit
    if request.revision > 0:
        return min(count + index.turnover(request.revision), index.count_all(start, stop))
    return count


class RangePlan:
    """What a RangeRequest asks for, in any state of the store.  It never changes."""

    def __init__(self, request: _Range) -> None:
        self.request = request
        self.revision = request.revision
        self.count_only = request.count_only
        self.keys_only = request.keys_only
        key, range_end, limit = request.key, request.range_end, request.limit
        self.single = None if range_end else key
        self.start, self.stop = bounds(key, range_end)
        self.limit = limit if limit > 0 else NO_LIMIT
        self.filter = _RevisionFilter(request) if has_filters(request) else None
        self.sort_target = request.sort_target
        self.descending = request.sort_order == _DESCEND
        sorts = self.descending or self.sort_target != _KEY
        self.sort_key = _SORT_KEYS[self.sort_target] if sorts else None
        # The number of rows that are read, in key order.
        if not sorts:
            self.max_rows = self.limit
        elif self.filter is None and is_key_order(request):
            # With a sort target but no order, etcd reads one row more than the limit (to know
            # whether there are more), then sorts, then applies the limit.
            self.max_rows = self.limit + 1
        else:
            self.max_rows = NO_LIMIT
        is_reversed = self.descending and self.sort_target == _KEY
        self.is_page = limit > 0 and not sorts and self.filter is None and not self.count_only
        self.wants_last_keys = is_reversed and limit > 0 and self.filter is None


def _are_unchanged(
    index: KeyIndex, keys: list[bytes], records: list[Record], revision: int
) -> bool:
    """Return whether all of a result of `all_keys` are alive, and as they were at `revision`."""
    are_alive = not keys or index.count(keys[0], keys[-1] + b"\0") == len(keys)
    return are_alive and max(map(itemgetter(0), records), default=0) <= revision


def revisions_at(index: KeyIndex, revision: int, keys: list[bytes]) -> list[KeyRevision]:
    """Return the revisions of those keys that were alive at an older store revision."""
    at = index.at
    return [entry for key in keys if (entry := at(key, revision)) is not None]


class RangeCursor:
    """One range, read in slices at a fixed revision.

    Call `step` until it returns False; then `body` is the response without its header.

    The cursor pins its revision, from the step that creates it: that step also compares the
    revision with the compacted one, so no compaction can come between.  The pin is released when
    the cursor is complete or has failed.  If the answer is not wanted (refused, cancelled, client
    gone), the owner must call `close`. Invariant: an open cursor has exactly one pin, and a closed
    one has none.

    A response has the number of all keys in the range, whatever its limit.  The index counts them
    as of now.  For an older revision the cursor corrects that count, in slices, by the *turnover*:
    the creations and deletions of any keys since then.  If the range has fewer keys than that, the
    cursor instead counts them while it reads the range to its end.

    The store may change between steps.  If a snapshot from the leader replaces the store, the new
    one has the cursor's rows as well, unless it was compacted further.  `step` raises Compacted
    then.
    """

    def __init__(
        self,
        request: _Range | RangePlan,
        store: ReadableStore,
        reading: Reading = Reading.IN_STEPS,
        short_keys: int = SLICE_KEYS,
    ) -> None:
        """Start a range, which counts as short if it has at most `short_keys` keys.

        Raises:
            Compacted, FutureRevision: the requested revision cannot be read.
        """
        plan = request if isinstance(request, RangePlan) else RangePlan(request)
        self._store = store
        self._index = index = store.index
        self._rows = store.backend
        self.current = current = store.revision  # revision for the response's header
        self.revision = plan.revision if plan.revision > 0 else current
        if self.revision > current:
            raise FutureRevision
        if self.revision < store.compact_revision:
            raise Compacted
        self._single, self._start, self._stop = plan.single, plan.start, plan.stop
        self._count_only = plan.count_only
        self._response = _ResponseBody(plan, store)
        turnover = index.turnover(self.revision)
        self._index_counts = self._single is None and (
            not turnover or turnover < index.count_all(self._start, self._stop)
        )
        self._count = index.count(self._start, self._stop) if self._index_counts else 0
        self._turnover_left = turnover if self._index_counts else 0  # to correct `_count` by
        # A client that lists page by page would pay for a long correction with each page.  So the
        # count of the remaining keys is saved under the start of the next page.
        self._saves_count = turnover > SLICE_KEYS and plan.is_page
        self._next_page = b""  # where that page starts; empty until this page is full
        if self._saves_count:
            known = index.page_counts.get(self.revision, self._start, self._stop)
            if known is not None:
                self._index_counts, self._count, self._turnover_left = True, known, 0
        if self._turnover_left:
            self._growth = index.growth(self._start, self._stop, self.revision, SLICE_KEYS)
        # A descending range with a limit skips to its last keys.  At the revision, these were among
        # the last `limit + turnover` of the present ones.
        if plan.wants_last_keys and (last := plan.limit + turnover) < self._count:
            self._start = index.key_before(self._stop, last)
        self._skipped = 0  # keys that were examined, and not alive at the revision
        self._unread: Sequence[tuple[int, ...]] = ()  # entries that were found, and not read yet
        self._is_searched = False  # all keys of the range have been found
        self._pin: Pin | None = None  # held between steps; a range that is read at once has none
        only_if_short = reading is Reading.AT_ONCE_IF_SHORT
        if reading is Reading.IN_STEPS or (only_if_short and self.size > short_keys):
            self._pin = store.pins.pin(self.revision)
        else:
            while self._step(SLICE_KEYS):
                if self._unread and only_if_short:
                    self._pin = store.pins.pin(self.revision)
                    break

    @property
    def is_complete(self) -> bool:
        return self._pin is None

    @property
    def delays_compaction(self) -> bool:
        return self._pin is not None and self.revision < self._store.compact_revision

    def close(self) -> None:
        """Release the pin.  The cursor cannot be read any further.  A second call has no effect."""
        if self._pin is not None:
            self._pin.release()

    @property
    def body(self) -> bytes:
        """The response without its header."""
        return b"".join(self._response.pieces)

    def pieces(self, header: bytes) -> list[bytes]:
        """Return the response in pieces, to be sent without joining them."""
        return [header, *self._response.pieces]

    @property
    def known_bytes(self) -> int:
        """A lower bound of the length of `body`, which grows while the range is read."""
        return self._response.known_bytes

    @property
    def count(self) -> int:
        """The number of keys in the range, whatever the limit.

        Valid when the cursor is complete.
        """
        return self._count

    @property
    def size(self) -> int:
        """Upper bound of the keys to be read.  It tells whether one step is enough."""
        if self._single is not None:
            return 1
        if self._index_counts:
            rows = 0 if self._count_only else min(self._count, self._response.remaining)
            return rows + self._turnover_left
        return self._index.count_all(self._start, self._stop)

    def step(self, keys: int = SLICE_KEYS) -> bool:
        """Read the next `keys` keys.  Returns False when the response is complete.

        Raises:
            Compacted: the store was replaced by one that has compacted this revision.
        """
        pin = self._pin
        if pin is None:
            return False
        invariant(pin.is_held, "a closed cursor is read", revision=self.revision)
        try:
            if self._step(keys):
                return True
        except BaseException:
            pin.release()
            raise
        self._pin = None
        pin.release()
        return False

    def _step(self, keys: int) -> bool:
        """Do the work of `step`, without regard to the pin."""
        if self._store.index is not self._index and self.revision < self._store.compact_revision:
            raise Compacted
        if self._single is not None:
            return self._read_key(self._single)
        if self._turnover_left:
            self._count -= next(self._growth, 0)
            self._turnover_left = max(0, self._turnover_left - SLICE_KEYS)
            if self._turnover_left:
                return True
        if self._index_counts and (self._count_only or not self._count):
            return self._finish()
        if not self._unread and not self._is_searched:
            self._search(keys)
        if self._unread:
            self._unread = self._unread[self._add_rows(self._unread) :]
            if self._unread:
                return True
        if self._is_searched or (self._index_counts and self._response.is_full):
            return self._finish()
        return True

    def _search(self, keys: int) -> None:
        """Find the entries of the next `keys` keys, and leave in `_unread` those to be read."""
        response, index = self._response, self._index
        if self._index_counts:
            keys = min(keys, response.remaining + self._skipped)
        is_current = index.last <= self.revision
        if is_current:
            examined = index.keys(self._start, self._stop, keys)
        else:
            examined = index.all_keys(self._start, self._stop, keys, self.revision)
        records, wanted = index.records(examined), response.remaining
        if is_current or _are_unchanged(index, examined, records, self.revision):
            found = len(examined)
            if not self._count_only:
                is_whole = self._index_counts and found == self._count
                self._unread = response.add_from_index(examined, records, is_whole)
        else:
            entries = revisions_at(index, self.revision, examined)
            found = len(entries)
            self._skipped += len(examined) - found
            if not self._count_only:
                self._unread = entries[:wanted]
        if self._saves_count and 0 < wanted <= found:
            alive = (key for key in examined if index.at(key, self.revision))
            self._next_page = next(islice(alive, wanted - 1, None)) + b"\0"
        if not self._index_counts:
            self._count += found
        if len(examined) < keys:
            self._is_searched = True
        else:
            self._start = examined[-1] + b"\0"

    def _read_key(self, key: bytes) -> bool:
        entry = self._index.at(key, self.revision)
        if entry is not None:
            self._count = 1
            if not self._count_only:
                self._response.add(self._read([entry], SLICE_BYTES))
        return self._finish()

    def _add_rows(self, entries: Sequence[tuple[int, ...]]) -> int:
        """Add the first rows to the response, as many as one step may read.  Returns how many.

        A long range, which has a pin, would evict everything else from the cache, and a single row
        is read sooner than it is cached.
        """
        listed = self._rows.listed if self._pin is None and len(entries) > 1 else None
        if listed is not None and listed.has_any(entries):
            rows, size = listed.rows(entries, SLICE_BYTES, self._read)
            self._response.add_framed(rows, size)
            return len(rows)
        kvs = self._read(entries, SLICE_BYTES)
        if listed is not None and len(kvs) == len(entries):
            listed.add(entries, kvs)
        self._response.add(kvs)
        return len(kvs)

    def _read(self, entries: Sequence[tuple[int, ...]], max_bytes: int) -> list[bytes]:
        return read_rows(self._rows, entries, max_bytes)

    def _finish(self) -> bool:
        """Complete the response.  Like `step`, it returns True if sorting needs another step."""
        count = self._count
        if self._response.finish(0 if self._count_only else count):
            self._is_searched = True
            return True
        if self._next_page:
            rest = count - self._response.matched
            self._index.page_counts.add(self.revision, self._next_page, self._stop, rest)
        if count:
            self._response.pieces.append(b"\x20" + encode_length(count))  # field 4, count
        return False


class _ResponseBody:
    """The body of a RangeResponse: rows are encoded as they come, and sorted at the end."""

    _slices: Iterator[list[bytes]] | None = None  # while many rows are sorted
    _has_more = False  # the index has shown that the limit leaves out rows which pass the filter
    known_bytes = 0  # of the rows so far, unless a limit may drop them after the sort
    _rows_left = 0  # rows that may still be added from `_slices`

    def __init__(self, plan: RangePlan, store: ReadableStore) -> None:
        self._plan = plan
        self._store = store
        self.matched = 0  # number of rows that passed the filter
        self.pieces: list[bytes] = []  # encoded rows: one each if they are sorted
        self._filter = plan.filter  # None if only rows that pass it come
        self._sort_key = plan.sort_key  # None if the rows come in the order of the response
        self._order: list[Any] = []  # sort key of each piece

    @property
    def remaining(self) -> int:
        """The number of further rows that the response can use."""
        plan = self._plan
        return NO_LIMIT if plan.filter is not None else plan.max_rows - self.matched

    @property
    def is_full(self) -> bool:
        """Whether further rows change nothing.  With a filter, one beyond the limit sets `more`."""
        return self.matched >= self._plan.max_rows + (self._plan.filter is not None)

    def add_from_index(
        self, keys: list[bytes], records: list[Record], is_whole: bool
    ) -> list[Record]:
        """Add the next keys if their rows are not needed; return the records of rows to read.

        `is_whole` says that the range has no other keys.
        """
        plan, store = self._plan, self._store
        # First drop the keys that cannot be in the response, by filter, order or limit.
        if plan.filter is not None or (plan.sort_key is not None and plan.max_rows == NO_LIMIT):
            chosen = _candidates(plan, keys, records)
            if is_whole and plan.sort_target != _VALUE:  # the index has filtered and sorted all
                self._filter = self._sort_key = None
                self._has_more, chosen = len(chosen) > plan.limit, chosen[: plan.limit]
            keys, records = [keys[at] for at in chosen], [records[at] for at in chosen]
        elif len(keys) > (remaining := plan.max_rows - self.matched):
            keys, records = keys[:remaining], records[:remaining]
        # Then build the rows of `keys_only` from the index, if it has all that they need.
        if not (plan.keys_only and keys) or plan.sort_target == _VALUE:
            return records
        lease_of = _no_lease if store.follows_3_7 else store.current_lease
        if lease_of is None or sum(map(len, keys)) > SLICE_BYTES:
            return records
        self.add(_key_rows(keys, records, lease_of), is_stripped=True)
        return []

    def add_framed(self, rows: list[bytes], size: int) -> None:
        """Like `add`, for framed rows of `size` bytes in total."""
        if self._sort_key is None and self._filter is None and not self._plan.keys_only:
            self.matched += len(rows)
            self.known_bytes += size
            if size >= LARGE_ROW_BYTES * len(rows):
                self.pieces += rows
            else:
                self.pieces.append(b"".join(rows))
        else:
            self.add(unframe_rows(rows))

    def add(self, kvs: list[bytes], *, is_stripped: bool = False) -> None:
        """Add at most `remaining` further rows.  Rows with equal sort keys come in key order."""
        plan = self._plan
        if self._filter is not None:
            kvs = list(filter(self._filter.passes, kvs))
        remaining = max(0, plan.max_rows - self.matched)
        self.matched += len(kvs)
        kvs = kvs[:remaining]
        if self._sort_key is not None:
            self._order += map(self._sort_key, map(parse_row, kvs))
        if plan.keys_only and not is_stripped:
            kvs = list(map(stripper(plan.request, self._store), kvs))
        if self._sort_key is not None:
            self.pieces += frame_rows(kvs)
            self.known_bytes += sum(map(len, kvs)) if plan.limit == NO_LIMIT else 0
        else:
            rows = [b""] * (2 * len(kvs))
            rows[::2] = map(row_prefix, map(len, kvs))
            rows[1::2] = kvs
            self.pieces.append(b"".join(rows))
            self.known_bytes += len(self.pieces[-1])

    def finish(self, count: int) -> bool:
        """Add the field `more`, and sort if necessary.

        `count` is the number of rows before filters.

        Returns True if sorting needs another step.
        """
        plan = self._plan
        if len(self._order) > 1 and self._is_sorting():
            return True
        matched = count if plan.filter is None else self.matched
        if matched > plan.limit or self._has_more:
            self.pieces.append(b"\x18\x01")  # field 3, more
        return False

    def _is_sorting(self) -> bool:
        """Sort one slice.  Returns whether there are more."""
        if self._slices is None:
            pieces = self.pieces
            if len(pieces) <= SORTED_ITEMS:
                order = list(range(len(pieces)))
                # Equal values stay in key order, also when descending.
                order.sort(key=self._order.__getitem__, reverse=self._plan.descending)
                self.pieces = [pieces[at] for at in order[: self._plan.limit]]
                return False
            self._slices = sort_in_slices(pieces, self._order, descending=self._plan.descending)
            self.pieces, self._rows_left = [], self._plan.limit
        share = next(self._slices, None)
        if share is None or not self._rows_left:
            return False
        share = share[: self._rows_left]
        self._rows_left -= len(share)
        self.pieces.append(b"".join(share))
        return True


_SORT_KEYS: dict[int, Callable[[mvccpb.KeyValue], Any]] = {
    _Range.KEY: attrgetter("key"),
    _Range.VERSION: attrgetter("version"),
    _Range.CREATE: attrgetter("create_revision"),
    _Range.MOD: attrgetter("mod_revision"),
    _Range.VALUE: attrgetter("value"),
}
_RECORD_FIELDS: dict[int, Callable[[Record], int]] = {
    _Range.MOD: itemgetter(0),
    _Range.CREATE: itemgetter(2),
    _Range.VERSION: itemgetter(3),
}


def _candidates(plan: RangePlan, keys: list[bytes], records: list[Record]) -> Sequence[int]:
    """Return the positions of the keys whose rows may be needed, sorted unless that is by value."""
    chosen: Sequence[int] = range(len(keys))
    count, target = plan.limit, plan.sort_target
    if plan.filter is not None:
        mods, creates = plan.filter.mods, plan.filter.creates
        chosen = [at for at in chosen if records[at][0] in mods and records[at][2] in creates]
        count += 1  # a row beyond the limit shows that there are more
    if target == _VALUE:
        return chosen
    order = keys if target == _KEY else list(map(_RECORD_FIELDS[target], records))
    return sorted(chosen, key=order.__getitem__, reverse=plan.descending)[:count]


class _RevisionFilter:
    """The mod revisions and the create revisions that a request asks for."""

    def __init__(self, request: _Range) -> None:
        no_max = 1 << 63
        self.mods = range(request.min_mod_revision, (request.max_mod_revision or no_max) + 1)
        self.creates = range(
            request.min_create_revision, (request.max_create_revision or no_max) + 1
        )

    def passes(self, kv: bytes) -> bool:
        parsed = parse_row(kv)
        return parsed.mod_revision in self.mods and parsed.create_revision in self.creates


def _key_rows(
    keys: list[bytes], records: Sequence[tuple[int, ...]], lease_of: Callable[[bytes], int]
) -> list[bytes]:
    """Return the KeyValues of `keys_only`, from the index alone."""
    return [
        encode_put(key, b"", create, main, version, lease_of(key))
        for key, (main, _, create, version) in zip(keys, records, strict=True)
    ]


def _no_lease(key: bytes) -> int:
    return 0


def stripper(request: _Range, store: ReadableStore) -> Callable[[bytes], bytes]:
    """Return the function that reduces a stored KeyValue to what `keys_only` shows.

    etcd 3.7 reads only its index, which has no leases, unless it has to sort by value.
    """
    has_lease = not store.follows_3_7 or request.sort_target == _VALUE

    def strip(kv: bytes) -> bytes:
        parsed = parse_row(kv)
        parsed.ClearField("value")
        if not has_lease:
            parsed.ClearField("lease")
        return parsed.SerializeToString()

    return strip
