"""Encodes deeply nested transactions by hand."""

from trioetcd.wire.pb.varint import encode

DEEP = 127  # transactions in each other, that etcd takes with its default --max-txn-ops


def field(number: int, content: bytes) -> bytes:
    return encode(number << 3 | 2) + encode(len(content)) + content


def nested(depth: int) -> bytes:
    """A TxnRequest that puts `a` below so many others."""
    txn = field(2, field(2, field(1, b"a")))
    for _ in range(depth):
        txn = field(2, field(4, txn))
    return txn
