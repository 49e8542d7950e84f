"""Quotas per prefix: limits on the number of live keys, and on the bytes of keys and values.

Pure, replicated state.  Only the limits are stored.  The use is counted when a quota is set and
when a database is loaded, and then follows each write: the write's net effect is computed before it
changes anything, checked against the limits, and added to the use once the write is complete.
A key counts for every quota whose prefix it has.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice

from sortedcontainers import SortedDict

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import ALARM, QUOTA_ROW
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.actors.mvcc.ranges import NO_LIMIT, bounds
from trioetcd.actors.mvcc.rows import row_keys
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES, NeedsIncrementalRun, Slices, run_to_end
from trioetcd.actors.mvcc.store import Answer, Store
from trioetcd.actors.mvcc.txn import holds, holds_incrementally
from trioetcd.wire.errors import EtcdError, QuotaExceeded, Refused, Status
from trioetcd.wire.pb import etcdserverpb, mvccpb, quotapb

MAX_QUOTAS = 10_000
MAX_PREFIX_BYTES = 480  # with the name of its row it must fit into a key of the database
COUNTED_KEYS = 1000  # keys or operations that one step examines: a few milliseconds

Write = etcdserverpb.PutRequest | etcdserverpb.DeleteRangeRequest | etcdserverpb.TxnRequest


@dataclass(slots=True)
class Use:
    """Keys and bytes by prefix: a total, or the difference that a write makes."""

    keys: Counter[bytes] = field(default_factory=Counter)
    size: Counter[bytes] = field(default_factory=Counter)

    def add(self, other: Use) -> None:
        self.keys.update(other.keys)
        self.size.update(other.size)


class Quotas:
    """All quotas and their use.

    Invariant: between entries, the use equals a recount of the store.
    """

    def __init__(self, store: Store, on_last_removed: Callable[[], None] | None = None) -> None:
        self._store = store
        self._on_last_removed = on_last_removed
        self._limits: dict[bytes, quotapb.SetRequest] = {}
        self._use = Use()
        self._index_prefixes()

    def restore(self, use: Use | None = None) -> None:
        """Load the quotas of the restored store.  `use` is the result of `read_use`, if known."""
        rows = self._store.backend
        self._limits = _stored_limits(rows)
        self._use = use or run_to_end(read_use(rows, self._store.index))
        self._index_prefixes()

    def _index_prefixes(self) -> None:
        self._prefixes = _Prefixes(self._limits)
        self.active = bool(self._limits)  # read for every write

    def all(self) -> list[quotapb.Quota]:
        """All quotas with their use, ordered by prefix."""
        return [self._describe(prefix) for prefix in sorted(self._limits)]

    def require(self, prefix: bytes) -> None:
        """Raise Refused unless this prefix has a quota."""
        if prefix not in self._limits:
            raise Refused(Status.NOT_FOUND, f"etcdserver: prefix {_quoted(prefix)} has no quota")

    def _describe(self, prefix: bytes) -> quotapb.Quota:
        # A Quota begins with the fields of a SetRequest.
        quota = quotapb.Quota.FromString(self._limits[prefix].SerializeToString())
        quota.used_bytes, quota.used_keys = self._use.size[prefix], self._use.keys[prefix]
        return quota

    # -- Entries.  Each may raise EtcdError, or NeedsIncrementalRun before it changes anything.

    def set(self, request: quotapb.SetRequest) -> Answer:
        """Add a quota, or replace its limits.  The present use may exceed them."""
        check_quota(request)
        if request.prefix not in self._limits and len(self._limits) >= MAX_QUOTAS:
            words = f"etcdserver: there are {MAX_QUOTAS} quotas, which is the limit"
            raise Refused(Status.FAILED_PRECONDITION, words)
        return self._run(self._set(request))

    def _set(self, request: quotapb.SetRequest) -> Slices[Answer]:
        store, prefix = self._store, request.prefix
        if prefix not in self._limits:
            tally = _Tally(store.backend, store.index, _Prefixes([prefix]))
            yield from tally.count_range(*_range_of(prefix), 1)
            self._use.add(tally.use)
        self._limits[prefix] = request
        self._index_prefixes()
        store.backend.put(ALARM, QUOTA_ROW + prefix, request.SerializeToString())
        return store.revision, self._describe(prefix).SerializeToString()

    def remove(self, prefix: bytes) -> Answer:
        self.require(prefix)
        del self._limits[prefix], self._use.keys[prefix], self._use.size[prefix]
        self._index_prefixes()
        self._store.backend.delete(ALARM, QUOTA_ROW + prefix)
        if not self.active and self._on_last_removed is not None:
            self._on_last_removed()
        return self._store.revision, b""

    def write(self, request: Write, apply: Callable[[], Answer]) -> Answer:
        """Call `apply`, which executes `request`, unless that would exceed a quota."""
        effect = _Effect(self._store, self._prefixes)
        return self._run(self._write(effect.of(request), apply))

    def delete_keys(self, keys: Iterable[bytes], apply: Callable[[], Answer]) -> Answer:
        """Call `apply`, which deletes these keys."""
        tally = _Tally(self._store.backend, self._store.index, self._prefixes)
        return self._run(self._write(tally.count_keys(keys, -1), apply))

    def _write(self, measure: Slices[Use], apply: Callable[[], Answer]) -> Slices[Answer]:
        change = yield from measure
        self._check(change)
        before = self._store.revision
        try:
            try:
                answer = apply()
            except NeedsIncrementalRun as long:
                yield  # the first slice must change nothing; see `_run`
                answer = yield from long.work
        except EtcdError:
            if self._store.revision != before:  # see `applier.is_done_without_ranges`
                self._use.add(change)
            raise
        self._use.add(change)
        return answer

    def _check(self, change: Use) -> None:
        """Raise QuotaExceeded if a number grows, and ends above its limit."""
        for prefix in sorted(change.keys):
            limits = self._limits[prefix]
            if limits.HasField("max_keys"):
                _check_limit(prefix, limits.max_keys, "keys", self._use.keys, change.keys)
            if limits.HasField("max_bytes"):
                _check_limit(prefix, limits.max_bytes, "bytes", self._use.size, change.size)

    def _run(self, work: Slices[Answer]) -> Answer:
        """Return the result of work that has one slice, or raise NeedsIncrementalRun.

        The caller may drop longer work and start again, so its first slice must change nothing.
        """
        if self._store.step_keys == NO_LIMIT:
            return run_to_end(work)
        try:
            next(work)
        except StopIteration as end:
            answer: Answer = end.value
            return answer
        raise NeedsIncrementalRun(work)


def check_quota(request: quotapb.SetRequest) -> None:
    """Raise Refused if a quota is invalid, whatever the state."""
    if len(request.prefix) > MAX_PREFIX_BYTES:
        words = f"etcdserver: the prefix of a quota is limited to {MAX_PREFIX_BYTES} bytes"
        raise Refused(Status.INVALID_ARGUMENT, words)
    if not request.HasField("max_bytes") and not request.HasField("max_keys"):
        words = "etcdserver: a quota needs a limit of bytes, of keys, or both"
        raise Refused(Status.INVALID_ARGUMENT, words)


def _check_limit(
    prefix: bytes, limit: int, unit: str, used: Counter[bytes], added: Counter[bytes]
) -> None:
    if added[prefix] > 0 and used[prefix] + added[prefix] > limit:
        raise QuotaExceeded(
            f"{QuotaExceeded.START}prefix {_quoted(prefix)} is limited to {limit} {unit}; "
            f"it has {used[prefix]}, and the write adds {added[prefix]}"
        )


def read_use(rows: Backend, index: KeyIndex) -> Slices[Use]:
    """Count the use of all quotas in a database, whose keys are in `index`."""
    limits = _stored_limits(rows)
    tally = _Tally(rows, index, _Prefixes(limits))
    outer: bytes | None = None
    for prefix in sorted(limits):
        if outer is None or not prefix.startswith(outer):  # else its keys have been counted
            outer = prefix
            yield from tally.count_range(*_range_of(prefix), 1)
    return tally.use


def _stored_limits(rows: Backend) -> dict[bytes, quotapb.SetRequest]:
    found = (quotapb.SetRequest.FromString(row) for _, row in rows.scan(ALARM, *_QUOTA_ROWS))
    return {limits.prefix: limits for limits in found}


def _range_of(prefix: bytes) -> tuple[bytes, bytes | None]:
    """The range of the keys with a prefix.  The empty key, which clients cannot see, is outside."""
    trimmed = prefix.rstrip(b"\xff")
    return prefix or b"\0", trimmed[:-1] + bytes([trimmed[-1] + 1]) if trimmed else None


_QUOTA_ROWS = _range_of(QUOTA_ROW)


def _quoted(prefix: bytes) -> str:
    text = prefix.decode(errors="backslashreplace")
    return f'"{text if text.isprintable() else repr(prefix)[2:-1]}"'


# -- Counting


class _Prefixes:
    """Finds the prefixes of a key with one lookup for each length that a prefix has."""

    def __init__(self, prefixes: Collection[bytes]) -> None:
        self._prefixes = prefixes
        self._lengths = sorted({len(prefix) for prefix in prefixes})

    def of(self, key: bytes) -> list[bytes]:
        starts = (key[:length] for length in self._lengths if length <= len(key))
        return [start for start in starts if start in self._prefixes]


class _Tally:
    """Adds up the sizes of keys by prefix, in slices.  The store must not change meanwhile."""

    def __init__(self, rows: Backend, index: KeyIndex, prefixes: _Prefixes) -> None:
        self.use = Use()
        self._rows = rows
        self._index = index
        self._prefixes = prefixes
        self._keys = self._bytes = 0  # examined in this slice

    def spend(self, keys: int, size: int = 0) -> Slices[None]:
        """Account for work, and end the slice if it is full."""
        self._keys += keys
        self._bytes += size
        if self._keys >= COUNTED_KEYS or self._bytes >= SLICE_BYTES:
            self._keys = self._bytes = 0
            yield

    def add(self, key: bytes, size: int, sign: int) -> None:
        for prefix in self._prefixes.of(key):
            self.use.keys[prefix] += sign
            self.use.size[prefix] += sign * size

    def stored_size(self, key: bytes) -> int:
        """The bytes of a key and its value; 0 if the key is not alive."""
        record = self._index.get(key)
        if record is None or not record[3]:
            return 0
        row = self._rows.row(row_keys([record])[0])
        assert row is not None
        return len(key) + len(mvccpb.KeyValue.FromString(row).value)

    def count_keys(self, keys: Iterable[bytes], sign: int) -> Slices[Use]:
        """Add (`sign` 1) or subtract (-1) the stored keys."""
        for key in keys:
            size = self.stored_size(key) if self._prefixes.of(key) else 0
            if size:
                self.add(key, size, sign)
            yield from self.spend(1, size)
        return self.use

    def count_range(self, start: bytes, stop: bytes | None, sign: int) -> Slices[None]:
        """Like `count_keys`, for the keys in [start, stop)."""
        yield from self.spend(1)
        while keys := list(islice(self._index.keys(start, stop), COUNTED_KEYS)):
            yield from self.count_keys(keys, sign)
            start = keys[-1] + b"\0"


class _Effect:
    """Computes the net effect of a write on the use, without changing the store."""

    def __init__(self, store: Store, prefixes: _Prefixes) -> None:
        self._store = store
        self._prefixes = prefixes
        self._tally = _Tally(store.backend, store.index, prefixes)
        self._deleted = _RangeSet()
        self._written: SortedDict = SortedDict()  # key -> size, without keys deleted afterwards
        self._compared: dict[bytes, bool] = {}  # results of encoded comparisons of ranges

    def of(self, request: Write) -> Slices[Use]:
        tally = self._tally
        yield from self._follow(request)
        for start, stop in self._deleted:
            yield from tally.count_range(start, stop, -1)
        for key, size in self._written.items():
            tally.add(key, size, 1)
            yield from tally.count_keys(() if key in self._deleted else (key,), -1)
        return tally.use

    def _follow(self, request: Write) -> Slices[None]:
        """Record the puts and deletions of a request, in their order."""
        if isinstance(request, etcdserverpb.PutRequest):
            yield from self._put(request)
        elif isinstance(request, etcdserverpb.DeleteRangeRequest):
            self._delete(request)
        else:
            succeeded = yield from self._compare(request)
            for operation in request.success if succeeded else request.failure:
                yield from self._tally.spend(1)
                kind = operation.WhichOneof("request")
                if kind is not None and kind != "request_range":
                    yield from self._follow(getattr(operation, kind))

    def _put(self, request: etcdserverpb.PutRequest) -> Slices[None]:
        key = request.key
        if not self._prefixes.of(key):
            return
        size = len(key) + len(request.value)
        if request.ignore_value and key in self._written:
            return
        if request.ignore_value and key not in self._deleted:
            size = self._tally.stored_size(key)
            if not size:
                return  # the store refuses the request
            yield from self._tally.spend(0, size)
        self._written[key] = size

    def _delete(self, request: etcdserverpb.DeleteRangeRequest) -> None:
        start, stop = bounds(request.key, request.range_end)
        if stop is None or start < stop:
            self._deleted.add(start, stop)
            for written in list(self._written.irange(start, stop, inclusive=(True, False))):
                del self._written[written]

    def _compare(self, request: etcdserverpb.TxnRequest) -> Slices[bool]:
        """Whether all comparisons hold.  They see the state before the outermost transaction."""
        store = self._store
        for compare in request.compare:
            if compare.range_end:
                encoded = compare.SerializeToString()
                if encoded not in self._compared:
                    self._compared[encoded] = yield from holds_incrementally(store, compare)
                    keys = store.index.count(*bounds(compare.key, compare.range_end))
                    yield from self._tally.spend(keys)
                is_true = self._compared[encoded]
            else:
                is_true = holds(store, compare)
            yield from self._tally.spend(1)
            if not is_true:
                return False
        return True


class _RangeSet:
    """A union of key ranges, as the sorted list of their alternating starts and stops."""

    def __init__(self) -> None:
        self._edges: list[tuple[bool, bytes]] = []  # (True, b"") is after all keys

    def add(self, start: bytes, stop: bytes | None) -> None:
        low, high = (False, start), (stop is None, stop or b"")
        first, last = bisect_left(self._edges, low), bisect_right(self._edges, high)
        # An edge at an odd position lies within a range, which then includes it.
        self._edges[first:last] = [edge for edge, at in ((low, first), (high, last)) if at % 2 == 0]

    def __contains__(self, key: bytes) -> bool:
        return bisect_right(self._edges, (False, key)) % 2 == 1

    def __iter__(self) -> Iterator[tuple[bytes, bytes | None]]:
        edges = self._edges
        for (_, start), (is_open, stop) in zip(edges[::2], edges[1::2], strict=True):
            yield start, None if is_open else stop
