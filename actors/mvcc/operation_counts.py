"""Counts the operations of requests, for the metrics."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class OperationCounts:
    """Number of operations done, by etcd's rules.

    A read counts as a range if a comparison or `prev_kv` causes it.  Single puts and ranges outside
    of transactions are counted elsewhere.
    """

    puts: int = 0  # in transactions
    ranges: int = 0  # in transactions, or through the log
    deletes: int = 0
    transactions: int = 0  # that had more than one operation

    @property
    def operations(self) -> int:
        return self.puts + self.ranges + self.deletes
