"""Checks each write at the moment when it is acknowledged: it must continue the one history.

Unlike the final checks, this also works in a run that never recovers.
"""

from tests.sim.checks.history import Operation, Put, has_changed_keys
from tests.sim.checks.violations import LostWrite, SplitBrain
from tests.sim.cluster import Cluster
from trioetcd.actors.mvcc.store import Store
from trioetcd.wire.pb import mvccpb


class Acknowledgements:
    """The results that clients have received."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._results: list[Operation] = []
        self._last_put: Operation | None = None
        self.revision = 0  # the highest that a client has seen

    def add(self, operation: Operation) -> None:
        """Raises SplitBrain if the history forks while two members lead, or else LostWrite."""
        revision = operation.result.revision
        if has_changed_keys(operation) and revision <= self.revision:
            for earlier in self._results:
                if _contradicts(operation, earlier):
                    self._report(operation, earlier)
        elif isinstance(operation.request, Put):
            self._check_follows_last_put(operation)
        self._results.append(operation)
        self.revision = max(self.revision, revision)

    def _check_follows_last_put(self, put: Operation) -> None:
        """A higher revision proves nothing: another history may have grown by unanswered writes."""
        earlier, self._last_put = self._last_put, put
        if earlier is None:
            return
        members = [one for one in self._cluster.members if one.is_intact and not one.flipped_bits]
        for store in (one.node.parts.store for one in members):
            is_readable = store.compact_revision <= earlier.result.revision
            if is_readable and _has_applied(store, put) and not _has_applied(store, earlier):
                self._report(put, earlier)

    def _report(self, write: Operation, earlier: Operation) -> None:
        leaders = [member.name for member in self._cluster.leaders]
        if len(leaders) > 1:
            raise SplitBrain(f"{leaders} lead, and clients were told both {earlier} and {write}")
        raise LostWrite(f"the revision of {earlier} is missing from the history of {write}")


def _contradicts(write: Operation, earlier: Operation) -> bool:
    if earlier.returned < write.called:
        return earlier.result.revision >= write.result.revision
    return has_changed_keys(earlier) and earlier.result.revision == write.result.revision


def _has_applied(store: Store, put: Operation) -> bool:
    row = store.row_at(put.request.key, put.result.revision)
    return row is not None and mvccpb.KeyValue.FromString(row).value == put.request.value
