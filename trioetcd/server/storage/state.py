"""The replicated state: everything that an entry of the log can change."""

from collections.abc import Callable

from trioetcd.actors.apply.alarms import BUCKET as ALARM
from trioetcd.actors.apply.alarms import Alarms
from trioetcd.actors.apply.applier import Applier
from trioetcd.actors.apply.quotas import PrefixQuotas, Use, read_use
from trioetcd.actors.auth.store import AuthStore
from trioetcd.actors.auth.tokens import Tokens
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CLUSTER, LEASE, MEMBERS, MEMBERS_REMOVED, is_quota
from trioetcd.actors.cluster.membership import DOWNGRADE_KEY, VERSION_KEY, Membership
from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.lease.table import LeaseTable, min_ttl
from trioetcd.actors.mvcc.step_limits import Slices, run_to_end
from trioetcd.actors.mvcc.store import Store, StoredState, read_state
from trioetcd.server.log_messages import AuthLog
from trioetcd.wire.support.log import Log, NullLog
from trioetcd.wire.version import ETCD_VERSION


class ReplicatedState:
    """Keys, leases, users, members, alarms and quotas, restored from the backend."""

    def __init__(
        self,
        rows: Backend,
        cluster_id: int,
        tokens: Tokens,
        *,
        election_timeout: float = 1.0,
        heartbeat_interval: float = 0.1,
        release: str = ETCD_VERSION,
        log: Log | None = None,
        on_membership_change: Callable[[], None] | None = None,
        on_last_quota_removed: Callable[[], None] | None = None,
    ) -> None:
        """Times in seconds, with etcd's defaults; the shortest TTL of leases depends on them.

        `on_membership_change` is called after entries and snapshots, not for the initial state.
        """
        ticks = round(election_timeout / heartbeat_interval)
        shortest = min_ttl(ticks, round(heartbeat_interval * 1000))
        self._log = log = log or NullLog()
        self.rows = rows
        self.leases = LeaseTable(rows, min_ttl=shortest)
        self.alarms = Alarms(rows, log)
        self.membership = Membership(
            rows, cluster_id, own_release=release, on_change=on_membership_change
        )
        self._on_membership_change = on_membership_change
        self.store = Store(rows, self.leases, follows_3_7=not is_below(release, "3.7.0"))
        self.auth = AuthStore(rows, tokens)
        self.quotas = PrefixQuotas(self.store, on_last_quota_removed)
        self._prepared: tuple[StoredState, Use] | None = None
        self._load()
        self.applier = Applier(
            self.store,
            self.leases,
            self.alarms,
            self.quotas,
            self.membership,
            self.auth,
            AuthLog(self.auth, log).applied,
        )

    def prepare(self, rows: Backend) -> Slices[None]:
        """Read the keys of a received database, for the next `restore`."""
        self._log.info("applySnapshot: opened snapshot backend")
        stored = yield from read_state(rows, self._log)
        self._prepared = stored, (yield from read_use(rows, stored.index))

    def restore(self) -> None:
        """Replace the state by that in the backend, in one step."""
        self._load()
        self.applier.authors.begin(self.store.revision)
        if self._on_membership_change is not None:
            self._on_membership_change()

    def _load(self) -> None:
        rows = self.rows
        self.leases.restore(value for _, value in rows.scan(LEASE))
        self.alarms.restore(row[0] for row in rows.scan(ALARM) if not is_quota(row))
        self.membership.restore(
            (value for _, value in rows.scan(MEMBERS)),
            (key for key, _ in rows.scan(MEMBERS_REMOVED)),
            rows.get(CLUSTER, VERSION_KEY),
            rows.get(CLUSTER, DOWNGRADE_KEY),
        )
        self.auth.restore()
        stored, use = self._prepared or (None, None)
        self._prepared = None
        self.store.restore(stored or run_to_end(read_state(rows, self._log, at_startup=True)))
        self.quotas.restore(use)
