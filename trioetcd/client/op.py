"""Conditions and operations of transactions, which programs import as `trioetcd.op`."""

from __future__ import annotations

from trioetcd.client.txn import (
    all_of,
    any_of,
    delete,
    delete_prefix,
    get,
    get_prefix,
    key,
    keys,
    not_,
    put,
    txn,
)

__all__ = [
    "all_of",
    "any_of",
    "delete",
    "delete_prefix",
    "get",
    "get_prefix",
    "key",
    "keys",
    "not_",
    "put",
    "txn",
]
