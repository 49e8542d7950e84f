"""Decides whether the keys of a database are the result of the writes in a log.  Pure.

A database that was restored with the same flags shares a log's ids, indexes and terms, so only its
contents can tell whether it belongs to that log.  The proof has two parts:

1. The database's newest put is in the log.  So a log without puts proves nothing.
2. Each key is as the log's last write to it has left it.  A write may have left no trace only for a
   reason that the log or the database shows: it was refused, or its transaction took the other
   branch.

The second part goes through the writes from the newest to the oldest.  Until it meets a key's last
effective write, that key is the same as in the database, so comparisons on it can be evaluated.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from sortedcontainers import SortedSet

from trioetcd.actors.mvcc.range_set import RangeSet
from trioetcd.actors.mvcc.ranges import bounds
from trioetcd.actors.mvcc.txn import holds_for_row
from trioetcd.wire.pb import etcdserverpb, mvccpb

COMPARED_REQUESTS = 10_000  # the latest ones that write
_REFUSING_ALARMS = etcdserverpb.NOSPACE, etcdserverpb.CORRUPT

_Request = etcdserverpb.InternalRaftRequest
type _Operation = etcdserverpb.PutRequest | etcdserverpb.DeleteRangeRequest

type IsDenied = Callable[[_Request, bytes], bool]
"""Whether the database's users and roles forbid a request to write a key."""


class Proof(Enum):
    """The values say why a database is not used."""

    MATCHES = "its puts match the log"
    UNKNOWN = "the log has no put to compare it with"
    DIFFERS = "the log has other writes, or writes that were refused, for example by a quota"


@dataclass(frozen=True)
class _Branch:
    """The branch of a transaction that has a write."""

    place: tuple[int, ...]  # of a nested transaction in its request
    is_success: bool
    comparisons: Sequence[etcdserverpb.Compare] = field(compare=False)

    @property
    def other(self) -> _Branch:
        return replace(self, is_success=not self.is_success)


@dataclass(frozen=True)
class _Write:
    operation: _Operation
    branches: tuple[_Branch, ...]  # from the outermost transaction inwards
    may_be_refused: bool

    def named_keys(self) -> Iterator[bytes]:
        yield self.operation.key
        yield from (one.key for branch in self.branches for one in branch.comparisons)


class LoggedWrites:
    """The latest writes of a log, up to the last entry of a database."""

    def __init__(self, newest_put: mvccpb.KeyValue | None, is_denied: IsDenied) -> None:
        """`newest_put` is the database's, even if its key has been deleted since."""
        self._newest_put = newest_put
        self._is_denied = is_denied
        self._is_newest_logged = False
        self._has_put = False
        self._requests = deque[list[_Write]](maxlen=COMPARED_REQUESTS)
        self._alarms = set[tuple[int, int]]()
        self._revoked = set[int]()  # leases

    def add(self, request: _Request) -> None:
        """Follow the log's next request."""
        self._follow_alarm(request.alarm)
        if request.HasField("lease_revoke"):
            self._revoked.add(request.lease_revoke.ID)
        self._revoked.discard(request.lease_grant.ID)
        writes = []
        for operation, branches in _operations(request):
            may_be_refused = self._is_denied(request, operation.key)
            if isinstance(operation, etcdserverpb.PutRequest):
                self._note_put(operation)
                may_be_refused |= bool(self._alarms) or operation.lease in self._revoked
            writes.append(_Write(operation, branches, may_be_refused))
        if writes:
            self._requests.append(writes)

    def named_keys(self) -> set[bytes]:
        """The keys whose rows `prove` needs."""
        return {key for writes in self._requests for one in writes for key in one.named_keys()}

    def prove(self, keys: Iterable[bytes], rows: Mapping[bytes, mvccpb.KeyValue]) -> Proof:
        """Compare with all `keys` that the database has, and the `rows` of the named ones."""
        if not self._has_put:
            return Proof.UNKNOWN
        state = _Rewind(keys, rows, self._revoked)
        if self._is_newest_logged and all(map(state.explains, reversed(self._requests))):
            return Proof.MATCHES
        return Proof.DIFFERS

    def _note_put(self, put: etcdserverpb.PutRequest) -> None:
        newest, self._has_put = self._newest_put, True
        if newest is not None and (put.key, put.value) == (newest.key, newest.value):
            self._is_newest_logged = True

    def _follow_alarm(self, request: etcdserverpb.AlarmRequest) -> None:
        if request.action == request.DEACTIVATE:
            self._alarms.discard((request.memberID, request.alarm))
        elif request.action == request.ACTIVATE and request.alarm in _REFUSING_ALARMS:
            self._alarms.add((request.memberID, request.alarm))


class _Rewind:
    """What is known about the keys at an ever earlier point of the log."""

    def __init__(
        self, keys: Iterable[bytes], rows: Mapping[bytes, mvccpb.KeyValue], revoked: Collection[int]
    ) -> None:
        self._rows = rows
        self._revoked = revoked
        self._unchanged = SortedSet(keys)  # they exist, and are the same as in the database
        self._changed = RangeSet()  # later writes explain these keys, unless they are unchanged

    def explains(self, writes: list[_Write]) -> bool:
        """Go back over the writes of one request, and return whether the database agrees."""
        taken, without_trace = set[_Branch](), []
        for write in reversed(writes):
            if isinstance(write.operation, etcdserverpb.DeleteRangeRequest):
                has_trace = self._rewind_deletion(write.operation)
            elif has_trace := self._rewind_put(write.operation):
                taken.update(write.branches)
            if not has_trace and not write.may_be_refused:
                without_trace.append(write)
        return all(
            any(branch.other in taken or self._is_skipped(branch) for branch in write.branches)
            for write in without_trace
        )

    def _rewind_put(self, put: etcdserverpb.PutRequest) -> bool:
        key = put.key
        if self._is_changed(key):
            return True
        if key in self._unchanged:
            row = self._rows[key]
            has_value = put.ignore_value or put.value == row.value
            has_lease = put.ignore_lease or put.lease == row.lease
            is_result = has_value and has_lease and row.lease not in self._revoked
        else:
            is_result = put.lease in self._revoked
        if is_result:
            self._unchanged.discard(key)
            self._changed.add(*bounds(key, b""))
        return is_result

    def _rewind_deletion(self, deletion: etcdserverpb.DeleteRangeRequest) -> bool:
        start, stop = bounds(deletion.key, deletion.range_end)
        if stop is not None and stop <= start:
            return True
        if any(self._unchanged.irange(start, stop, inclusive=(True, False))):
            return False
        self._changed.add(start, stop)
        return True

    def _is_changed(self, key: bytes) -> bool:
        return key in self._changed and key not in self._unchanged

    def _is_skipped(self, branch: _Branch) -> bool:
        """Whether the comparisons that can be evaluated show that the other branch was taken."""
        known = [
            holds_for_row(self._rows.get(one.key), one)
            for one in branch.comparisons
            if not one.range_end and not self._is_changed(one.key)
        ]
        if branch.is_success:
            return not all(known)
        return all(known) and len(known) == len(branch.comparisons)


def _operations(request: _Request) -> Iterator[tuple[_Operation, tuple[_Branch, ...]]]:
    """The puts and deletions of a request, each with the branches that lead to it."""
    yield from ((one, ()) for one in (request.put, request.delete_range) if one.key)
    yield from _operations_in(request.txn, (), ())


def _operations_in(
    txn: etcdserverpb.TxnRequest, place: tuple[int, ...], outer: tuple[_Branch, ...]
) -> Iterator[tuple[_Operation, tuple[_Branch, ...]]]:
    for operations, is_success in ((txn.success, True), (txn.failure, False)):
        branches = (*outer, _Branch(place, is_success, txn.compare))
        for number, one in enumerate(operations):
            if one.HasField("request_txn"):
                yield from _operations_in(one.request_txn, (*place, is_success, number), branches)
            elif one.HasField("request_put"):
                yield one.request_put, branches
            elif one.HasField("request_delete_range"):
                yield one.request_delete_range, branches
