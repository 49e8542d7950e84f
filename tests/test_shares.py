"""The shares have about equal cost, stay within their budget, and leave no case out for ever."""

from math import ceil

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.shares import CHANGED_SECONDS, SHARE_SECONDS, deal, share

COSTS = st.lists(st.integers(1, 200), max_size=40).map(lambda all: dict(enumerate(all)))


@settings(max_examples=25)
@given(COSTS, st.integers(1, 8))
def test_each_case_is_dealt_once_and_shares_differ_by_at_most_one_case(seconds, count):
    shares = deal(seconds, count)
    assert sorted(case for one in shares for case in one) == list(seconds)
    totals = [sum(seconds[case] for case in one) for one in shares]
    assert max(totals) - min(totals) <= max(seconds.values(), default=0)


@pytest.mark.parametrize("changed_cases", [0, 3, 100, 200])
def test_all_cases_get_a_turn_within_the_budget_and_changed_cases_come_first(changed_cases):
    seconds, changed = dict.fromkeys(range(200), 30), set(range(changed_cases))
    shares = [share(number, seconds, changed) for number in range(17, 67)]
    assert set().union(*shares) == set(seconds)
    assert max(map(len, shares)) * 30 <= SHARE_SECONDS
    needed = ceil(changed_cases * 30 / CHANGED_SECONDS)
    assert changed <= set().union(*shares[:needed])
