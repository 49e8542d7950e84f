"""Proposals that another member appends."""

import pytest

from trioetcd.actors.apply.operation import header_field, request_id, tag_of, wrap
from trioetcd.actors.kernel import Reply
from trioetcd.actors.raft.proposal_queue import Proposal
from trioetcd.actors.raft.proposals import (
    FORGOTTEN_SECONDS,
    MAX_GROUPS,
    ForwardedProposals,
)
from trioetcd.actors.raft.types import Entry, EntryType, Results
from trioetcd.wire.errors import RequestTimeout, TimeoutLeaderFailure
from trioetcd.wire.pb import etcdserverpb


def put(number: int, term: int = 2) -> Entry:
    request = etcdserverpb.PutRequest(key=b"key").SerializeToString()
    return Entry(EntryType.NORMAL, term, number, wrap(tag_of("put"), request, header_field(number)))


def empty(term: int) -> Entry:
    return Entry(EntryType.NORMAL, term, 100, b"")


def sent(
    proposals: ForwardedProposals, *ids: int, term: int = 2, token: int = 1, now: float = 0.0
) -> Reply[Results]:
    reply: Reply[Results] = Reply()
    proposal = Proposal(ids[0], now, reply, [put(one).data for one in ids])
    proposals.expect(token, proposal, term, now)
    return reply


async def test_a_group_is_answered_once_all_of_it_is_applied():
    proposals = ForwardedProposals(request_id)
    reply = sent(proposals, 1, 3)
    proposals.answer([put(1), put(2)], [(1, b"a"), (2, b"b")])
    assert not reply.done
    proposals.answer([put(3)], [(3, b"c")])
    assert await reply.wait() == [(1, b"a"), (3, b"c")]
    assert not proposals.groups


async def refusal(reply: Reply[Results]) -> type[Exception]:
    try:
        await reply.wait()
    except Exception as error:
        return type(error)
    raise AssertionError("it was answered")


async def test_what_a_lost_leader_was_sent_is_given_up_when_its_successor_is_heard_of():
    proposals = ForwardedProposals(request_id)
    lost, later = sent(proposals, 1), sent(proposals, 2, term=3)
    proposals.answer([put(9)], [(1, b"")])
    assert not lost.done
    proposals.answer([empty(3)], [(0, b"")])
    assert not lost.done  # that leader may have declined it
    proposals.expect_no_declines(2)
    assert await refusal(lost) is TimeoutLeaderFailure
    assert not later.done


async def test_a_leader_that_is_lost_may_have_appended_it():
    proposals = ForwardedProposals(request_id)
    kept, lost = sent(proposals, 1), sent(proposals, 2)
    proposals.expect_no_declines(2)
    proposals.answer([put(1)], [(1, b"")])
    assert await kept.wait() == [(1, b"")]
    assert not lost.done
    proposals.answer([empty(3)], [(0, b"")])
    assert await refusal(lost) is TimeoutLeaderFailure


async def test_known_results_of_an_interrupted_group_are_reported():
    proposals = ForwardedProposals(request_id)
    reply = sent(proposals, 1, 2)
    proposals.answer([put(1), empty(3)], [(1, b"a"), (0, b"")])
    proposals.expect_no_declines(2)
    first, second = await reply.wait()
    assert first == (1, b"a")
    assert isinstance(second, TimeoutLeaderFailure)


async def test_what_was_declined_is_taken_back_once():
    proposals = ForwardedProposals(request_id)
    before = sent(proposals, 1, token=7)
    together = [sent(proposals, 2, 3, token=8, now=5.0), sent(proposals, 4, token=8, now=6.0)]
    sent(proposals, 5, token=9)
    returned = proposals.take_declined(8)
    assert [one.reply for one in returned] == together
    assert [one.since for one in returned] == [5.0, 6.0]
    assert returned[0].entries == [put(2).data, put(3).data]
    assert proposals.take_declined(8) == []
    proposals.answer([put(1), put(2)], [(1, b""), (2, b"")])
    assert before.done
    assert not together[0].done


async def test_what_a_lost_leader_has_passed_on_in_time_is_answered():
    proposals = ForwardedProposals(request_id)
    reply = sent(proposals, 1)
    proposals.answer([put(1), empty(3)], [(5, b""), (0, b"")])
    assert await reply.wait() == [(5, b"")]


async def test_waiting_callers_are_refused_when_the_state_is_replaced():
    proposals = ForwardedProposals(request_id)
    reply = sent(proposals, 1)
    proposals.give_up()
    assert await refusal(reply) is RequestTimeout
    assert not proposals.groups


@pytest.mark.slow
def test_the_oldest_are_forgotten_beyond_the_limit():
    proposals = ForwardedProposals(request_id)
    sent(proposals, MAX_GROUPS + 9, now=-FORGOTTEN_SECONDS)
    for number in range(1, MAX_GROUPS + 2):
        sent(proposals, number)
    assert len(proposals.groups) == MAX_GROUPS
    proposals.answer([put(1)], [(1, b"")])  # no caller waits for it
    assert len(proposals.groups) == MAX_GROUPS
