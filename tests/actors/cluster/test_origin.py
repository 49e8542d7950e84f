"""Which origins belong to one history."""

from itertools import combinations

import pytest

from trioetcd.actors.cluster.origin import (
    EMPTY,
    FORGOTTEN,
    Origin,
    Relation,
    relation,
)
from trioetcd.actors.cluster.view import witnesses_needed

RESTORED, OTHER = 10, 12
SETTLED = Origin(EMPTY, 20, is_settled=True)


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (SETTLED, SETTLED, Relation.SAME),
        (SETTLED, Origin(EMPTY, 22, True), Relation.FOREIGN),
        (SETTLED, Origin(0, FORGOTTEN, True), Relation.FOREIGN),
        (SETTLED, Origin(0, 0, True), Relation.SAME),
        (Origin(RESTORED), Origin(RESTORED, 22), Relation.SAME),
        (Origin(RESTORED), Origin(OTHER), Relation.FOREIGN),
        (Origin(RESTORED), Origin(EMPTY), Relation.FOREIGN),
        (SETTLED, Origin(EMPTY, 20), Relation.SAME),
        (SETTLED, Origin(EMPTY, 22), Relation.UNPROVEN),
        (SETTLED, Origin(EMPTY), Relation.UNPROVEN),
        (SETTLED, Origin(), Relation.UNPROVEN),
        (SETTLED, Origin(RESTORED), Relation.FOREIGN),
        (Origin(0, FORGOTTEN, True), Origin(RESTORED), Relation.FOREIGN),
        (Origin(RESTORED, 20, True), Origin(RESTORED), Relation.UNPROVEN),
        (Origin(RESTORED, 20, True), Origin(EMPTY), Relation.UNPROVEN),
    ],
)
def test_both_members_find_the_same_relation(one, other, expected):
    assert relation(one, other) is relation(other, one) is expected


@pytest.mark.parametrize("voters", range(2, 8))
def test_the_witnesses_are_the_fewest_that_meet_every_quorum(voters):
    others, needed = range(1, voters), witnesses_needed(voters, has_waited=False)
    quorums = [set(some) for some in combinations(range(voters), voters // 2 + 1)]
    assert all(one & set(some) for some in combinations(others, needed) for one in quorums)
    assert any(one.isdisjoint(others[: needed - 1]) for one in quorums)


@pytest.mark.parametrize("voters", range(2, 8))
def test_after_a_wait_the_witnesses_are_the_fewest_that_form_a_majority_with_the_member(voters):
    needed = witnesses_needed(voters, has_waited=True)
    assert 2 * needed <= voters < 2 * (needed + 1)
