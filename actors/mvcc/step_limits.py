"""Step limits: work that is too large for one step of the event loop is done in slices.

The rule for every part of a member: no step of the event loop takes longer than 20 ms at 1,000,000
keys.  A step whose length grows with the request, or with the contents of the store, is cut into
slices; a single call that blocks goes to an executor.  The tests count the keys, rows and bytes of
a step.  As a measure, 1 ms is 500 to 5000 rows, or some megabytes copied.  The one exception is
the growth of the dictionaries of all keys and leases, which Python cannot slice.

Incremental work is a generator.  It yields after each slice and returns its result.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Generator, Iterator, Sequence
from typing import Any

SLICE_BYTES = 4 << 20  # of rows that one step reads, however few they are: 1 to 2 ms
SLICE_OPERATIONS = 250  # of a transaction, checked or executed in one step: 1 to 3 ms

type Slices[T] = Generator[None, None, T]


class StepLimitExceeded(Exception):
    """A request would read more keys than one step may.  Nothing was changed."""


class NeedsIncrementalRun(Exception):
    """A request is too large for one step.  Nothing was done: `work` does it in slices.

    `work` returns what the store's `apply_*` methods return.
    """

    def __init__(self, work: Slices[tuple[int, bytes]]) -> None:
        super().__init__()
        self.work = work


def run_to_end[T](work: Slices[T]) -> T:
    """Run all slices in one step, and return the result."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: T = end.value
            return result


# -- Sorting in slices


SORTED_ITEMS = 1000  # sorted in one step: less than a millisecond
SAMPLES_PER_SLICE = 16  # of SORTED_ITEMS: enough for slices of similar sizes
SAMPLES_PER_MERGE = 10
DISTRIBUTED_ITEMS = 5000  # assigned to slices in one step: 2 ms


def sort_in_slices[T](
    items: Sequence[T], values: Sequence[Any], *, descending: bool = False
) -> Iterator[list[T]]:
    """Yield `items` in the order of their `values`, in slices.

    The first slices are empty, while items are assigned.  Equal values stay in their given order,
    also when `descending`.

    This is a sample sort: a sample of the values decides where to cut, so that most slices have
    about SORTED_ITEMS items, and each slice is sorted by itself.  Sorting a million rows in one
    call takes over a second and blocks the event loop, even on a thread, because it holds the GIL.
    """
    sample = sorted(values[:: SORTED_ITEMS // SAMPLES_PER_SLICE])
    cuts = sorted(set(sample[SAMPLES_PER_SLICE::SAMPLES_PER_SLICE]))
    # Even slices lie between two cuts and are sorted. Odd slices hold the items that equal a cut,
    # which are in order already, since many items may have one value.
    shares: list[list[int]] = [[] for _ in range(2 * len(cuts) + 1)]
    for start in range(0, len(items), DISTRIBUTED_ITEMS):
        for at, value in enumerate(values[start : start + DISTRIBUTED_ITEMS], start):
            shares[bisect_left(cuts, value) + bisect_right(cuts, value)].append(at)
        yield []
    numbers = range(len(shares))
    for number in reversed(numbers) if descending else numbers:
        share = shares[number]
        if not number % 2:
            share.sort(key=values.__getitem__, reverse=descending)
        for start in range(0, len(share), SORTED_ITEMS):
            yield [items[at] for at in share[start : start + SORTED_ITEMS]]


def merge_in_slices(
    runs: list[list[bytes]], items: int = DISTRIBUTED_ITEMS
) -> Iterator[list[bytes]]:
    """Yield the keys of sorted runs in order, in slices.

    No key may occur twice.  The runs are emptied.  About `items` keys are merged at a time.
    They fit into the CPU's cache, which makes this faster than one sort.
    """
    # Each run is sampled at other places (97 is a prime), or the samples of similar runs cluster.
    spacing, per_cut = items // SAMPLES_PER_MERGE, SAMPLES_PER_MERGE
    sample = sorted(key for at, run in enumerate(runs) for key in run[at * 97 % spacing :: spacing])
    for cut in [*sample[per_cut::per_cut], None]:
        share: list[bytes] = []
        for run in runs:
            end = len(run) if cut is None else bisect_left(run, cut)
            share += run[:end]
            del run[:end]
        share.sort()
        for start in range(0, len(share), SORTED_ITEMS):
            yield share[start : start + SORTED_ITEMS]
