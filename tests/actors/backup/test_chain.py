"""Chains and retention, from names alone."""

import pytest

from trioetcd.actors.backup import retention
from trioetcd.actors.backup.chain import Chain
from trioetcd.actors.backup.destination import Stored
from trioetcd.actors.backup.layout import (
    GAP,
    LOG,
    ORIGIN,
    File,
    History,
    Position,
    parse_file,
    snapshot_at,
)


def at(index, term=1, time=None):
    return Position(index, term, index, index if time is None else time, "a" * 12)


def log(start, end):
    return File(LOG, *(at(one) if isinstance(one, int) else one for one in (start, end)))


def logs(*ends):
    return [log(*pair) for pair in zip(ends, ends[1:], strict=False)]  # noqa: RUF007


def chain_of(*files, sizes=None, names=()):
    files = [File(GAP, ORIGIN, at(1)), snapshot_at(at(1)), *files]
    stored = {file.name: Stored((sizes or {}).get(file, 100), 0) for file in files}
    return Chain(History(1, "0" * 8, ""), stored | dict.fromkeys(names, Stored(1, 0)))


@pytest.mark.parametrize(
    "name",
    [
        "README",
        ".DS_Store",
        f"{log(1, 2).name}.0a0b0c0d.part",
        f"{log(1, 2).name}~",
        log(2, 1).name,
        f"{at(1)}.log",
        f"{at(1)}_{at(2)}.db",
        f"0{at(1)}.db",
    ],
)
def test_foreign_files_are_no_part_of_a_chain(name):
    assert parse_file(name) is None


def test_a_late_file_of_a_deposed_leader_is_off_the_chain():
    late, next_leader = log(2, 4), log(2, at(5, term=2))
    [stretch] = chain_of(log(1, 2), late, next_leader).stretches
    assert stretch.logs == [log(1, 2), next_leader]


def test_a_merged_file_replaces_its_parts_however_many_are_left():
    for left in range(4):
        [stretch] = chain_of(*logs(1, 2, 3, 4)[left:], log(1, 4), log(4, 5)).stretches
        assert stretch.logs == logs(1, 4, 5)


def test_overlapping_merges_of_two_leaders_form_a_chain():
    [stretch] = chain_of(log(1, 6), log(4, 9)).stretches
    assert stretch.logs == [log(1, 6), log(4, 9)]


def test_a_missing_file_is_named_and_is_no_gap():
    first, second = chain_of(log(1, 2), log(3, 4)).stretches
    assert (first.end, second.missing, second.gap) == (at(2), log(2, 3), None)


def expired_through(chain, now):
    return max((file.end.index for file in retention.expired(chain, now, 10)), default=0)


def test_retention_keeps_the_snapshot_before_its_period():
    chain = chain_of(*logs(1, 10, 20, 30, 40), snapshot_at(at(20)), snapshot_at(at(40)))
    assert [expired_through(chain, now) for now in (30, 31, 50, 51, 10**9)] == [0, 10, 10, 30, 30]


def test_a_snapshot_with_a_wrong_time_removes_nothing_that_is_recent():
    behind = at(30, time=0)
    assert expired_through(chain_of(*logs(1, 20, behind, 32), snapshot_at(behind)), 25) == 0


def test_a_position_from_the_future_does_not_stop_retention():
    ahead = at(5, time=10**9)
    assert expired_through(chain_of(*logs(1, ahead, 20, 40), snapshot_at(at(20))), 40) == 5


def test_only_temporary_files_of_earlier_leaders_are_abandoned():
    old, own = (f"{snapshot_at(at(5, term)).name}.01020304.part" for term in (1, 2))
    assert retention.abandoned(chain_of(names=[old, own, "mine.part"]), 2) == [old]


def test_merges_span_no_snapshot_and_leave_the_last_file():
    chain = chain_of(*logs(*range(1, 32)), snapshot_at(at(10)))
    groups = retention.merges(chain, {at(20)}, ())
    assert [(one[0].start.index, one[-1].end.index) for one in groups] == [
        (1, 10),
        (10, 20),
        (20, 30),
    ]


def test_a_large_file_is_not_copied_for_a_few_small_ones():
    files = logs(*range(1, 13))
    assert retention.merges(chain_of(*files, sizes={files[0]: 5000}), (), ()) == [files[1:-1]]
