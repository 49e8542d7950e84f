"""torch's `Store`, through which the agents exchange addresses and ranks, and wait for each other.

Source: torch/csrc/distributed/c10d/Store.hpp.  The results are those of `TCPStore`.  The base class
derives `append`, `multi_get` and `multi_set` from the methods here.
"""

import math
import time
from collections.abc import Sequence
from datetime import timedelta

from torch import distributed

from trioetcd.compat.torchrun.run import STORE, Run


class Store(distributed.Store):
    """The store of a run.  Any thread may use it."""

    def __init__(self, run: Run) -> None:
        super().__init__()
        self._run = run
        self.has_timed_out = False  # in its latest wait

    def set(self, key: str, value: str | bytes) -> None:
        self._run.put(STORE + key, _to_bytes(value))

    def get(self, key: str) -> bytes:
        """Wait for a key, and return its value.  Raises DistStoreError at the store's timeout."""
        return self._values([key], self.timeout)[0]

    def wait(self, keys: Sequence[str], timeout: timedelta | None = None) -> None:
        """Wait until all keys have been set.  Raises DistStoreError at the timeout."""
        self._values(keys, self.timeout if timeout is None else timeout)

    def check(self, keys: Sequence[str]) -> bool:
        return all(self._run.get(STORE + key) for key in keys)

    def add(self, key: str, amount: int) -> int:
        """Add to a counter, which begins at 0, and return the sum."""
        total = self._run.update(STORE + key, lambda old: b"%d" % (int(old or 0) + amount))
        assert total is not None
        return int(total)

    def compare_set(self, key: str, expected: str | bytes, desired: str | bytes) -> bytes:
        """Set a key if it has the expected value.  An absent key counts as empty.

        Return the resulting value, or `expected` if the key remains absent.
        """
        old, new = _to_bytes(expected), _to_bytes(desired)
        result = self._run.update(STORE + key, lambda value: new if (value or b"") == old else None)
        return old if result is None else result

    def delete_key(self, key: str) -> bool:
        return self._run.delete(STORE + key)

    def num_keys(self) -> int:
        return len(self._run.names(STORE))

    # A `PrefixStore` calls these two methods by their names in C++.
    deleteKey, getNumKeys = delete_key, num_keys

    def clone(self) -> Store:
        return self

    def _values(self, keys: Sequence[str], timeout: timedelta) -> list[bytes]:
        seconds = timeout.total_seconds() or math.inf  # in torch, 0 means no timeout
        deadline = time.monotonic() + seconds
        values = []
        for key in keys:
            found = self._run.wait(STORE + key, deadline - time.monotonic())
            self.has_timed_out = found is None
            if found is None:
                raise distributed.DistStoreError(f"wait timeout after {seconds:g} s, key: {key}")
            values.append(found.value)
        return values


def _to_bytes(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else value
