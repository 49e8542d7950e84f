"""Automatic compaction: drops old revisions by age or by count.

Inbox     none: it reads the store's revision at intervals.
Waits on  raft, to propose a compaction.
Restarts  yes: it starts recording revisions again, so the next compaction is at most a period late.

Only the leader proposes compactions, but every member records revisions, so that a new leader need
not wait a whole period.
Source: etcd server/etcdserver/api/v3compactor (periodic.go, revision.go).
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Protocol

import trio

from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.server.config.node_settings import CompactionSettings
from trioetcd.wire.errors import Compacted, EtcdError
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import Log

REVISION_SECONDS = 300.0  # between compactions by count
MAX_PERIOD_SECONDS = 3600.0  # between compactions by age
SAMPLES = 10  # of the revision, in each period


class Policy(Protocol):
    """Decides to which revision the store is compacted, and how often."""

    interval: float  # seconds between two calls of `due`
    mode: str
    fields: dict[str, object]  # for the log

    def note(self, revision: int) -> None:
        """Record the store's revision at the start of an interval."""
        ...

    def due(self, revision: int, now: float) -> int:
        """At the end of an interval, the revision to compact to; 0 for none."""
        ...

    def done(self, revision: int, now: float) -> None: ...


class ByAge:
    """Keeps revisions that are younger than a period."""

    mode = "periodic"

    def __init__(self, period: float, now: float) -> None:
        """`period` in seconds."""
        self.interval = min(period, MAX_PERIOD_SECONDS) / SAMPLES
        self.fields: dict[str, object] = {"compact_period": f"{period:g}s"}
        self._period = period
        self._wait = period  # before the first compaction; at most an hour between later ones
        self._revisions: deque[int] = deque(maxlen=int(period / self.interval) + 1)
        self._last = 0
        self._success = now

    def note(self, revision: int) -> None:
        self._revisions.append(revision)

    def due(self, revision: int, now: float) -> int:
        oldest = self._revisions[0]
        # The sum of floats may be a little short of the period, so half an interval is added.
        if now - self._success < self._wait - self.interval / 2 or oldest == self._last:
            return 0
        self._wait = min(self._period, MAX_PERIOD_SECONDS)
        return oldest

    def done(self, revision: int, now: float) -> None:
        self._last, self._success = revision, now


class ByCount:
    """Keeps a number of revisions."""

    mode = "revision"
    interval = REVISION_SECONDS

    def __init__(self, count: int) -> None:
        self.fields: dict[str, object] = {"revision_compaction_retention": count}
        self._count = count
        self._last = 0

    def note(self, revision: int) -> None:
        pass

    def due(self, revision: int, now: float) -> int:
        target = revision - self._count
        return target if target > 0 and target != self._last else 0

    def done(self, revision: int, now: float) -> None:
        self._last = revision


def policy_for(settings: CompactionSettings) -> Policy | None:
    """A new policy that begins at this time; None if automatic compaction is off."""
    if not settings.retention:
        return None
    if settings.by_revision:
        return ByCount(int(settings.retention))
    return ByAge(settings.retention, trio.current_time())


@dataclass(eq=False)
class Compactor:
    """Proposes the compactions that its policy asks for."""

    new_policy: Callable[[], Policy | None]  # called at each start; None turns compaction off
    store: Store
    status: RaftStatus
    proposals: Proposals
    log: Log

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        policy = self.new_policy()
        task_status.started()
        if policy is None:
            await trio.sleep_forever()
            return
        while True:
            policy.note(self.store.revision)
            await trio.sleep(policy.interval)
            if self.status.is_leader:
                await self._compact_if_due(policy)

    async def _compact_if_due(self, policy: Policy) -> None:
        revision = policy.due(self.store.revision, trio.current_time())
        if revision and await compact(
            revision,
            policy.mode,
            policy.fields,
            self.proposals,
            self.log,
            retry_seconds=policy.interval,
        ):
            policy.done(revision, trio.current_time())


async def compact(
    revision: int,
    mode: str,
    fields: Mapping[str, object],
    proposals: Proposals,
    log: Log,
    *,
    retry_seconds: float,
) -> bool:
    """Propose a compaction, and log it with `fields`; returns False if it has failed."""
    began = trio.current_time()
    log.info(f"starting auto {mode} compaction", revision=revision, **fields)
    request = etcdserverpb.CompactionRequest(revision=revision)
    try:
        await proposals.propose("compaction", request.SerializeToString())
    except Compacted:
        pass  # another compaction was faster
    except (EtcdError, ActorStopped) as error:
        log.warning(
            f"failed auto {mode} compaction",
            revision=revision,
            retry_interval=f"{retry_seconds:g}s",
            error=str(error),
            **fields,
        )
        return False
    took = f"{trio.current_time() - began:.3f}s"
    log.info(f"completed auto {mode} compaction", revision=revision, took=took, **fields)
    return True
