"""The lease table and the expiry queue, compared with plain dicts after each random operation."""

from __future__ import annotations

import math
import random

import pytest

from tests.actors.lease.queues import checkpoint, grant, primary, revoke
from tests.actors.lease.world import Rows
from trioetcd.actors.lease.queue import (
    EXPIRIES_PER_SECOND_PROMOTED,
    NEVER,
    SPREAD_FROM,
    SWEEP_FROM,
    LeaseQueue,
    Schedule,
)
from trioetcd.actors.lease.table import LeaseTable

KEYS = [b"a", b"b", b"c", b"d"]
INTERVAL = 4  # seconds between checkpoints


@pytest.mark.parametrize("seed", range(3))
def test_each_key_is_in_its_lease_and_readers_see_only_what_is_published(seed):
    rng, rows = random.Random(seed), Rows()
    table, leases = LeaseTable(rows, min_ttl=1), set()
    attached: dict[bytes, int] = {}
    visible = attached  # a copy while changes are unpublished
    for _ in range(600):
        lease, key = rng.randint(1, 3), rng.choice(KEYS)
        before, attachments = set(visible.items()), table.attachments
        match rng.choice(["attach"] * 5 + ["detach", "delete", "hide", "end", "restore"]):
            case "attach" if lease in leases:
                table.attach(lease, key)
                attached[key] = lease
            case "attach" if visible is attached:
                table.grant(lease, 10)
                leases.add(lease)
            case "detach":
                table.detach(lease, key)
                if attached.get(key) == lease:
                    del attached[key]
            case "delete":
                table.detach(table.lease_of(key), key)
                attached.pop(key, None)
            case "hide" if visible is attached:
                table.begin_unpublished()
                visible = dict(attached)
            case "hide":
                table.publish()
                visible = attached
            case "end" if lease in leases:
                keys = [one for one in KEYS if attached.get(one) == lease]
                if visible is attached:
                    assert table.revoke(lease) == keys
                else:
                    for one in keys:
                        table.detach(lease, one)
                    table.remove(lease)
                leases.remove(lease)
                for one in keys:
                    del attached[one]
            case "restore" if lease in leases and rng.random() < 0.3:
                rows.delete("lease", lease.to_bytes(8))  # the snapshot lacks this lease
                table.restore(rows.rows.values())
                leases.remove(lease)
                visible = attached = {}
        assert {one for one, _, _ in table.leases()} == leases
        assert [table.lease_of(one) for one in KEYS] == [attached.get(one, 0) for one in KEYS]
        for lease in leases:
            assert table.keys_of(lease) == [one for one in KEYS if visible.get(one) == lease]
        assert table.attachments > attachments or visible.items() <= before


@pytest.mark.parametrize("seed", range(4))
def test_leases_expire_and_are_checkpointed_exactly_when_they_are_due(seed):
    rng, queue, now = random.Random(seed), LeaseQueue(checkpoint_interval=INTERVAL), 0.0
    ttls, stored, deadlines, plans, proposed, postponed = {}, {}, {}, {}, {}, {}

    def plan(lease: int) -> None:
        if queue.is_primary and (stored.get(lease) or ttls[lease]) > INTERVAL:
            plans.setdefault(lease, now + INTERVAL)

    def forget(lease: int) -> None:
        for values in (ttls, stored, deadlines, plans, proposed, postponed):
            values.pop(lease, None)

    for _ in range(600):
        lease = rng.randint(1, 4)
        match rng.choice(
            ["grant", "renew", "extend", "pause", "confirm", "revoke", "role"] + ["wait"] * 5
        ):
            case "grant":
                forget(lease)
                ttls[lease] = rng.randint(2, 12)
                grant(queue, lease, ttls[lease], now)
                deadlines |= {lease: now + ttls[lease]} if queue.is_primary else {}
                plan(lease)
            case "renew" if lease in deadlines:
                assert queue.renew(lease, now) == ttls[lease]
                deadlines[lease] = now + ttls[lease]
            case "extend":
                queue.extend([99, lease], now)
                deadlines |= {lease: now + ttls[lease]} if lease in deadlines else {}
            case "pause":
                queue.postpone(now + 0.5, now + 2)
                for one, at in deadlines.items():
                    if now + 0.5 < at < now + 2 and postponed.get(one) != at:
                        deadlines[one] = postponed[one] = now + 2
            case "confirm":
                for one, left in proposed.items():
                    checkpoint(queue, one, left, now)
                    stored[one] = left
                    plan(one)
                queue.confirm_checkpoints([99, *proposed])
                proposed.clear()
            case "revoke" if rng.random() < 0.3:
                revoke(queue, lease, now)
                forget(lease)
            case "role" if not queue.is_primary:
                queue.promote(now, 0)
                for one, ttl in ttls.items():
                    deadlines[one] = now + (stored.get(one) or ttl)
                    plan(one)
            case "role" if rng.random() < 0.3:
                if rng.random() < 0.5:
                    queue.demote()
                else:
                    queue.load((one, ttl, stored.get(one, 0)) for one, ttl in ttls.items())
                assert not queue.is_primary
                deadlines, plans, proposed, postponed = {}, {}, {}, {}
            case "wait":
                now += 0.5
        assert queue.next_checkpoint == min(plans.values(), default=NEVER)
        expected = {}
        for one in [one for one, at in plans.items() if at <= now]:
            del plans[one]
            if (left := math.ceil(deadlines[one] - now)) >= ttls[one]:
                plan(one)
            elif left > 0:
                expected[one] = proposed[one] = left
        assert sorted(queue.due_checkpoints(now)) == sorted(expected.items())
        for one, at in deadlines.items():
            assert queue.remaining(one, now) == (int(at - now), ttls[one])
            assert queue.has_checkpoint(one) == (one in stored or one in proposed)
        due = queue.due(now)
        assert sorted(due) == sorted(one for one, at in deadlines.items() if at <= now)
        for one in due:
            revoke(queue, one, now)
            forget(one)
        assert now < queue.next_expiry <= min(deadlines.values(), default=NEVER)


def test_a_promotion_spreads_many_deadlines_evenly_and_makes_none_earlier():
    queue = primary()
    queue.load([(-1, 60, 0), *((lease, 10, 0) for lease in range(1, SPREAD_FROM))])
    queue.promote(0, 0)
    last = 10 + (SPREAD_FROM - 2) / EXPIRIES_PER_SECOND_PROMOTED
    for lease, deadline in ((1, 10), (SPREAD_FROM - 1, last), (-1, 60)):
        assert [queue.is_expired(lease, deadline + by) for by in (-1e-6, 1e-6)] == [False, True]


def test_a_schedule_keeps_its_order_and_does_not_grow_with_dead_items():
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
