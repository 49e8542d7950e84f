"""Ids that members issue."""

import pytest

from trioetcd.actors.lease.ids import IDGenerator
from trioetcd.wire.pb.varint import RUN


def test_an_id_has_the_layout_of_etcd():
    ids = IDGenerator(0x8211F1D0F64F3269, start=0x0123456789AB)
    assert ids.next() == 0x3269_23456789AB_01
    assert ids.next() == 0x3269_23456789AB_02


def test_the_counter_carries_over_into_the_start():
    ids = IDGenerator(1, start=5)
    last = [ids.next() for _ in range(256)][-1]
    assert last == 1 << 48 | 6 << 8


def test_lease_ids_are_positive():
    ids = IDGenerator(0xFFFF, start=5)
    assert ids.next() >> 63
    assert 0 < ids.next_lease() < 1 << 63


@pytest.mark.parametrize(("member", "start"), [(1, 5), (0x10000, (1 << 40) - 1)])
def test_runs_and_single_ids_never_meet(member: int, start: int):
    ids, taken = IDGenerator(member, start), []
    for singles in (0, 1, 0, RUN - 1, RUN, 3):
        taken += [ids.next() for _ in range(singles)]
        first = ids.next_run()
        assert first % RUN == 0 < first
        taken += range(first, first + RUN)
    assert len(set(taken)) == len(taken)


def test_no_id_is_zero():
    ids = IDGenerator(0x10000, start=(1 << 40) - 1)
    assert 0 not in [ids.next() for _ in range(600)]


def test_members_and_starts_do_not_share_ids():
    given = [
        IDGenerator(member_id, start).next() for member_id in range(1, 20) for start in range(1, 20)
    ]
    assert len(set(given)) == len(given)
