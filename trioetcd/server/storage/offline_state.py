"""The replicated state without a running member: applies entries with the real applier."""

import gc
from typing import cast

from trioetcd.actors.auth.tokens import NoTokens
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CONF_STATE, META
from trioetcd.actors.backend.engine import Engine, Row
from trioetcd.actors.cluster.member import conf_state_json
from trioetcd.actors.mvcc.compaction import Compaction
from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.types import ConfState, Entry, conf_change_of
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.server.memory import without_collections
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.version import ETCD_VERSION

COMMIT_BYTES = 8 << 20  # of changes in memory
COMPACTED_KEYS = 2000  # between two checks of that limit


class OfflineState:
    """The replicated state in a database.  Everything blocks."""

    def __init__(
        self,
        engine: Engine,
        cluster_id: int,
        conf_state: ConfState,
        election_timeout: float,
        heartbeat_interval: float,
        *,
        release: str = ETCD_VERSION,
    ) -> None:
        """The times are the member's, in seconds: the shortest TTL of leases follows from them."""
        self.rows = Backend(engine)
        with without_collections():
            self.state = ReplicatedState(
                self.rows,
                cluster_id,
                NoTokens(),
                election_timeout=election_timeout,
                heartbeat_interval=heartbeat_interval,
                release=release,
            )
        self._configuration = Configuration.of(conf_state)

    @property
    def conf_state(self) -> ConfState:
        """Raft's configuration after the applied entries."""
        return self._configuration.conf_state()

    def apply(self, entries: list[Entry]) -> None:
        """Apply entries, at least one.  Raises UnknownEntry."""
        applier = self.state.applier
        for entry in entries:
            if entry.type:
                self._change_configuration(entry)
            elif entry.data:
                applier.apply(entry.data, entry.index)
        self.rows.applied_index, self.rows.applied_term = entries[-1].index, entries[-1].term
        applier.leases.take_changes()
        self._commit_if_full()

    def _change_configuration(self, entry: Entry) -> None:
        outcome = self.state.membership.apply_change(conf_change_of(entry), entry.index)
        if not isinstance(outcome, EtcdError):
            self._configuration = self._configuration.after(outcome)
            self.rows.put(META, CONF_STATE, conf_state_json(self.conf_state))

    def compact(self) -> None:
        """Remove the rows that the applied compactions have made unreadable."""
        while self.state.store.is_compaction_due:
            compaction = Compaction(self.state.store, COMPACTED_KEYS)
            while compaction.step():
                self._commit_if_full()

    def commit(self) -> None:
        """Write all changes to the database."""
        layer = self.rows.begin_commit()
        if layer is not None:
            changes = {
                bucket: [row for part in parts for row in part.items()]
                for bucket, parts in layer.parts.items()
            }
            # `Engine.write` takes a value of None as a deletion.
            store_rows(self.rows.engine, cast("dict[str, list[Row]]", changes), append_only=False)
            self.rows.finish_commit()

    def free_state(self) -> Engine:
        """Free the key index and the rest of `state`, for callers that need only the rows."""
        self.commit()
        del self.state
        gc.collect()  # its parts refer to each other
        return self.rows.engine

    def _commit_if_full(self) -> None:
        if self.rows.pending_bytes >= COMMIT_BYTES:
            self.commit()
