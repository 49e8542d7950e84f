"""Conditions and operations of transactions, which programs import as `trioetcd.op`."""

from trioetcd.client.txn import (
    all_of,
    any_of,
    count_prefix,
    delete,
    delete_prefix,
    delete_range,
    get,
    get_from,
    get_prefix,
    get_range,
    key,
    keys,
    not_,
    put,
    txn,
)

__all__ = [
    "all_of",
    "any_of",
    "count_prefix",
    "delete",
    "delete_prefix",
    "delete_range",
    "get",
    "get_from",
    "get_prefix",
    "get_range",
    "key",
    "keys",
    "not_",
    "put",
    "txn",
]
