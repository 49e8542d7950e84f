"""Checks each write at the moment when it is acknowledged: it must continue the one history.

This needs only what clients were told, so it also works in a run that never recovers.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from tests.sim.checks.history import Operation, has_changed_keys
from tests.sim.checks.violations import LostWrite, SplitBrain
from tests.sim.member import FaultyMember


class Acknowledgements:
    """The results that clients have received."""

    def __init__(self, leaders: Callable[[], Sequence[FaultyMember]]) -> None:
        """`leaders` returns the members that believe that they lead."""
        self._leaders = leaders
        self._results: list[Operation] = []
        self.revision = 0  # the highest that a client has seen

    def add(self, operation: Operation) -> None:
        """Raises SplitBrain if two leaders have different histories, or else LostWrite."""
        revision = operation.result.revision
        if has_changed_keys(operation) and revision <= self.revision:
            for earlier in self._results:
                if _contradicts(operation, earlier):
                    self._report(operation, earlier)
        self._results.append(operation)
        self.revision = max(self.revision, revision)

    def _report(self, write: Operation, earlier: Operation) -> None:
        leaders = [member.name for member in self._leaders()]
        if len(leaders) > 1:
            raise SplitBrain(f"{leaders} lead, and clients were told both {earlier} and {write}")
        raise LostWrite(f"the revision of {earlier} is lost: it was followed by {write}")


def _contradicts(write: Operation, earlier: Operation) -> bool:
    if earlier.returned < write.called:
        return earlier.result.revision >= write.result.revision
    return has_changed_keys(earlier) and earlier.result.revision == write.result.revision
