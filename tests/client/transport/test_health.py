"""The judge of an endpoint's health, with plain values.  tests/sim/recipes has whole clusters."""

from math import inf

import pytest

from trioetcd import errors
from trioetcd.client.transport.health import Condition, Health, Remedy, condition_after
from trioetcd.wire.grpc.client.failures import from_http_status

WAIT, END_READS, END_ALL, RECONNECT = Remedy


def probed(at: float, error: errors.EtcdError | None = None) -> Health:
    health = Health()
    health.probe_sent(at)
    health.probe_ended(at, error)
    return health


def remedies(
    health: Health, others: list[Health], at=0, seconds=6, is_silent=False
) -> list[Remedy]:
    """The remedy at each second of an unanswered probe."""
    health.probe_sent(at)
    found = []
    for second in range(1, seconds + 1):
        health.probe_overdue(at + second, second, is_silent)
        found.append(health.remedy(at + second, others))
    return found


@pytest.mark.parametrize(
    ("error", "condition"),
    [
        (errors.UserEmpty(), Condition.SERVING),
        (errors.PermissionDenied(), Condition.SERVING),
        (errors.NoLeader(), Condition.LEADERLESS),
        (errors.MemberDiskFull(), Condition.REFUSING),
        (errors.NotSupportedForLearner(), Condition.LEARNER),
        (errors.Unseen("closed"), Condition.UNREACHABLE),
        (from_http_status(b"404", b""), Condition.UNREACHABLE),
        (errors.LeaderChanged(), None),
    ],
)
def test_the_error_of_a_probe_gives_the_condition(error, condition):
    assert condition_after(error) is condition


def test_only_progress_postpones_the_probe_for_a_waiting_call():
    health = Health()
    for _ in range(3):
        health.asked(10)
    health.answered(10.25, is_progress=False)
    assert health.probe_due == 11
    health.answered(10.5, is_progress=True)
    assert health.probe_due == 11.5
    health.answered(10.75, is_progress=False)
    assert health.probe_due == inf


def test_timeouts_of_callers_cause_one_probe_and_no_verdict():
    health = Health()
    for number in range(100):
        health.asked(number / 100)
        health.failed(number / 100, None)
    assert (health.is_serving, health.probe_due) == (True, 1)


def test_reads_move_first_and_writes_end_later_if_another_endpoint_serves():
    assert remedies(Health(), [probed(1.5)], seconds=4) == [WAIT, END_READS, END_READS, END_ALL]


@pytest.mark.parametrize("other", [Health(), probed(-1), probed(1.5, errors.NoLeader())])
def test_nothing_moves_to_an_endpoint_that_has_not_served_meanwhile(other):
    assert not {END_READS, END_ALL} & set(remedies(Health(), [other], seconds=5))


@pytest.mark.parametrize(("is_silent", "last"), [(False, END_READS), (True, END_ALL)])
def test_the_only_endpoint_gets_a_new_connection_and_is_then_given_up(is_silent, last):
    assert remedies(Health(), [], is_silent=is_silent) == [WAIT, WAIT, WAIT, RECONNECT, WAIT, last]


def test_an_endpoint_that_responds_late_keeps_its_work_but_gets_no_new_calls():
    health = Health()
    remedies(health, [], seconds=3)
    health.probe_ended(3.5, None)
    assert not health.is_serving
    assert remedies(health, [probed(11.5)], at=10) == [WAIT] * 5 + [END_ALL]


def test_work_moves_only_to_an_endpoint_that_is_twice_as_fast():
    other = Health()
    other.probe_sent(0)
    other.probe_ended(1.5, None)
    assert remedies(Health(), [other], seconds=3) == [WAIT, WAIT, END_READS]


def test_only_a_probe_brings_an_endpoint_back():
    health = probed(0, errors.NoLeader())
    health.asked(1)
    health.answered(1, is_progress=True)
    assert not health.is_serving
    health.probe_sent(health.probe_due)
    health.probe_ended(1, None)
    assert health.is_serving


def test_trial_connections_become_rare():
    health = probed(0, errors.NoLeader())
    times = [step / 4 for step in range(400) if health.remedy(step / 4, []) is RECONNECT]
    assert times == [0, 0.25, 0.75, 1.75, 3.75, 7.75, 15.75, 31.75, 61.75, 91.75]
