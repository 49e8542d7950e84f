"""The comparisons and operations of transactions, and the requests that are made from them."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, ClassVar, Self

from trioetcd.client.values import Data
from trioetcd.compat.etcd3.utils import lease_to_id, to_bytes
from trioetcd.wire.pb import etcdserverpb as pb


class BaseCompare:
    """A comparison of a key, or of all keys up to `range_end`: apply `==`, `!=`, `<` or `>`."""

    _target: ClassVar[str]  # the name of a `Compare.CompareTarget`
    _field: ClassVar[str]  # of `Compare`, for the operand

    def __init__(self, key: Data, range_end: Data | None = None) -> None:
        self.key = key
        self.range_end = range_end
        self.op: pb.Compare.CompareResult.ValueType | None = None
        self.value: Any = None

    def __eq__(self, other: object) -> Self:  # type: ignore[override]
        return self._with(pb.Compare.EQUAL, other)

    def __ne__(self, other: object) -> Self:  # type: ignore[override]
        return self._with(pb.Compare.NOT_EQUAL, other)

    def __lt__(self, other: object) -> Self:
        return self._with(pb.Compare.LESS, other)

    def __gt__(self, other: object) -> Self:
        return self._with(pb.Compare.GREATER, other)

    def _with(self, op: pb.Compare.CompareResult.ValueType, value: object) -> Self:
        self.op, self.value = op, value
        return self

    def build_message(self) -> pb.Compare:
        """The comparison as a message.  Raises ValueError if no operator was applied."""
        if self.op is None:
            raise ValueError(f"the comparison of {self.key!r} needs an operator: ==, !=, < or >")
        compare = pb.Compare(key=to_bytes(self.key), range_end=_end(self.range_end), result=self.op)
        self.build_compare(compare)
        return compare

    def build_compare(self, compare: pb.Compare) -> None:
        """Set the target and the operand of the message."""
        compare.target = pb.Compare.CompareTarget.Value(self._target)
        operand = to_bytes(self.value) if self._field == "value" else int(self.value)
        setattr(compare, self._field, operand)

    def __repr__(self) -> str:
        keys = self.key if self.range_end is None else f"[{self.key!s}, {self.range_end!s})"
        sign = None if self.op is None else ("==", ">", "<", "!=")[self.op]
        return f"{type(self)}: {keys!s} {sign} '{self.value}'"


class Value(BaseCompare):
    """Compares the value.  The comparison is false if the key does not exist."""

    _target, _field = "VALUE", "value"


class Version(BaseCompare):
    """Compares the number of puts since the key was created; 0 if it does not exist."""

    _target, _field = "VERSION", "version"


class Create(BaseCompare):
    """Compares the revision at which the key was created; 0 if it does not exist."""

    _target, _field = "CREATE", "create_revision"


class Mod(BaseCompare):
    """Compares the revision of the key's last put; 0 if it does not exist."""

    _target, _field = "MOD", "mod_revision"


@dataclass(eq=False)
class Put:
    """Writes a key.  `lease` is a lease or its id."""

    key: Data
    value: Data
    lease: Any = None
    prev_kv: bool = False

    def request(self) -> pb.PutRequest:
        key, value, lease = to_bytes(self.key), to_bytes(self.value), lease_to_id(self.lease)
        return pb.PutRequest(key=key, value=value, lease=lease, prev_kv=self.prev_kv)


@dataclass(eq=False)
class Get:
    """Reads a key, or all keys up to `range_end`."""

    key: Data
    range_end: Data | None = None

    def request(self) -> pb.RangeRequest:
        return pb.RangeRequest(key=to_bytes(self.key), range_end=_end(self.range_end))


@dataclass(eq=False)
class Delete:
    """Deletes a key, or all keys up to `range_end`."""

    key: Data
    range_end: Data | None = None
    prev_kv: bool = False

    def request(self) -> pb.DeleteRangeRequest:
        key, end = to_bytes(self.key), _end(self.range_end)
        return pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=self.prev_kv)


@dataclass(eq=False)
class Txn:
    """Runs `success` if all comparisons are true, and `failure` otherwise."""

    compare: Iterable[BaseCompare]
    success: Iterable[Operation] | None = None
    failure: Iterable[Operation] | None = None

    def request(self) -> pb.TxnRequest:
        return pb.TxnRequest(
            compare=[one.build_message() for one in self.compare],
            success=request_ops(self.success),
            failure=request_ops(self.failure),
        )


type Operation = Put | Get | Delete | Txn


class Transactions:
    """The builders that a client has as `transactions`."""

    value, version, create, mod = Value, Version, Create, Mod
    put, get, delete, txn = Put, Get, Delete, Txn


def request_ops(operations: Iterable[Operation] | None) -> list[pb.RequestOp]:
    """The messages for one branch of a transaction.  Raises TypeError."""
    return [] if operations is None else [_request_op(one) for one in operations]


def _request_op(operation: Operation) -> pb.RequestOp:
    match operation:
        case Put():
            return pb.RequestOp(request_put=operation.request())
        case Get():
            return pb.RequestOp(request_range=operation.request())
        case Delete():
            return pb.RequestOp(request_delete_range=operation.request())
        case Txn():
            return pb.RequestOp(request_txn=operation.request())
    raise TypeError(f"an operation is a put, get, delete or txn, not {type(operation).__name__}")


def _end(range_end: Data | None) -> bytes:
    return b"" if range_end is None else to_bytes(range_end)
