"""A member is outvoted exactly if a majority of all voters has other keys, twice."""

from collections import Counter
from itertools import product

import pytest

from trioetcd.server.integrity.differences import KEYS, Fingerprint, compare
from trioetcd.server.integrity.majority import Poll, Tally

LEADER, LEARNER = 0, 9
# What a member has written, with one letter for each revision.  None is a silent member.
HISTORIES = ("ab", "ax", "a", "abc", "abd", None)


def answer(history: str, revision: int) -> Fingerprint:
    keys = int(history[:revision], 36) if revision <= len(history) else None
    return Fingerprint(7, 1, len(history), 0, 0, 0, 0, 0, keys)


def findings_about(histories: dict[int, str | None]) -> dict[int, bool]:
    own = answer(histories[LEADER], len(histories[LEADER]))
    peers = {one: has for one, has in histories.items() if one != LEADER and has is not None}
    answers = {peer: answer(history, own.revision) for peer, history in peers.items()}
    same = {peer: compare(own, one, own, 1)[KEYS] for peer, one in answers.items()}
    poll = Poll(histories.keys() - {LEARNER}, LEADER, own.keys, answers, same)
    question = poll.second_question
    asked = poll.opponents if question else []
    return poll.findings({peer: answer(peers[peer], question.revision) for peer in asked})


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5])
def test_every_cluster_is_judged_by_its_majority(size: int):
    for voters in product(HISTORIES[:-1], *[HISTORIES] * (size - 1)):
        histories = {**dict(enumerate(voters)), LEARNER: voters[-1]}
        found = findings_about(histories)
        [(common, count)] = Counter(filter(None, voters)).most_common(1)
        if 2 * count > size and common == voters[LEADER]:
            assert found == {one: has == common for one, has in histories.items() if has}
        elif 2 * count > size:
            assert found == {LEADER: False}, voters
        elif found:  # a majority may still agree at one revision, at which the leader does not
            assert found == {LEADER: False}, voters
            starts = Counter(one[:n] for one in voters if one for n in range(1, len(one) + 1))
            agreed = [start for start, count in starts.items() if 2 * count > size]
            assert not all(map(voters[LEADER].startswith, agreed)), voters


def test_members_without_a_checksum_agree_with_nobody():
    blank = answer("a", 2)
    poll = Poll({0, 1, 2}, LEADER, 5, {1: blank, 2: blank}, {1: False, 2: False})
    assert poll.findings({1: blank, 2: blank}) == {}


def test_a_leader_without_a_checksum_is_not_contradicted_by_checksums_alone():
    same = answer("ab", 2)
    assert Poll({0, 1, 2}, LEADER, None, {1: same, 2: same}, {}).findings({}) == {}


def test_a_finding_counts_when_it_is_repeated_and_silence_changes_nothing():
    tally, outvoted = Tally(), set[int]()
    for agrees, is_outvoted, has_doubt in [
        (False, False, True),
        (True, False, False),
        (False, False, True),
        (None, False, False),
        (False, True, False),
        (None, True, False),
        (True, True, True),
        (False, True, False),
        (True, True, True),
        (True, False, False),
    ]:
        if changes := tally.note({} if agrees is None else {1: agrees}, outvoted):
            outvoted = {1} if changes[1] else set()
        assert (bool(outvoted), tally.has_doubt) == (is_outvoted, has_doubt)
