"""A value counts if more than half of all voters have it."""

import pytest

from trioetcd.server.integrity.counting import is_majority, majority_value

LEARNER = 9


@pytest.mark.parametrize(("voters", "needed"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)])
def test_a_majority_is_more_than_half_of_the_voters(voters: int, needed: int):
    assert is_majority(range(needed), range(voters))
    assert not is_majority([*range(needed - 1), LEARNER], range(voters))


def test_a_voter_counts_once():
    assert not is_majority([1, 1], {1, 2, 3})


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({1: 5, 2: 7, 3: 7}, 7),
        ({1: 0, 2: 0}, 0),
        ({1: 5, 2: 6, 3: 7}, None),
        ({1: 7}, None),
        ({1: 5, 2: 7, LEARNER: 7}, None),
        ({1: None, 2: None, 3: 7}, None),
        ({}, None),
    ],
)
def test_the_value_of_a_majority_of_three_voters(values: dict[int, int | None], expected):
    assert majority_value(values, {1, 2, 3}) == expected
