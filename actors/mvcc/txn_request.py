"""A TxnRequest as tuples: the form in which a transaction is validated, authorized and executed.

`txn_of` presents any parsed request in this form.  `decode_txn` is a shortcut from the bytes of a
*flat* transaction, which has no nested ones and compares single keys.  Nearly all are flat, and
the shortcut saves a quarter to a third of a member's CPU time for them, because each access to a
message's field makes an object.  tests/actors/mvcc/test_txn_request.py compares the two.
Source: etcd api/etcdserverpb/rpc.proto; protobuf encoding guide.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from google.protobuf.message import DecodeError

from trioetcd.actors.mvcc.step_limits import SLICE_OPERATIONS
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.varint import decode_length, decode_signed

# The targets of comparisons.  Reading an enum constant of a message class takes longer than reading
# a key's record.
VERSION, CREATE, MOD, VALUE, LEASE = range(5)
TARGET_FIELDS = {  # which have the same name in Compare and in KeyValue
    VERSION: "version",
    CREATE: "create_revision",
    MOD: "mod_revision",
    VALUE: "value",
    LEASE: "lease",
}


class _Converted[T]:
    """A repeated field whose elements become tuples while it is iterated.

    A transaction may have too many operations to convert them all in one step.
    """

    __slots__ = ("_convert", "_field")

    def __init__(self, convert: Callable[[Any], T], field: Sequence[Any]) -> None:
        self._convert = convert
        self._field = field

    def __len__(self) -> int:
        return len(self._field)

    def __iter__(self) -> Iterator[T]:
        # Iterating over a repeated field is slower than copying it: the iteration ends with an
        # exception.
        return map(self._convert, self._field[:])


type Comparison = tuple[int, int, bytes, bytes, int | bytes]
"""The fields of a Compare: result, target, key, range_end, and what the target is compared with."""

type Operation = tuple[str | None, bytes, bytes, int, Any]
"""The field in RequestOp, the key, the value and the lease of a put, and the request.

The request is None if it has only these fields.  Otherwise the value and the lease must be read
from the request.  The request of a nested transaction is a Txn.
"""

type Branch = list[Operation] | _Converted[Operation]

type Txn = tuple[list[Comparison] | _Converted[Comparison], Branch, Branch]
"""The fields of a TxnRequest: compare, success, failure.

Readers unpack it into names.  A NamedTuple would cost a Python call for each transaction.
"""


def txn_of(request: etcdserverpb.TxnRequest) -> Txn:
    """Return a view of a parsed request, which must not be changed afterwards."""
    compare, success, failure = request.compare, request.success, request.failure
    return (
        _Converted(comparison_of, compare) if compare else [],
        _Converted(_operation_of, success) if success else [],
        _Converted(_operation_of, failure) if failure else [],
    )


def comparison_of(compare: etcdserverpb.Compare) -> Comparison:
    target = compare.target
    given = getattr(compare, TARGET_FIELDS[target]) if target in TARGET_FIELDS else 0
    return compare.result, target, compare.key, compare.range_end, given


def _operation_of(operation: etcdserverpb.RequestOp) -> Operation:
    kind = operation.WhichOneof("request")
    if kind is None:
        return None, b"", b"", 0, None
    request = getattr(operation, kind)
    if kind == "request_txn":
        return kind, b"", b"", 0, txn_of(request)
    key = request.key
    has_only_key = kind == "request_range" and key and request.ByteSize() == 2 + len(key)
    return kind, key, b"", 0, None if has_only_key else request


# -- Flat transactions

_KINDS: dict[int, tuple[str, Any]] = {  # by the tag of the field in RequestOp
    0x0A: ("request_range", etcdserverpb.RangeRequest),
    0x12: ("request_put", etcdserverpb.PutRequest),
    0x1A: ("request_delete_range", etcdserverpb.DeleteRangeRequest),
}
# Tags of Compare's fields version = 4, create_revision = 5, mod_revision = 6, value = 7, lease = 8:
# what a target is compared with.
_GIVEN = (0x20, 0x28, 0x30, 0x3A, 0x40)

type _Parsed = dict[tuple[str, bytes], Any]
"""A transaction's requests with options, by kind and bytes: both branches often have the same."""


def decode_txn(data: bytes) -> Txn | None:
    """Decode a TxnRequest if it is flat, not long, and read by every parser in the same way."""
    comparisons: list[Comparison] = []
    success: list[Operation] = []
    failure: list[Operation] = []
    parsed: _Parsed = {}
    at, size, count = 0, len(data), 0
    try:
        while at < size and count < SLICE_OPERATIONS - 1:
            count += 1
            field, length, start = data[at], data[at + 1], at + 2
            if length > 0x7F:
                length, start = decode_length(data, at + 1)
            at = start + length
            # compare = 1, success = 2, failure = 3.
            if field == 0x12:
                success.append(_operation(data, start, at, parsed))
            elif field == 0x0A:
                comparisons.append(_comparison(data, start, at))
            elif field == 0x1A:
                failure.append(_operation(data, start, at, parsed))
            else:
                return None
    except IndexError, KeyError, ValueError, DecodeError:
        return None
    return (comparisons, success, failure) if at == size else None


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
    elif data[stop + 1] < 0x80:
        given, stop = data[stop + 1], stop + 2
    else:
        given, stop = decode_signed(data, stop + 1)
    if stop != end:
        raise ValueError("not flat")
    return result, target, key, b"", given


def _operation(data: bytes, at: int, end: int, parsed: _Parsed) -> Operation:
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
            length, at = data[stop + 1], stop + 2
            if length > 0x7F:
                length, at = decode_length(data, stop + 1)
            stop = at + length
            value = data[at:stop]
        if stop != end and data[stop] == 0x18:  # lease = 3
            lease, stop = decode_signed(data, stop + 1)
    if not key:
        raise ValueError("no key")
    if stop == end:
        return kind, key, value, lease, None
    identity = kind, data[start:end]
    if identity not in parsed:
        parsed[identity] = _parse(message, data[start:end])
    return kind, key, value, lease, parsed[identity]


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
