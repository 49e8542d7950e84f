"""Flat transactions: decodes them from their bytes into tuples, validates and executes them.

A flat transaction has no nested ones, and compares single keys.  Nearly all are flat.  Decoding
tuples takes a third of the time of reading the fields of messages.  Only an operation with options,
such as a range of several keys, becomes a message.

The results equal those of `checks.py` and `txn.py`, which handle all other transactions.
Source: etcd api/etcdserverpb/rpc.proto; protobuf encoding guide.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from google.protobuf.message import DecodeError

from trioetcd.actors.mvcc.checks import (
    KEY_BYTES,
    SLICE_OPERATIONS,
    TxnFacts,
    check_put,
    check_range,
)
from trioetcd.actors.mvcc.ranges import NO_LIMIT
from trioetcd.actors.mvcc.step_limits import StepLimitExceeded
from trioetcd.actors.mvcc.store import Answer, Store
from trioetcd.actors.mvcc.txn import (
    SUCCEEDED,
    VALUE,
    add_response,
    check_operation,
    count_operations,
    cursor_in_txn,
    holds_for_key,
    response_header,
)
from trioetcd.wire.errors import Compacted, FutureRevision, LeaseNotFound
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import decode_length, decode_signed

CACHED_RANGES, CACHED_RANGE_BYTES = 1024, 1024  # parsed requests that are kept, and the longest one

# -- Decoding

Comparison = tuple[int, int, bytes, int | bytes]
"""The fields of a Compare: result, target, key, and what the target is compared with."""

Operation = tuple[str, bytes, bytes, int, Any]
"""The field in RequestOp, the key, the value and the lease of a put, and the request.

The request is None if it has only these fields.
"""

FlatTxn = tuple[list[Comparison], list[Operation], list[Operation]]
"""The fields of a TxnRequest: compare, success, failure."""

_KINDS: dict[int, tuple[str, Any]] = {  # by the tag of the field in RequestOp
    0x0A: ("request_range", etcdserverpb.RangeRequest),
    0x12: ("request_put", etcdserverpb.PutRequest),
    0x1A: ("request_delete_range", etcdserverpb.DeleteRangeRequest),
}
# Tags of Compare's fields version = 4, create_revision = 5, mod_revision = 6, value = 7, lease = 8:
# what a target is compared with.
_GIVEN = (0x20, 0x28, 0x30, 0x3A, 0x40)


def decode_txn(data: bytes) -> FlatTxn | None:
    """Decode a TxnRequest if it is flat, not long, and read by every parser in the same way."""
    comparisons: list[Comparison] = []
    success: list[Operation] = []
    failure: list[Operation] = []
    at, size = 0, len(data)
    try:
        for _ in range(SLICE_OPERATIONS):
            if at == size:
                return comparisons, success, failure
            field, length, start = data[at], data[at + 1], at + 2
            if length > 0x7F:
                length, start = decode_length(data, at + 1)
            at = start + length
            # compare = 1, success = 2, failure = 3.
            if field == 0x12:
                success.append(_operation(data, start, at))
            elif field == 0x0A:
                comparisons.append(_comparison(data, start, at))
            elif field == 0x1A:
                failure.append(_operation(data, start, at))
            else:
                return None
    except (IndexError, KeyError, ValueError, DecodeError):
        pass
    return None


def _comparison(data: bytes, at: int, end: int) -> Comparison:
    """Decode the Compare data[at:end]."""
    # result = 1, target = 2, key = 3; zeros are left out.
    result = target = 0
    if data[at] == 0x08:
        result, at = data[at + 1], at + 2
    if data[at] == 0x10:
        target, at = data[at + 1], at + 2
    length, start = data[at + 1], at + 2
    if length > 0x7F:
        length, start = decode_length(data, at + 1)
    stop = start + length
    if data[at] != 0x1A or not length or result > 0x7F or data[stop] != _GIVEN[target]:
        raise ValueError("not flat")
    key = data[start:stop]
    given: int | bytes
    if target == VALUE:
        length, start = decode_length(data, stop + 1)
        stop = start + length
        given = data[start:stop]
    else:
        given, stop = decode_signed(data, stop + 1)
    if stop != end:
        raise ValueError("not flat")
    return result, target, key, given


def _operation(data: bytes, at: int, end: int) -> Operation:
    """Decode the RequestOp data[at:end]."""
    kind, message = _KINDS[data[at]]
    length, start = data[at + 1], at + 2
    if length > 0x7F:
        length, start = decode_length(data, at + 1)
    if start + length != end or data[start] != 0x0A:  # key = 1
        raise ValueError("not flat")
    length, at = data[start + 1], start + 2
    if length > 0x7F:
        length, at = decode_length(data, start + 1)
    stop = at + length
    key, value, lease = data[at:stop], b"", 0
    if kind == "request_put" and stop != end:
        if data[stop] == 0x12:  # value = 2
            length, at = decode_length(data, stop + 1)
            stop = at + length
            value = data[at:stop]
        if stop != end and data[stop] == 0x18:  # lease = 3
            lease, stop = decode_signed(data, stop + 1)
    if not key:
        raise ValueError("no key")
    if stop == end:
        return kind, key, value, lease, None
    is_cached = kind == "request_range" and end - start <= CACHED_RANGE_BYTES
    return (
        kind,
        key,
        value,
        lease,
        (_parse_cached if is_cached else _parse)(message, data[start:end]),
    )


def _parse(kind: Any, data: bytes) -> Any:
    """Parse a request with options.

    Raises:
        DecodeError, ValueError: some parser rejects it, or it has unknown fields.
    """
    request = kind.FromString(data)
    request.DiscardUnknownFields()
    if request.SerializeToString() != data:
        raise ValueError("not in canonical form")
    return request


# All sessions of a lock read the same range, in both branches.  Requests are never changed.
_parse_cached = lru_cache(maxsize=CACHED_RANGES)(_parse)


# -- Validating and executing


def check_flat_txn(txn: FlatTxn, max_ops: int) -> TxnFacts | None:
    """Return the result of `check_txn`, or None if the caller must call that instead.

    That is the case with too many operations, and with writes of a branch that may overlap.
    """
    comparisons, success, failure = txn
    if len(comparisons) > max_ops or len(success) > max_ops or len(failure) > max_ops:
        return None
    facts = TxnFacts(0, True, True, 0, 0, [comparison[2] for comparison in comparisons], [])
    for operations in (success, failure):
        spent, written, has_interval = 0, set(), False
        for kind, key, value, _, request in operations:
            if kind == "request_range":
                if request is None:
                    facts.read_keys.append(key)
                    facts.values += 1
                    facts.is_serializable = False
                else:
                    check_range(request)
                    facts.note_range(request)
                    facts.is_serializable &= request.serializable
                continue
            if key in written:
                return None
            written.add(key)
            if kind == "request_put":
                if request is not None:
                    check_put(request)
                    facts.values += request.prev_kv
                spent += KEY_BYTES + len(key) + len(value)
            elif request is None:
                facts.deletions += 1
            else:
                facts.note_deletion(request)
                has_interval |= bool(request.range_end)
        if has_interval and len(written) > 1:
            return None
        if written:
            facts.cost, facts.is_read_only = max(facts.cost, spent), False
    return facts


def run_flat_txn(store: Store, txn: FlatTxn) -> Answer | None:
    """Like `run_txn`.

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
    lookups, after = counts.ranges - before, counts.operations
    _execute(store, operations, pieces)
    is_read = not store.changes and all(kind == "request_range" for kind, *_ in (*txn[1], *txn[2]))
    count_operations(counts, lookups, counts.operations - after, is_read)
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
