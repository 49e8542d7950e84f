"""Proposals that wait for a leader."""

import pytest

from trioetcd.actors.raft.proposals import MAX_BATCHES, MAX_BYTES, ProposalQueue

SECONDS = 7.0


def test_what_waits_is_taken_in_order_and_once():
    queue: ProposalQueue[str] = ProposalQueue(SECONDS)
    assert all(queue.add(name, 1, since=1.0) for name in "abc")
    assert queue.take_all() == [(1.0, "a"), (1.0, "b"), (1.0, "c")]
    assert queue.take_all() == []


def test_expired_proposals_are_returned_apart():
    queue: ProposalQueue[str] = ProposalQueue(SECONDS)
    queue.add("old", 1, since=0.0)
    queue.add("new", 1, since=1.0)
    assert queue.expired(SECONDS) == ["old"]
    assert queue.take_all() == [(1.0, "new")]


@pytest.mark.slow
def test_no_more_wait_than_there_is_capacity_for():
    queue: ProposalQueue[int] = ProposalQueue(SECONDS)
    assert all(queue.add(number, 1, since=0.0) for number in range(MAX_BATCHES))
    assert not queue.add(MAX_BATCHES, 1, since=0.0)
    assert [one for _, one in queue.take_all()] == list(range(MAX_BATCHES))


def test_large_proposals_fill_the_capacity_sooner_and_leave_it_again():
    queue: ProposalQueue[str] = ProposalQueue(SECONDS)
    half = MAX_BYTES // 2
    assert queue.add("first", half, since=0.0)
    assert queue.add("second", half, since=1.0)
    assert not queue.add("third", 1, since=1.0)
    assert queue.expired(SECONDS) == ["first"]
    assert queue.add("third", half, since=SECONDS)
    assert [one for _, one in queue.take_all()] == ["second", "third"]
    assert queue.add("larger than all the room", MAX_BYTES + 1, since=SECONDS)
    assert not queue.add("another", 1, since=SECONDS)
