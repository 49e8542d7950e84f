"""Quotas per prefix: limits on the number of live keys, and on the bytes of keys and values.

Pure, replicated state.  Only the limits are stored.  The use is counted when a quota is set and
when a database is loaded, and then follows each write: the write's net effect is computed before it
changes anything, checked against the limits, and added to the use once the write is complete.
A key counts for every quota whose prefix it has.  A write to other keys costs one binary search for
each key, and is then applied as if there were no quotas.

A write is given as a list of `Operation`s: (kind, key, value, lease, request).  `request` is None
without options, and otherwise the parsed message.  For a nested transaction it is a *path*: the
result of its comparisons, and the operations of the branch that is taken.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import ALARM, QUOTA_ROW
from trioetcd.actors.mvcc.index import KeyIndex
from trioetcd.actors.mvcc.range_set import RangeSet
from trioetcd.actors.mvcc.ranges import bounds
from trioetcd.actors.mvcc.row_reads import read_row
from trioetcd.actors.mvcc.rows import parse_row
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES, NeedsIncrementalRun, Slices, run_to_end
from trioetcd.actors.mvcc.store import Answer, Store
from trioetcd.actors.mvcc.txn import TxnRun
from trioetcd.actors.mvcc.txn_request import Operation, Txn
from trioetcd.wire.errors import EtcdError, QuotaExceeded, Refused, Status
from trioetcd.wire.pb import etcdserverpb, quotapb

MAX_QUOTAS = 10_000
MAX_PREFIX_BYTES = 480  # with the name of its row it must fit into a key of the database
COUNTED_KEYS = 1000  # keys or operations that one step examines: a few milliseconds

type Use = dict[bytes, tuple[int, int]]
"""Keys and bytes by prefix: a total, or the difference that a write makes."""

_NOTHING = 0, 0


class PrefixQuotas:
    """All quotas and their use.

    Invariant: between entries, the use equals a recount of the store.
    """

    def __init__(self, store: Store, on_last_removed: Callable[[], None] | None = None) -> None:
        self._store = store
        self._on_last_removed = on_last_removed
        self._limits: dict[bytes, quotapb.SetRequest] = {}
        self._use: Use = {}
        self.prefixes = Prefixes([])
        self.active = False  # there is a quota; read for every write

    def restore(self, use: Use | None = None) -> None:
        """Load the quotas of the restored store.  `use` is the result of `read_use`, if known."""
        rows = self._store.backend
        self._limits = _stored_limits(rows)
        self._use = run_to_end(read_use(rows, self._store.index)) if use is None else use
        self.prefixes = Prefixes(self._limits)
        self.active = bool(self._limits)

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
        quota.used_keys, quota.used_bytes = self._use.get(prefix, _NOTHING)
        return quota

    # -- Entries.  Each may raise EtcdError, or NeedsIncrementalRun before it changes anything.

    def set(self, request: quotapb.SetRequest) -> Answer:
        """Add a quota, or replace its limits.  The present use may exceed them."""
        check_quota(request)
        if request.prefix not in self._limits and len(self._limits) >= MAX_QUOTAS:
            words = f"etcdserver: there are {MAX_QUOTAS} quotas, which is the limit"
            raise Refused(Status.FAILED_PRECONDITION, words)
        return self._store.in_one_step(self._set(request))

    def _set(self, request: quotapb.SetRequest) -> Slices[Answer]:
        store, prefix = self._store, request.prefix
        if prefix not in self._limits:
            tally = _Tally(store.backend, store.index, Prefixes([prefix]))
            yield from tally.count_range(*_range_of(prefix), sign=1)
            self._add(tally.use)
            self.prefixes.add(prefix)
        self._limits[prefix] = request
        self.active = True
        store.backend.put(ALARM, QUOTA_ROW + prefix, request.SerializeToString())
        return store.revision, self._describe(prefix).SerializeToString()

    def remove(self, prefix: bytes) -> Answer:
        self.require(prefix)
        del self._limits[prefix]
        self._use.pop(prefix, None)
        self.prefixes.remove(prefix)
        self.active = bool(self._limits)
        self._store.backend.delete(ALARM, QUOTA_ROW + prefix)
        if not self.active and self._on_last_removed is not None:
            self._on_last_removed()
        return self._store.revision, b""

    def apply_txn(self, run: TxnRun, txn: Txn) -> Slices[Answer]:
        """Like `run.apply`, unless that would exceed a quota; this refusal precedes all others."""
        path = yield from run.choose(txn)
        _, operations = path
        work = run.apply(txn, path)
        if run.is_long or self._may_count(operations):
            effect = _Effect(self._store, self.prefixes)
            work = self._write(effect.of(operations), work)
        return (yield from work)

    def _may_count(self, operations: list[Operation]) -> bool:
        """Return False if the operations of a transaction's path cannot change any use."""
        start = stop = b""  # of a range without quotas; the keys of one transaction are often close
        for kind, key, _, _, request in operations:
            if kind == "request_txn":
                _, nested = request
                if self._may_count(nested):
                    return True
            elif kind == "request_delete_range" and request is not None:
                if self.prefixes.overlap(key, request.range_end):
                    return True
            elif kind != "request_range" and not start <= key < stop:
                if (gap := self.prefixes.gap_at(key)) is None:
                    return True
                start, stop = gap
        return False

    def write(self, operation: Operation, apply: Callable[[], Answer]) -> Answer:
        """Call `apply`, which executes `operation`, unless that would exceed a quota."""
        effect = _Effect(self._store, self.prefixes)
        return self._store.in_one_step(self._write(effect.of([operation]), _in_slices(apply)))

    def delete_keys(self, keys: Iterable[bytes], apply: Callable[[], Answer]) -> Answer:
        """Call `apply`, which deletes these keys."""
        tally = _Tally(self._store.backend, self._store.index, self.prefixes)
        measure = tally.count_keys(keys, sign=-1)
        return self._store.in_one_step(self._write(measure, _in_slices(apply)))

    def _write(self, measure: Slices[Use], work: Slices[Answer]) -> Slices[Answer]:
        """Compute a write's effect, check it, do the `work`, and add the effect to the use."""
        change = yield from measure
        self._check(change)
        before = self._store.revision
        try:
            answer = yield from work
        except EtcdError:
            # A transaction can write and yet fail: by the rules of etcd 3.5 if only its ranges are
            # at fault, or if its response is too large.
            if self._store.revision != before:
                self._add(change)
            raise
        self._add(change)
        return answer

    def _check(self, change: Use) -> None:
        """Raise QuotaExceeded if a number grows, and ends above its limit."""
        for prefix, (keys, size) in sorted(change.items()):
            limits, used = self._limits[prefix], self._use.get(prefix, _NOTHING)
            if keys > 0 and limits.HasField("max_keys"):
                _check_limit(prefix, limits.max_keys, "keys", used[0], keys)
            if size > 0 and limits.HasField("max_bytes"):
                _check_limit(prefix, limits.max_bytes, "bytes", used[1], size)

    def _add(self, change: Use) -> None:
        for prefix, (keys, size) in change.items():
            _add_use(self._use, prefix, keys, size)


def _in_slices(apply: Callable[[], Answer]) -> Slices[Answer]:
    """The reverse of `Store.in_one_step`."""
    try:
        return apply()
    except NeedsIncrementalRun as long:
        yield  # the first slice must change nothing
        return (yield from long.work)


def check_quota(request: quotapb.SetRequest) -> None:
    """Raise Refused if a quota is invalid, whatever the state."""
    if len(request.prefix) > MAX_PREFIX_BYTES:
        words = f"etcdserver: the prefix of a quota is limited to {MAX_PREFIX_BYTES} bytes"
        raise Refused(Status.INVALID_ARGUMENT, words)
    if not request.HasField("max_bytes") and not request.HasField("max_keys"):
        words = "etcdserver: a quota needs a limit of bytes, of keys, or both"
        raise Refused(Status.INVALID_ARGUMENT, words)


def _check_limit(prefix: bytes, limit: int, unit: str, used: int, added: int) -> None:
    if used + added > limit:
        raise QuotaExceeded(
            f"{QuotaExceeded.START}prefix {_quoted(prefix)} is limited to {limit} {unit}; "
            f"it has {used}, and the write adds {added}"
        )


def read_use(rows: Backend, index: KeyIndex) -> Slices[Use]:
    """Count the use of all quotas in a database, whose keys are in `index`."""
    limits = _stored_limits(rows)
    tally = _Tally(rows, index, Prefixes(limits))
    outer: bytes | None = None
    for prefix in sorted(limits):
        if outer is None or not prefix.startswith(outer):  # else its keys have been counted
            outer = prefix
            yield from tally.count_range(*_range_of(prefix), sign=1)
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


class Prefixes:
    """Finds the prefixes of a key with one binary search, however many prefixes there are.

    The keys with a prefix are a range, and the ends of all ranges cut the key space into segments.
    For example, "a" and "ab" give segments that start at "", "a", "ab", "ac" and "b".  All keys of
    a segment have the same prefixes.  Invariant: adjacent segments have different prefixes.
    """

    def __init__(self, prefixes: Iterable[bytes]) -> None:
        self._starts = [b""]  # of the segments
        self._prefixes: list[tuple[bytes, ...]] = [()]  # of each segment
        for prefix in prefixes:
            self.add(prefix)

    def of(self, key: bytes) -> tuple[bytes, ...]:
        return self._prefixes[bisect_right(self._starts, key) - 1]

    def gap_at(self, key: bytes) -> tuple[bytes, bytes] | None:
        """Return a range of neighbours of `key` that have no prefix, or None if `key` has one."""
        starts = self._starts
        at = bisect_right(starts, key)
        if self._prefixes[at - 1]:
            return None
        return starts[at - 1], starts[at] if at < len(starts) else b"\xff"

    def overlap(self, key: bytes, range_end: bytes) -> bool:
        """Return False if no key in a request's range has a prefix."""
        start, stop = bounds(key, range_end)
        first = bisect_right(self._starts, start) - 1
        end = len(self._starts) if stop is None else bisect_left(self._starts, stop)
        return end - first > 1 or bool(self._prefixes[first])

    def add(self, prefix: bytes) -> None:
        for at in range(*self._segments(prefix)):
            self._prefixes[at] += (prefix,)

    def remove(self, prefix: bytes) -> None:
        first, end = self._segments(prefix)
        for at in range(first, end):
            self._prefixes[at] = tuple(other for other in self._prefixes[at] if other != prefix)
        for at in (end, first):
            if 0 < at < len(self._starts) and self._prefixes[at] == self._prefixes[at - 1]:
                del self._starts[at], self._prefixes[at]

    def _segments(self, prefix: bytes) -> tuple[int, int]:
        """Return the positions of a prefix's first segment, and of the one after its last."""
        _, stop = _range_of(prefix)
        return self._cut(prefix), len(self._starts) if stop is None else self._cut(stop)

    def _cut(self, key: bytes) -> int:
        """Let a segment start at `key`, and return its position."""
        at = bisect_left(self._starts, key)
        if at == len(self._starts) or self._starts[at] != key:
            self._starts.insert(at, key)
            self._prefixes.insert(at, self._prefixes[at - 1])
        return at


def _add_use(use: Use, prefix: bytes, keys: int, size: int) -> None:
    used_keys, used_size = use.get(prefix, _NOTHING)
    use[prefix] = used_keys + keys, used_size + size


def _stored_size(rows: Backend, index: KeyIndex, key: bytes) -> int:
    """The bytes of a key and its value; 0 if the key is not alive."""
    record = index.get(key)
    if record is None or not record[3]:  # version 0 is a deletion
        return 0
    return len(key) + len(parse_row(read_row(rows, record)).value)


class _Tally:
    """Adds up the sizes of keys by prefix, in slices.  The store must not change meanwhile."""

    def __init__(self, rows: Backend, index: KeyIndex, prefixes: Prefixes) -> None:
        self.use: Use = {}
        self._rows = rows
        self._index = index
        self._prefixes = prefixes
        self._keys = self._bytes = 0  # examined in this slice

    def fills_slice(self, size: int = 0) -> bool:
        """Account for one key or operation that has read `size` bytes; True if a pause is due."""
        self._keys += 1
        self._bytes += size
        if self._keys < COUNTED_KEYS and self._bytes < SLICE_BYTES:
            return False
        self._keys = self._bytes = 0
        return True

    def add(self, key: bytes, keys: int, size: int) -> None:
        for prefix in self._prefixes.of(key):
            _add_use(self.use, prefix, keys, size)

    def count_keys(self, keys: Iterable[bytes], sign: int) -> Slices[Use]:
        """Add (`sign` 1) or subtract (-1) the stored keys."""
        for key in keys:
            size = _stored_size(self._rows, self._index, key) if self._prefixes.of(key) else 0
            if size:
                self.add(key, sign, sign * size)
            if self.fills_slice(size):
                yield
        return self.use

    def count_range(self, start: bytes, stop: bytes | None, sign: int) -> Slices[None]:
        """Like `count_keys`, for the keys in [start, stop)."""
        if self.fills_slice():
            yield
        while keys := self._index.keys(start, stop, COUNTED_KEYS):
            yield from self.count_keys(keys, sign)
            start = keys[-1] + b"\0"


class _Effect:
    """Computes the net effect of a write on the use, without changing the store."""

    def __init__(self, store: Store, prefixes: Prefixes) -> None:
        self._store = store
        self._prefixes = prefixes
        self._tally = _Tally(store.backend, store.index, prefixes)
        self._deleted: RangeSet | None = None  # most writes delete nothing
        self._written: dict[bytes, int] = {}  # key -> size, without keys deleted afterwards
        self._written_keys: list[bytes] = []  # the same keys, sorted

    def of(self, operations: list[Operation]) -> Slices[Use]:
        store, tally = self._store, self._tally
        yield from self._follow(operations)
        for start, stop in self._deleted or ():
            yield from tally.count_range(start, stop, sign=-1)
        for key, size in self._written.items():
            before = 0 if self._is_deleted(key) else _stored_size(store.backend, store.index, key)
            tally.add(key, 0 if before else 1, size - before)
            if tally.fills_slice(before):
                yield
        return tally.use

    def _follow(self, operations: list[Operation]) -> Slices[None]:
        """Record the puts and deletions of a path, in their order."""
        for kind, key, value, _, request in operations:
            read_bytes = 0
            if kind == "request_txn":
                _, nested = request
                yield from self._follow(nested)
            elif kind == "request_delete_range":
                self._delete(key, b"" if request is None else request.range_end)
            elif kind == "request_put" and self._prefixes.of(key):
                read_bytes = self._put(key, value, request)
            if self._tally.fills_slice(read_bytes):
                yield

    def _put(self, key: bytes, value: bytes, request: etcdserverpb.PutRequest | None) -> int:
        """Record a put, and return how many bytes had to be read for that."""
        size, read_bytes = len(key) + len(value if request is None else request.value), 0
        if request is not None and request.ignore_value:
            if key in self._written:
                return 0
            if not self._is_deleted(key):
                size = read_bytes = _stored_size(self._store.backend, self._store.index, key)
                if not size:
                    return 0  # the store refuses the request
        if key not in self._written:
            insort(self._written_keys, key)
        self._written[key] = size
        return read_bytes

    def _is_deleted(self, key: bytes) -> bool:
        return self._deleted is not None and key in self._deleted

    def _delete(self, key: bytes, range_end: bytes) -> None:
        start, stop = bounds(key, range_end)
        if (stop is None or start < stop) and self._prefixes.overlap(key, range_end):
            self._deleted = self._deleted or RangeSet()
            self._deleted.add(start, stop)
            keys = self._written_keys
            covered = slice(
                bisect_left(keys, start), None if stop is None else bisect_left(keys, stop)
            )
            for written in keys[covered]:
                del self._written[written]
            del keys[covered]
