"""The expiry queue agrees with a simple model after each of many random operations.

A lease that expires early gives a lock to two owners, and a forgotten lease holds its lock for
ever.  To be fast, the queue keeps deadlines in heaps, and leaves outdated entries there when a
lease is renewed or revoked.  Whether such an entry does harm depends on the order of operations,
so the test tries random ones.  The model has no heaps: it looks at every lease after every step.

Only the leader's queue, the *primary*, has deadlines.  A new leader restarts each lease, so with
frequent elections a long lease would never expire.  The leader therefore proposes *checkpoints*,
log entries with a lease's remaining seconds, and its successor continues from the last one.
"""

import math
import random
from dataclasses import dataclass

import pytest

from tests.actors.lease.queues import checkpoint, grant, primary, revoke
from trioetcd.actors.lease.queue import (
    EXPIRIES_PER_SECOND_PROMOTED,
    NEVER,
    SPREAD_FROM,
    SWEEP_FROM,
    LeaseQueue,
    Schedule,
)

INTERVAL = 4  # seconds between checkpoints
UNKNOWN = 99  # the ID of no lease, which the queue has to ignore
OPERATIONS = ["grant", "renew", "extend", "postpone", "commit", "revoke", "role"] + ["wait"] * 5


@pytest.mark.parametrize("seed", range(4))
def test_leases_expire_and_are_checkpointed_exactly_when_they_are_due(seed):
    rng, model = random.Random(seed), QueueAndModel()
    for _ in range(600):
        lease_id = rng.randint(1, 4)
        match rng.choice(OPERATIONS):
            case "grant":
                model.grant(lease_id, ttl=rng.randint(2, 12))
            case "renew" if lease_id in model.expiring:
                model.renew(lease_id)
            case "extend":
                model.extend(lease_id)
            case "postpone":
                model.postpone(model.now + 0.5, model.now + 2)
            case "commit":
                model.commit_checkpoints()
            case "revoke" if rng.random() < 0.3:
                model.revoke(lease_id)
            case "role" if not model.queue.is_primary:
                model.promote()
            case "role" if rng.random() < 0.3:
                model.demote(by_snapshot=rng.random() >= 0.5)
            case "wait":
                model.now += 0.5
        model.compare_checkpoints()
        model.compare_expiries()


@dataclass
class Lease:
    """A lease of the model.  Only the first two fields survive a change of leader."""

    ttl: int
    committed: int = 0  # the remaining seconds in the last committed checkpoint; 0 without one
    proposed: int = 0  # the same for a checkpoint that is not committed yet
    deadline: float = NEVER
    next_checkpoint: float = NEVER
    postponed_to: float | None = None


class QueueAndModel:
    """Applies each operation to a real queue, and then to the model."""

    def __init__(self) -> None:
        self.queue = LeaseQueue(checkpoint_interval=INTERVAL)
        self.leases: dict[int, Lease] = {}
        self.now = 0.0

    @property
    def expiring(self) -> dict[int, Lease]:
        return self.leases if self.queue.is_primary else {}

    def grant(self, lease_id: int, ttl: int) -> None:
        grant(self.queue, lease_id, ttl, self.now)
        self.leases[lease_id] = Lease(ttl)
        if self.queue.is_primary:
            self._start(self.leases[lease_id])

    def renew(self, lease_id: int) -> None:
        lease = self.leases[lease_id]
        assert self.queue.renew(lease_id, self.now) == lease.ttl
        lease.deadline = self.now + lease.ttl

    def extend(self, lease_id: int) -> None:
        """Like `renew`, but a lease without a deadline is no error."""
        self.queue.extend([UNKNOWN, lease_id], self.now)
        if lease := self.expiring.get(lease_id):
            lease.deadline = self.now + lease.ttl

    def postpone(self, after: float, until: float) -> None:
        """Move the deadlines between two times to the later one, but no deadline twice."""
        self.queue.postpone(after, until)
        for lease in self.leases.values():
            if after < lease.deadline < until and lease.deadline != lease.postponed_to:
                lease.deadline = lease.postponed_to = until

    def commit_checkpoints(self) -> None:
        pending = {lease_id: lease for lease_id, lease in self.leases.items() if lease.proposed}
        for lease_id, lease in pending.items():
            checkpoint(self.queue, lease_id, lease.proposed, self.now)
            lease.committed, lease.proposed = lease.proposed, 0
            self._plan_checkpoint(lease)
        self.queue.confirm_checkpoints([UNKNOWN, *pending])

    def revoke(self, lease_id: int) -> None:
        revoke(self.queue, lease_id, self.now)
        self.leases.pop(lease_id, None)

    def promote(self) -> None:
        self.queue.promote(self.now, 0)
        for lease in self.leases.values():
            self._start(lease)

    def demote(self, *, by_snapshot: bool) -> None:
        rows = [(lease_id, lease.ttl, lease.committed) for lease_id, lease in self.leases.items()]
        if by_snapshot:
            self.queue.load(rows)
        else:
            self.queue.demote()
        assert not self.queue.is_primary
        self.leases = {lease_id: Lease(ttl, committed) for lease_id, ttl, committed in rows}

    def compare_checkpoints(self) -> None:
        """The queue must propose the checkpoints that are due, and no others."""
        planned = [lease.next_checkpoint for lease in self.leases.values()]
        assert self.queue.next_checkpoint == min(planned, default=NEVER)
        expected = []
        for lease_id, lease in self.leases.items():
            if lease.next_checkpoint > self.now:
                continue
            lease.next_checkpoint = NEVER
            remaining = math.ceil(lease.deadline - self.now)
            if remaining >= lease.ttl:  # it was just renewed, so there is nothing to record
                self._plan_checkpoint(lease)
            elif remaining > 0:
                lease.proposed = remaining
                expected.append((lease_id, remaining))
        assert sorted(self.queue.due_checkpoints(self.now)) == sorted(expected)
        for lease_id, lease in self.expiring.items():
            assert self.queue.has_checkpoint(lease_id) == bool(lease.committed or lease.proposed)

    def compare_expiries(self) -> None:
        """The queue must report exactly the expired leases, and wake up in time for the next."""
        queue, now = self.queue, self.now
        for lease_id, lease in self.expiring.items():
            assert queue.remaining(lease_id, now) == (int(lease.deadline - now), lease.ttl)
        expired = [lease_id for lease_id, lease in self.leases.items() if lease.deadline <= now]
        assert sorted(queue.due(now)) == sorted(expired)
        for lease_id in expired:
            self.revoke(lease_id)
        deadlines = [lease.deadline for lease in self.leases.values()]
        assert now < queue.next_expiry <= min(deadlines, default=NEVER)

    def _start(self, lease: Lease) -> None:
        lease.deadline = self.now + (lease.committed or lease.ttl)
        self._plan_checkpoint(lease)

    def _plan_checkpoint(self, lease: Lease) -> None:
        if (lease.committed or lease.ttl) > INTERVAL:
            lease.next_checkpoint = min(lease.next_checkpoint, self.now + INTERVAL)


# -- Cases that need more leases than the random operations use


def test_a_promotion_spreads_many_deadlines_evenly_and_makes_none_earlier():
    """Leases with one TTL would otherwise expire together, and their revokes flood the log."""
    queue = primary()
    queue.load([(-1, 60, 0), *((lease, 10, 0) for lease in range(1, SPREAD_FROM))])
    queue.promote(0, 0)
    last = 10 + (SPREAD_FROM - 2) / EXPIRIES_PER_SECOND_PROMOTED
    for lease, deadline in ((1, 10), (SPREAD_FROM - 1, last), (-1, 60)):
        assert [queue.is_expired(lease, deadline + by) for by in (-1e-6, 1e-6)] == [False, True]


def test_a_schedule_keeps_its_order_and_does_not_grow_with_dead_items():
    """`Schedule` is the queue's heap.  The items of six turns stay, and all later ones die."""
    rng, live = random.Random(1), {}
    schedule = Schedule(live.__contains__)
    for turn in range(100):
        items = {object(): rng.randrange(3) for _ in range(4)}
        live |= items
        if turn < 6 and turn % 3:
            schedule.push_all((time, item) for item, time in items.items())
        else:
            for item, time in items.items():
                schedule.push(time, item)
        for item in items if turn >= 6 else ():
            del live[item]
        schedule.drop_stale()
        assert len(schedule) <= SWEEP_FROM
    for item in sorted(live, key=live.get):
        assert (schedule.next_time, schedule.first, schedule.pop()) == (live[item], item, item)
    assert schedule.next_time == NEVER
