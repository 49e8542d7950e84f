"""Measures the prefix that two keys, or two lines, have in common."""

from itertools import compress, count
from operator import ne


def common_length[Text: (str, bytes)](one: Text, other: Text) -> int:
    """The length of the longest prefix that both have."""
    differences = compress(count(), map(ne, one, other, strict=False))
    return next(differences, min(len(one), len(other)))
