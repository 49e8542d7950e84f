"""Counts the voters that have the same data, for the verdicts of `majority.py` and `corruption.py`.

A majority is always one of all voters.  A voter that has not responded therefore counts against
every value.  Learners and replicas do not count at all, because they have copied a leader.

Pure.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping


def is_majority(members: Iterable[int], voters: Collection[int]) -> bool:
    """Whether these members include more than half of the voters."""
    return 2 * len(set(members).intersection(voters)) > len(voters)


def majority_value[T: Hashable](
    values: Mapping[int, T | None], voters: Collection[int]
) -> T | None:
    """Return the value that a majority has, if any.  A member whose value is None has none."""
    holders = defaultdict[T, list[int]](list)
    for member, value in values.items():
        if value is not None:
            holders[value].append(member)
    return next((value for value in holders if is_majority(holders[value], voters)), None)
