"""The expiry queue: which leases are due, and when."""

import random

import pytest

from tests.actors.lease.queues import checkpoint, grant, primary, revoke
from trioetcd.actors.lease.queue import (
    CHECKPOINT_BATCH,
    EXPIRIES_PER_SECOND_PROMOTED,
    EXPIRIES_PER_WINDOW,
    EXPIRY_WINDOW,
    NEVER,
    REVOKE_RETRY,
    SWEEP_FROM,
    LeaseQueue,
)
from trioetcd.actors.lease.table import LeaseChanges
from trioetcd.wire.errors import LeaseNotFound, NotPrimaryLessor


def test_a_lease_is_due_when_its_ttl_is_over_and_not_before():
    queue = primary()
    grant(queue, 7, ttl=10, now=0.0)

    assert queue.next_expiry == 10.0
    assert queue.due(now=9.999) == []
    assert queue.due(now=10.0) == [7]


def test_a_renewed_lease_outlives_its_first_deadline():
    queue = primary()
    grant(queue, 7, ttl=10, now=0.0)
    assert queue.renew(7, now=6.0) == 10

    assert queue.due(now=10.0) == []
    assert queue.next_expiry == 16.0
    assert queue.due(now=16.0) == [7]


def test_leases_come_due_soonest_first():
    queue = primary()
    for lease_id, ttl in ((1, 30), (2, 10), (3, 20)):
        grant(queue, lease_id, ttl, now=0.0)
    assert queue.due(now=40.0) == [2, 3, 1]


def test_a_lease_is_due_again_only_after_the_retry_time():
    queue = primary()
    grant(queue, 7, ttl=10, now=0.0)
    assert queue.due(now=10.0) == [7]
    assert queue.next_expiry == 10.0 + REVOKE_RETRY
    assert queue.due(now=10.0 + REVOKE_RETRY - 0.001) == []
    assert queue.due(now=10.0 + REVOKE_RETRY) == [7]


def test_a_revoked_lease_is_never_due():
    queue = primary()
    grant(queue, 7, ttl=10, now=0.0)
    revoke(queue, 7, now=1.0)
    assert queue.next_expiry == NEVER
    assert queue.due(now=100.0) == []
    with pytest.raises(LeaseNotFound):
        queue.renew(7, now=2.0)


def test_a_lease_granted_again_starts_anew():
    queue = primary()
    grant(queue, 7, ttl=10, now=0.0)
    queue.change(LeaseChanges(revoked={7}, granted={7: 50}), now=5.0)
    assert queue.due(now=10.0) == []
    assert queue.due(now=55.0) == [7]


def test_an_expired_lease_is_not_renewed():
    queue = primary()
    grant(queue, 7, ttl=10, now=0.0)
    assert not queue.is_expired(7, now=9.0)
    assert queue.is_expired(7, now=10.0)


def test_expiries_are_limited_to_a_number_per_window():
    queue = primary()
    for lease_id in range(1, 2 * EXPIRIES_PER_WINDOW + 2):
        grant(queue, lease_id, ttl=10, now=0.0)

    first = queue.due(now=10.0)
    assert first == list(range(1, EXPIRIES_PER_WINDOW + 1))
    assert queue.next_expiry == 10.0 + EXPIRY_WINDOW
    assert queue.due(now=10.4) == []
    second = queue.due(now=10.5)
    assert len(second) == EXPIRIES_PER_WINDOW
    assert queue.due(now=11.0) == [2 * EXPIRIES_PER_WINDOW + 1]


def test_the_time_left_is_rounded_towards_zero():
    queue = primary()
    grant(queue, 7, ttl=10, now=0.0)
    assert queue.remaining(7, now=0.0) == (10, 10)
    assert queue.remaining(7, now=0.1) == (9, 10)
    assert queue.remaining(7, now=10.5) == (0, 10)
    assert queue.remaining(7, now=12.5) == (-2, 10)


def test_leases_are_listed_by_deadline_and_on_followers_by_grant():
    queue = LeaseQueue()
    for lease_id, ttl in ((1, 30), (2, 10), (3, 20)):
        grant(queue, lease_id, ttl, now=0.0)
    assert queue.leases() == [1, 2, 3]
    queue.promote(0.0, 0.0)
    assert queue.leases() == [2, 3, 1]


def test_without_leadership_no_lease_expires_and_renewals_are_refused():
    queue = LeaseQueue()
    grant(queue, 7, ttl=10, now=0.0)
    assert queue.next_expiry == NEVER
    assert queue.due(now=1e12) == []
    for ask in (queue.renew, queue.remaining, queue.is_expired):
        with pytest.raises(NotPrimaryLessor):
            ask(7, 1.0)


def test_a_promotion_restarts_every_lease_plus_an_election_timeout():
    queue = LeaseQueue()
    grant(queue, 7, ttl=10, now=0.0)
    queue.promote(now=100.0, extend=1.0)
    assert queue.due(now=110.9) == []
    assert queue.due(now=111.0) == [7]


def test_a_promotion_gives_a_checkpointed_lease_its_remaining_ttl():
    queue = LeaseQueue()
    queue.load([(7, 1000, 40), (8, 1000, 0)])
    queue.promote(now=100.0, extend=1.0)
    assert queue.due(now=141.0) == [7]
    assert queue.due(now=1101.0) == [7, 8]


def test_a_demotion_forgets_every_deadline():
    queue = primary()
    grant(queue, 7, ttl=10, now=0.0)
    queue.demote()
    assert queue.due(now=1e12) == []
    queue.promote(now=20.0, extend=0.0)
    assert queue.due(now=29.9) == []
    assert queue.due(now=30.0) == [7]


@pytest.mark.slow
def test_deadlines_of_many_promoted_leases_are_spread_and_not_too_early():
    queue = LeaseQueue()
    queue.load((lease_id, 10 if lease_id % 2 else 11, 0) for lease_id in range(1, 3001))
    queue.promote(now=0.0, extend=0.0)

    expired: list[tuple[float, int]] = []
    now = queue.next_expiry
    while len(expired) < 3000:
        due = queue.due(now)
        expired += [(now, lease_id) for lease_id in due]
        queue.change(LeaseChanges(revoked=set(due)), now)
        now = queue.next_expiry
    for time, lease_id in expired:
        assert time >= (10 if lease_id % 2 else 11)
    for at in range(9, 16):
        within = sum(at <= time < at + 1 for time, _ in expired)
        assert within <= EXPIRIES_PER_SECOND_PROMOTED + 1


def test_few_leases_promoted_at_once_are_not_spread():
    queue = LeaseQueue()
    queue.load((lease_id, 10, 0) for lease_id in range(1, 400))
    queue.promote(now=0.0, extend=0.0)
    assert len(queue.due(now=10.0)) == 399


@pytest.mark.slow
def test_the_queue_does_not_grow_with_revoked_leases():
    queue = primary(checkpoint_interval=300.0)
    grant(queue, 1, ttl=5, now=0.0)  # keeps the dead from being on top
    for lease_id in range(2, 10_000):
        grant(queue, lease_id, ttl=9_000_000_000, now=0.0)
        revoke(queue, lease_id, now=0.0)
    assert len(queue._expiries) <= 2 * SWEEP_FROM
    assert len(queue._checkpoints) <= 2 * SWEEP_FROM


def test_a_long_lease_is_checkpointed_every_interval_with_what_is_left():
    queue = primary(checkpoint_interval=300.0)
    grant(queue, 7, ttl=1000, now=0.0)
    assert queue.next_checkpoint == 300.0
    assert queue.due_checkpoints(now=299.9) == []
    assert queue.due_checkpoints(now=300.5) == [(7, 700)]
    assert queue.next_checkpoint == NEVER  # until it is known to be written
    checkpoint(queue, 7, 700, now=301.0)
    assert queue.next_checkpoint == 601.0


def test_a_lease_shorter_than_the_interval_is_not_checkpointed():
    queue = primary(checkpoint_interval=300.0)
    grant(queue, 7, ttl=300, now=0.0)
    assert queue.next_checkpoint == NEVER


def test_without_an_interval_nothing_is_checkpointed():
    queue = primary()
    grant(queue, 7, ttl=1000, now=0.0)
    assert queue.next_checkpoint == NEVER
    checkpoint(queue, 7, 500, now=0.0)
    assert queue.next_checkpoint == NEVER


def test_a_renewal_needs_a_reset_of_the_checkpoint():
    queue = primary(checkpoint_interval=300.0)
    grant(queue, 7, ttl=1000, now=0.0)
    assert not queue.has_checkpoint(7)
    checkpoint(queue, 7, 700, now=300.0)
    assert queue.has_checkpoint(7)
    checkpoint(queue, 7, 0, now=301.0)
    assert not queue.has_checkpoint(7)


def test_a_lease_has_one_checkpoint_planned_however_often_it_is_renewed():
    queue = primary(checkpoint_interval=300.0)
    grant(queue, 7, ttl=1000, now=0.0)
    for round_ in range(1, 20):
        now = 300.0 * round_ + round_
        assert len(queue.due_checkpoints(now)) == 1
        checkpoint(queue, 7, 700, now)
        checkpoint(queue, 7, 0, now)
        queue.renew(7, now)
    assert len(queue._checkpoints) == 1


def test_a_lease_renewed_just_now_is_checkpointed_an_interval_later():
    queue = primary(checkpoint_interval=300.0)
    grant(queue, 7, ttl=1000, now=0.0)
    queue.renew(7, now=300.0)
    assert queue.due_checkpoints(now=300.0) == []
    assert queue.due_checkpoints(now=600.0) == [(7, 700)]


def test_checkpoints_that_the_log_refused_are_planned_again():
    queue = primary(checkpoint_interval=300.0)
    grant(queue, 7, ttl=1000, now=0.0)
    assert queue.due_checkpoints(now=300.0) == [(7, 700)]
    queue.postpone_checkpoints([7, 99], now=300.0)
    assert queue.due_checkpoints(now=600.0) == [(7, 400)]


def test_an_overdue_lease_is_not_checkpointed():
    queue = primary(checkpoint_interval=300.0)
    grant(queue, 7, ttl=301, now=0.0)
    assert queue.due_checkpoints(now=302.0) == []
    assert queue.next_checkpoint == NEVER


def test_checkpoints_come_in_batches():
    queue = primary(checkpoint_interval=300.0)
    for lease_id in range(1, CHECKPOINT_BATCH + 11):
        grant(queue, lease_id, ttl=1000, now=0.0)
    assert len(queue.due_checkpoints(now=300.0)) == CHECKPOINT_BATCH
    assert len(queue.due_checkpoints(now=300.0)) == 10


@pytest.mark.slow
def test_no_lease_expires_early_or_is_forgotten():
    """Random grants, renewals and revocations, compared with a dict of deadlines."""
    for seed in range(30):
        rng = random.Random(seed)
        queue = primary()
        deadlines: dict[int, float] = {}
        now = 0.0
        for step in range(300):
            now += rng.random()
            lease_id = rng.randrange(1, 20)
            if lease_id not in deadlines:
                grant(queue, lease_id, ttl := rng.randrange(2, 15), now)
                deadlines[lease_id] = now + ttl
            elif rng.random() < 0.7 and deadlines[lease_id] > now:
                deadlines[lease_id] = now + queue.renew(lease_id, now)
            elif rng.random() < 0.3:
                revoke(queue, lease_id, now)
                del deadlines[lease_id]
            soonest = min(deadlines.values(), default=NEVER)
            assert queue.next_expiry <= soonest, (seed, step)
            due = queue.due(now)
            assert sorted(due) == sorted(i for i, at in deadlines.items() if at <= now)
            for gone in due:
                revoke(queue, gone, now)
                del deadlines[gone]


def test_renewed_leases_share_their_wake_ups_and_delay_no_expiry():
    queue = primary()
    for lease in range(1, 1001):
        grant(queue, lease, ttl=10, now=lease / 1000)
    queue.extend(set(range(1, 1001)) - {500}, 5.0)
    wake_ups = {}
    while (now := queue.next_expiry) < 12:
        wake_ups[now] = queue.due(now)
    assert {now: due for now, due in wake_ups.items() if due} == {10.5: [500]}
    assert len(wake_ups) <= 12
    assert len({*queue.due(15.0), *queue.due(16.0)}) == len(queue) == 1000


def test_a_former_leader_keeps_no_deadline_and_no_limit_of_its_last_window():
    queue = primary(checkpoint_interval=1.0)
    for lease in range(1, EXPIRIES_PER_WINDOW + 1):
        grant(queue, lease, ttl=10 if lease == 1 else 9, now=5.0)
    assert queue.next_expiry == 14.0
    queue.due(15.0)
    queue.demote()
    queue.extend([2], 15.0)
    checkpoint(queue, 1, 5, now=15.0)
    assert (queue.leases()[:2], queue.next_checkpoint) == ([1, 2], NEVER)
    queue.promote(20.0, 0.0)
    assert (queue.next_expiry, queue.due(25.0)) == (25.0, [1])


@pytest.mark.parametrize(("ttl", "now", "next_checkpoint"), [(2, 2.0, NEVER), (1, 0.5, 1.0)])
def test_neither_nothing_nor_a_whole_ttl_is_written_as_a_checkpoint(ttl, now, next_checkpoint):
    queue = primary(checkpoint_interval=0.5)
    grant(queue, 7, ttl, now=0.0)
    assert (queue.due_checkpoints(now), queue.next_checkpoint) == ([], next_checkpoint)
