"""Decodes transactions from their bytes into tuples, if they are flat.

A flat transaction has no nested ones, and compares single keys.  Nearly all are.  Tuples take a
third of the time that it takes to read the fields of messages.  Only an operation with options,
such as a range of several keys, becomes a message.
Source: etcd api/etcdserverpb/rpc.proto; protobuf encoding guide.
"""

from __future__ import annotations

from typing import Any

from google.protobuf.message import DecodeError

from trioetcd.actors.mvcc.checks import SLICE_OPERATIONS
from trioetcd.actors.mvcc.comparisons import VALUE
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import decode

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
    return kind, key, value, lease, None if stop == end else _parse(message, data[start:end])


def _parse(kind: Any, data: bytes) -> Any:
    """Parse a request with options.

    Raises:
        DecodeError, ValueError: some parser refuses it, or it has unknown fields.
    """
    request = kind.FromString(data)
    request.DiscardUnknownFields()
    if request.SerializeToString() != data:
        raise ValueError("not in the usual form")
    return request


def decode_length(data: bytes, at: int) -> tuple[int, int]:
    """Decode the length at `at`, of up to three bytes; return it and its end.

    Where a length mostly has one byte, callers read that themselves: a call takes twice as long.

    Raises:
        ValueError: it has more bytes.  Some of protobuf's parsers refuse more than five.
    """
    low = data[at]
    if low < 0x80:
        return low, at + 1
    middle = data[at + 1]
    if middle < 0x80:
        return low & 0x7F | middle << 7, at + 2
    high = data[at + 2]
    if high > 0x7F:
        raise ValueError(f"length at {at} has more than three bytes")
    return low & 0x7F | (middle & 0x7F) << 7 | high << 14, at + 3


def decode_signed(data: bytes, at: int) -> tuple[int, int]:
    """Decode the int64 at `at`; return it and its end."""
    number = data[at]
    if number < 0x80:
        return number, at + 1
    number, end = decode(data, at)
    return number - (1 << 64) if number >> 63 else number, end
