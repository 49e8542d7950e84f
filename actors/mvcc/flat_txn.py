"""Checks and executes flat transactions, which `txn_decoder.py` has decoded.

The results are those of `checks.py` and `txn.py`, where all other transactions are handled.
"""

from __future__ import annotations

from trioetcd.actors.mvcc.checks import TxnFacts, check_put, check_range
from trioetcd.actors.mvcc.comparisons import holds_for_key
from trioetcd.actors.mvcc.ranges import NO_LIMIT
from trioetcd.actors.mvcc.size_estimate import KEY_BYTES
from trioetcd.actors.mvcc.step_limits import StepLimitExceeded
from trioetcd.actors.mvcc.store import Answer, Store
from trioetcd.actors.mvcc.txn import (
    SUCCEEDED,
    add_response,
    check_operation,
    count_operations,
    cursor_in_txn,
    response_header,
)
from trioetcd.actors.mvcc.txn_decoder import FlatTxn, Operation
from trioetcd.wire.errors import Compacted, FutureRevision, LeaseNotFound


def check_flat_txn(txn: FlatTxn, max_ops: int) -> TxnFacts | None:
    """Return the result of `check_txn`, or None if that has to be asked.

    It is asked about too many operations, and about writes of a branch that may overlap.
    """
    comparisons, success, failure = txn
    if len(comparisons) > max_ops or len(success) > max_ops or len(failure) > max_ops:
        return None
    cost, is_read_only, is_serializable = 0, True, True
    for operations in (success, failure):
        spent, written, has_interval = 0, set(), False
        for kind, key, value, _, request in operations:
            if kind == "request_range":
                if request is not None:
                    check_range(request)
                is_serializable = is_serializable and request is not None and request.serializable
                continue
            if key in written:
                return None
            written.add(key)
            if kind == "request_put":
                if request is not None:
                    check_put(request)
                spent += KEY_BYTES + len(key) + len(value)
            elif request is not None and request.range_end:
                has_interval = True
        if has_interval and len(written) > 1:
            return None
        if written:
            cost, is_read_only = max(cost, spent), False
    return cost, is_read_only, is_serializable


def run_flat_txn(store: Store, txn: FlatTxn) -> Answer | None:
    """Do the same as `run_txn`.

    Returns None if the transaction is too large for one step, or has a range that cannot be read.
    Nothing was changed or counted then, and `apply_txn` has to be called.

    Raises:
        KeyNotFound, LeaseNotFound: the transaction is refused, and nothing was changed.
    """
    counts = store.counts
    before = counts.ranges
    comparisons, operations, otherwise = txn
    pieces = [SUCCEEDED]
    for comparison in comparisons:
        counts.ranges += 1
        if not holds_for_key(store, *comparison):
            operations, pieces = otherwise, []
            break
    try:
        _check(store, operations)
    except (StepLimitExceeded, Compacted, FutureRevision):
        counts.ranges = before
        return None
    looked, after = counts.ranges - before, counts.operations
    _execute(store, operations, pieces)
    is_read = not store.changes and all(kind == "request_range" for kind, *_ in (*txn[1], *txn[2]))
    count_operations(counts, looked, counts.operations - after, is_read)
    store.end_revision()
    return store.revision, b"".join(pieces)


def _check(store: Store, operations: list[Operation]) -> None:
    """Raise the exceptions of `run_txn`."""
    store.charged_keys = 0
    for kind, _, _, lease, request in operations:
        if request is not None:
            check_operation(store, store, kind, request)
        elif lease and not store.leases.exists(lease):
            raise LeaseNotFound


def _execute(store: Store, operations: list[Operation], pieces: list[bytes]) -> None:
    """Execute operations, and add their responses to `pieces`."""
    counts, before = store.counts, store.revision
    header, header_at = b"", -1  # header of a response, and its revision
    for kind, key, value, lease, request in operations:
        body = b""
        if kind == "request_put":
            counts.puts += 1
            tag = b"\x12"
            if request is None:
                store.put(key, value, lease)
            else:
                body = store.put_with_previous(request)
        elif kind == "request_range":
            counts.ranges += 1
            tag = b"\x0a"
            if request is None:
                body = store.read_key(key)
            else:
                body = cursor_in_txn(store, request, NO_LIMIT).body
        else:
            counts.deletes += 1
            tag = b"\x1a"
            if request is not None:
                body = store.delete_range(request)
            elif store.is_alive(key):
                store.delete(key)
                body = b"\x10\x01"  # DeleteRangeResponse: deleted = 2, which is 1
        revision = before + 1 if store.changes else before
        if revision != header_at:
            header, header_at = response_header(revision), revision
        add_response(pieces, tag, header, body)
