"""Back-pressure for snapshots: how many a member sends to clients at a time, and which one ends.

A slow snapshot needs a copy of the database, so their number is limited.  While a further one
waits, the lagging receiver that has read least gives up its slot.  Those that have read most keep
theirs, so a few slow backups are never disturbed, and of many that retry some always finish.

Pure: `services/snapshot.py` counts, asks, and waits.
"""

import math
from collections.abc import Callable, Collection
from dataclasses import dataclass

from trioetcd.wire.back_pressure.backlog import RATE_SECONDS

PARALLEL, PARALLEL_WITHOUT_SPACE = 16, 4
REST_SECONDS = 10.0  # in which a receiver that does not lag would finish
KEPT_PART = 4  # lagging receivers may keep 1 / KEPT_PART of the slots


@dataclass(eq=False)
class Transfer:
    """The progress of one snapshot."""

    size: int = 0  # bytes
    sent: int = 0
    waited: float = 0.0  # seconds for its receiver, before the present wait
    waits_since: float = math.inf  # infinite between two sends

    def begin_send(self, now: float) -> None:
        self.waits_since = now

    def end_send(self, size: int, now: float) -> None:
        self.sent += size
        self.waited += now - self.waits_since
        self.waits_since = math.inf

    def lags(self, now: float) -> bool:
        waited = self.waited + max(0.0, now - self.waits_since)
        rest = waited * (self.size - self.sent) / max(self.sent, 1)
        return waited >= RATE_SECONDS and rest > REST_SECONDS


def may_begin(transfers: int, copies_fit: Callable[[int], bool]) -> bool:
    """Whether one more may be sent; `copies_fit` says if the disk takes so many databases."""
    if transfers < PARALLEL_WITHOUT_SPACE:
        return True
    return transfers < PARALLEL and copies_fit(transfers + 1)


def displaced(transfers: Collection[Transfer], now: float) -> Transfer | None:
    """The transfer that ends for one that may not begin, if any; pass the oldest first."""
    lagging = [one for one in transfers if one.lags(now)]
    if len(lagging) <= len(transfers) // KEPT_PART:
        return None
    return min(reversed(lagging), key=lambda one: one.sent)
