"""How a caller names a history of an archive, and a point in it."""

from dataclasses import dataclass
from typing import NamedTuple


class RunningCluster(NamedTuple):
    """The cluster to which a command will write what it reads from an archive."""

    id: int
    histories: set[str]  # the names that its members have noted; see `own_histories.py`


type WantedHistory = str | RunningCluster | None
"""A history's id or name, the cluster whose history it must be, or None for any history."""


@dataclass(frozen=True)
class Time:
    unix_seconds: float
    is_relative: bool = False  # counted back from the present, by this machine's clock


type Point = int | Time | None
"""A revision, a time, or None for the latest point."""
