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


def test_trial_connections_are_frequent_again_after_a_minute_without_any():
    for again, pause in ((59, 0.5), (60, 0.25)):
        health = probed(0, errors.NoLeader())
        found = [health.remedy(now, []) for now in (0, again, again + pause - 0.1, again + pause)]
        assert found == [RECONNECT, RECONNECT, WAIT, RECONNECT]


def test_no_trial_connection_is_made_next_to_a_serving_endpoint_or_without_a_connection():
    assert probed(0, errors.NoLeader()).remedy(9, [Health()]) is WAIT
    assert probed(0, errors.Unseen("closed")).remedy(9, []) is WAIT


def test_a_trial_connection_that_serves_ends_the_trouble():
    health = probed(0, errors.NoLeader())
    assert (health.is_troubled, health.reason) == (True, str(errors.NoLeader()))
    health.reconnected(5)
    assert (health.is_serving, health.is_troubled, health.reason) == (True, False, "")
    assert probed(5, errors.NoLeader()).is_outdone_by(health, 5)


def test_work_leaves_a_refusing_endpoint_even_for_a_slow_one():
    health, other = probed(10, errors.NoLeader()), Health()
    other.probe_sent(9)
    other.probe_ended(10, None)
    found = [health.remedy(now, [other]) for now in (10.4, 10.5, 12.9, 13)]
    assert found == [WAIT, END_READS, END_READS, END_ALL]


def test_an_endpoint_is_not_alone_in_trouble_if_the_others_only_fail_less():
    health, other = probed(0, errors.MemberDiskFull()), probed(1, errors.NoLeader())
    assert health.is_outdone_by(other, 2)
    assert not other.is_outdone_by(probed(1, errors.NoLeader()), 2)
    assert not health.is_alone_in_trouble(2, [other])


@pytest.mark.parametrize(("begin", "due"), [(Health.asked, 11), (Health.stream_opened, 14)])
def test_the_oldest_work_decides_when_to_probe_and_each_probe_restarts_the_wait(begin, due):
    health = Health()
    begin(health, 10)
    begin(health, 10.5)
    assert (health.probe_due, health.requests + health.streams) == (due, 2)
    health.probe_sent(20)
    health.probe_ended(20.5, None)
    assert (health.probe_due, health.reason) == (due + 10, "")
    health.want_probe(20.75)
    health.want_probe(30)
    assert health.probe_due == 20.75


@pytest.mark.parametrize(
    ("error", "due", "condition"),
    [
        (None, 11, Condition.SERVING),
        (errors.PermissionDenied(), inf, Condition.SERVING),
        (errors.TooManyRequests(), 11, Condition.SERVING),
        (errors.Unseen("closed"), 10.5, Condition.SERVING),
        (errors.LeaderChanged(), 10.5, Condition.SERVING),
        (errors.NoLeader(), 10.5, Condition.LEADERLESS),
    ],
)
def test_a_failed_call_is_a_verdict_only_if_the_member_says_so(error, due, condition):
    health = Health()
    health.asked(10)
    health.failed(10.5, error)
    assert (health.requests, health.probe_due, health.condition) == (0, due, condition)
    assert health.reason == ("" if health.is_serving else str(error))


@pytest.mark.parametrize("error", [errors.LeaderChanged(), errors.CallTimeout(maybe_sent=True)])
def test_a_probe_that_proves_nothing_is_repeated(error):
    health = probed(10, error)
    assert (health.is_serving, health.probe_due) == (True, 11)


def test_probes_of_a_failed_endpoint_slow_down_and_are_sent_only_on_demand():
    health = Health()
    for now, pause in ((10, 0.1), (12, 0.5), (30, 1)):
        health.probe_sent(now)
        health.probe_ended(now, errors.NoLeader())
        assert health.probe_due == inf
        health.asked(now + 5)
        health.answered(now + 5, is_progress=False)
        assert health.probe_due == now + pause


def test_an_overdue_probe_means_nothing_while_calls_get_through():
    for progress_at, is_troubled in ((10, True), (10.5, False)):
        health = Health()
        health.asked(9)
        health.probe_sent(10)
        health.answered(progress_at, is_progress=True)
        health.probe_overdue(12, 2, False)
        assert (health.is_troubled, bool(health.reason)) == (is_troubled, is_troubled)


@pytest.mark.parametrize("work", [None, Health.asked, Health.stream_opened])
def test_others_are_probed_when_trouble_begins_and_while_work_is_stuck(work):
    health = Health()
    if work:
        work(health, 0)
    assert not health.needs_comparison(10)
    remedies(health, [], at=10, seconds=2)
    assert [health.needs_comparison(now) for now in (12.9, 13)] == [True, bool(work)]


def test_a_stalled_endpoint_stays_so_until_it_responds():
    health = Health()
    remedies(health, [], seconds=4)
    remedies(health, [], at=10, seconds=2)
    assert health.condition is Condition.STALLED
    health.probe_ended(12, None)
    assert (health.condition, "2 s" in health.reason) == (Condition.SLOW, True)


def test_slowness_never_ends_writes_and_is_forgotten_after_a_minute():
    health = Health()
    remedies(health, [], seconds=2)
    health.probe_ended(2, None)
    assert [health.remedy(now, [probed(50)]) for now in (61.9, 62)] == [WAIT, END_READS]


def test_a_refusal_before_any_probe_has_a_remedy_and_a_closed_stream_needs_no_probe():
    health = Health()
    health.stream_opened(0)
    health.streams -= 1
    assert health.probe_due == inf
    health.note_error(1, errors.NoLeader())
    assert health.remedy(1, []) is RECONNECT


def test_one_second_is_no_verdict_but_such_an_endpoint_gets_no_work_from_a_stalled_one():
    other, health = probed(1.5), Health()
    remedies(other, [], at=2, seconds=1)
    assert other.is_serving
    assert remedies(health, [other, Health()], seconds=4) == [WAIT] * 4


def test_a_stalled_endpoint_loses_its_writes_however_recent_its_trouble_is():
    health = Health()
    health.probe_sent(0)
    health.probe_overdue(4, 4, False)
    assert health.remedy(4.5, [probed(4)]) is END_ALL


def test_each_probe_of_a_slow_endpoint_is_compared_by_its_own_wait():
    health, other = Health(), Health()
    remedies(health, [], seconds=2)
    other.probe_sent(2)
    other.probe_ended(2.25, None)
    assert health.is_outdone_by(other, 3)
    health.probe_sent(3)
    assert not health.is_outdone_by(other, 3)
