"""Proposals that wait for a leader."""

from types import SimpleNamespace

import pytest

from trioetcd.actors.kernel import Reply
from trioetcd.actors.raft.proposal_queue import MAX_BATCHES, MAX_BYTES, Proposal, ProposalQueue
from trioetcd.wire.errors import RequestTimeout


def proposal(number: int, size: int = 1) -> Proposal:
    return Proposal(number, 0.0, Reply(), [bytes(size)])


def numbers_in(queue: ProposalQueue) -> list[int]:
    return [queue.take_oldest().number for _ in range(len(queue.waiting))]


def test_what_waits_is_taken_in_the_order_of_its_arrival_and_once():
    queue = ProposalQueue()
    assert all(queue.add(proposal(number)) for number in (3, 4, 2, 1))
    assert numbers_in(queue) == [1, 2, 3, 4]
    assert not queue.waiting


@pytest.mark.slow
def test_no_more_wait_than_there_is_capacity_for():
    queue = ProposalQueue()
    assert all(queue.add(proposal(number)) for number in range(MAX_BATCHES))
    assert not queue.add(proposal(MAX_BATCHES))
    assert numbers_in(queue) == list(range(MAX_BATCHES))


def test_large_proposals_fill_the_capacity_sooner_and_leave_it_again():
    queue, half = ProposalQueue(), MAX_BYTES // 2
    assert queue.add(proposal(1, half))
    assert queue.add(proposal(2, half))
    assert not queue.add(proposal(3))
    queue.take_oldest()
    assert queue.add(proposal(3, half))
    assert numbers_in(queue) == [2, 3]
    assert queue.add(proposal(4, MAX_BYTES + 1))
    assert not queue.add(proposal(5))


async def test_each_result_reaches_its_own_caller_when_others_have_ended():
    callers = [SimpleNamespace(closed=False) for _ in range(4)]
    whole = rest = Proposal(1, 0.0, Reply(), [b"a", b"b", b"c", b"d"], callers)
    for place in (0, 2):
        callers[place].closed = True
        rest = rest.without_ended_calls()
    assert rest.entries == [b"b", b"d"]
    rest.reply.answer([(1, b"B"), (2, b"D")])
    a, b, c, d = await whole.reply.wait()
    assert (type(a), b, type(c), d) == (RequestTimeout, (1, b"B"), RequestTimeout, (2, b"D"))
