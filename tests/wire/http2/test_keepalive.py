"""Whose pings are too many, and when the server asks."""

import random

import pytest

from trioetcd.wire.http2.frames import Code, ConnectionFault
from trioetcd.wire.http2.limits import Budget, KeepAlive, PingMonitor

POLICY = KeepAlive(interval=100, timeout=20, min_time=5, without_stream=7200, strikes=2)


def test_two_strikes_are_forgiven() -> None:
    pings = PingMonitor(POLICY, now=0)
    for now in (0, 1, 2):
        pings.check_client_pings(1, now, has_streams=True)

    with pytest.raises(ConnectionFault) as caught:
        pings.check_client_pings(1, 3, has_streams=True)
    assert caught.value.code is Code.ENHANCE_YOUR_CALM
    assert caught.value.why == "too_many_pings"


def test_pings_of_one_chunk_count_each() -> None:
    with pytest.raises(ConnectionFault):
        PingMonitor(POLICY, now=0).check_client_pings(4, 0, has_streams=True)


def test_sending_data_resets_the_strikes() -> None:
    pings = PingMonitor(POLICY, now=0)
    for now in range(100):
        pings.check_client_pings(1, now, has_streams=True)
        pings.check_client_pings(1, now, has_streams=True)
        pings.sent()
    pings.check_client_pings(1 + POLICY.strikes, 100, has_streams=True)
    with pytest.raises(ConnectionFault):
        pings.check_client_pings(1, 100, has_streams=True)


def test_without_streams_pings_must_be_rare() -> None:
    pings = PingMonitor(POLICY, now=0)
    for n in range(3):
        pings.check_client_pings(1, n * 100, has_streams=False)

    with pytest.raises(ConnectionFault):
        pings.check_client_pings(1, 400, has_streams=False)


def test_a_silent_peer_is_pinged_once_and_is_dead_without_an_answer() -> None:
    pings = PingMonitor(POLICY, now=0)

    assert not pings.should_ping(99)
    assert pings.should_ping(100)
    assert not pings.should_ping(105)
    assert not pings.is_dead(119)
    assert pings.is_dead(120)


def test_any_input_counts_as_a_ping_ack() -> None:
    pings = PingMonitor(POLICY, now=0)
    assert pings.should_ping(100)
    pings.note_input(110)

    assert not pings.is_dead(1000)
    assert not pings.should_ping(209)
    assert pings.should_ping(210)


def test_an_interval_of_0_means_no_pings() -> None:
    assert not PingMonitor(KeepAlive(interval=0), now=0).should_ping(1e9)


def test_a_budget_is_refilled_up_to_its_size() -> None:
    budget = Budget(10, "things")
    for _ in range(10):
        budget.spend()
    budget.refill(3)
    budget.refill_share(0.1)  # one, and one more
    for _ in range(5):
        budget.spend()
    with pytest.raises(ConnectionFault, match="too many things"):
        budget.spend()
    budget.refill(1000)
    for _ in range(10):
        budget.spend()
    with pytest.raises(ConnectionFault):
        budget.spend()


def test_every_check_that_is_due_has_something_to_do():
    """Otherwise the timer would wake again and again; on a test's clock it would never end."""
    rng = random.Random(1)
    for _ in range(1000):
        policy = KeepAlive(interval=rng.uniform(0.1, 9000), timeout=rng.uniform(0.1, 30))
        pings = PingMonitor(policy, now=rng.uniform(0, 1e6))
        assert pings.should_ping(pings.next_check)
        assert pings.is_dead(pings.next_check)
