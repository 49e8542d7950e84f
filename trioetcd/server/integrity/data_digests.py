"""A digest of the database at a revision, which shows whether a peer has all of a copy's data.

It is the proof that remains when the peer's log does not reach back to the copy's last write.  It
covers the history of the keys up to the revision.  Users, roles, alarms and quotas have no history,
so they count as they are now.  Leases count only through their keys: a copy that refuses clients
cannot renew its leases anyway.
"""

from collections.abc import Awaitable, Callable
from itertools import chain
from typing import TYPE_CHECKING

from trioetcd.actors.backend.buckets import ALARM, AUTH, AUTH_ROLES, AUTH_USERS
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.cluster.origin import digest
from trioetcd.actors.mvcc.hash import KVHash
from trioetcd.wire.errors import EtcdError

if TYPE_CHECKING:
    from trioetcd.actors.apply.actor import MvccActor
    from trioetcd.actors.backend.actor import BackendActor
    from trioetcd.actors.mvcc.store import Store

_WITHOUT_HISTORY = (AUTH, AUTH_USERS, AUTH_ROLES, ALARM)


class DataDigests:
    def __init__(
        self,
        store: Store,
        mvcc: MvccActor,
        backend: BackendActor,
        read_through: Callable[[Callable[[], bool]], Awaitable[None]],
    ) -> None:
        """`read_through` calls a step until it returns False, and lets other work run between."""
        self._store = store
        self._mvcc = mvcc
        self._backend = backend
        self._read_through = read_through
        # By revision and applied index.  A copy asks again whenever its peer calls.
        self._latest: dict[tuple[int, int], int] = {}

    @property
    def revision(self) -> int:
        return self._store.revision

    async def at(self, revision: int) -> int:
        """Return 0 if the revision is compacted or in the future, or the database is damaged."""
        state = revision, self._store.backend.applied_index
        if state not in self._latest:
            try:
                self._latest = {state: await self._compute(revision)}
            except EtcdError:
                return 0
            except DatabaseDamaged:
                self._backend.suspect()
                return 0
        return self._latest[state]

    async def _compute(self, revision: int) -> int:
        with self._mvcc.pins.pinned(0):  # no compaction starts while rows are hashed
            await self._mvcc.wait_compaction_idle()
            keys = KVHash(self._store, revision)
            await self._read_through(keys.step)
        scan = self._store.backend.scan
        others = [digest(*chain.from_iterable(scan(bucket))) for bucket in _WITHOUT_HISTORY]
        return digest(*(b"%d" % part for part in (keys.value, *others)))
