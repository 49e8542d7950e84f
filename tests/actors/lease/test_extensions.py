"""Extensions of many leases at once neither revive an expired lease nor shorten a long one."""

from tests.actors.lease.queues import grant, primary


def test_only_deadlines_within_a_pause_are_postponed():
    queue = primary()
    for ttl in (5, 15, 30):
        grant(queue, ttl, ttl, now=0.0)
    queue.postpone(after=10.0, until=20.0)
    assert [queue.is_expired(lease, 19.0) for lease in (5, 15, 30)] == [True, False, False]
    assert [queue.is_expired(lease, 20.0) for lease in (5, 15, 30)] == [True, True, False]


def test_only_leases_that_have_not_expired_are_extended():
    queue = primary()
    for ttl in (10, 11):
        grant(queue, ttl, ttl, now=0.0)
    queue.extend([10, 11], now=10.0)
    assert queue.due(now=15.0) == [10]
