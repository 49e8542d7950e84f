"""Divides expensive test cases into shares of about equal cost.

Pure: callers pass the seconds of each case, by its ID.
"""

from collections.abc import Container
from math import ceil

SHARE_SECONDS = 480  # of the cases that take turns, in one run of CI
CHANGED_SECONDS = 360  # of those, at most, for changed files, so that no other case waits for ever


def deal(seconds: dict[str, int], count: int) -> list[list[str]]:
    """Put each case into one of `count` shares: the longest case first, into the lightest share."""
    shares, totals = [[] for _ in range(count)], [0] * count
    for case in sorted(seconds, key=lambda case: (-seconds[case], case)):
        lightest = totals.index(min(totals))
        shares[lightest].append(case)
        totals[lightest] += seconds[case]
    return shares


def share(number: int, seconds: dict[str, int], changed: Container[str]) -> set[str]:
    """Return the cases whose turn it is. Consecutive numbers go through all cases, and repeat.

    The `changed` cases come first: if they fit into CHANGED_SECONDS, every share has all of them.
    Otherwise they take turns among themselves. The other cases get the remaining time. A case that
    is longer than its time makes its own share longer.
    """
    first = {case: cost for case, cost in seconds.items() if case in changed}
    others = {case: cost for case, cost in seconds.items() if case not in changed}
    remaining = SHARE_SECONDS - min(sum(first.values()), CHANGED_SECONDS)
    return {*_turn(number, first, CHANGED_SECONDS), *_turn(number, others, remaining)}


def _turn(number: int, seconds: dict[str, int], budget: int) -> list[str]:
    count = max(ceil(sum(seconds.values()) / budget), 1)
    return deal(seconds, count)[number % count]
