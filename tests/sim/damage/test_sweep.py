"""A sample of the sweep; `scripts/soak/disk_damage.py` runs all of it."""

import random
from collections.abc import Iterator

import pytest

from tests.sim.checks.linearizability import Violation
from tests.sim.damage.sweep import Case, Fault, faults, run, sample
from trioetcd.actors.kernel import describe
from trioetcd.actors.wal.remainder import Remainder
from trioetcd.server.startup import disk_state

pytestmark = pytest.mark.slow

WORST_ORDER = (1, 2, 0)  # the damaged member, the one that was away, and then the intact one
PLACES = 10  # of damage that are tried; at some, 0.3.0 has noticed it, too


@pytest.mark.parametrize(
    "fault",
    [one for one in faults(3) if one.member == 1 and one[1:] != ("volume", "stale")],
    ids=str,
)
def test_a_member_with_one_damaged_file_heals(fault):
    assert run(Case((fault,), WORST_ORDER))


@pytest.mark.parametrize(("members", "count"), [(3, 15), (5, 4)])
def test_no_write_is_lost_to_two_faults(members, count):
    rng = random.Random(members)
    healed = [run(sample(members, rng)) for _ in range(count)]
    assert sum(healed) > count / 2


@pytest.mark.parametrize("kind", ["junk", "missing"])
def test_a_member_without_its_database_is_no_witness_for_one_without_its_volume(kind):
    assert run(Case((Fault(1, "volume", "missing"), Fault(2, "database", kind)), WORST_ORDER))


def test_members_wait_while_no_majority_has_an_intact_log():
    assert not run(Case((Fault(0, "log", "missing"), Fault(1, "volume", "missing")), (2, 1, 0)))


@pytest.fixture
def zeros_end_the_log(monkeypatch):
    """The fault of release 0.3.0: a zeroed sector counts as a torn end."""
    monkeypatch.setattr(Remainder, "shows_damage", lambda *_: False)
    for check in ("_shorter_than_recorded", "_entries_lacking"):
        monkeypatch.setattr(disk_state, check, lambda *_, **__: "")


def violations(database: str) -> Iterator[str]:
    """What the sweep reports for a zeroed sector at one place after the other."""
    both = Fault(1, "last segment", "zeroed"), Fault(1, "database", database)
    for seed in range(PLACES):
        try:
            run(Case(both, WORST_ORDER, seed))
        except (Violation, ExceptionGroup) as error:
            yield describe(error)


def test_the_sweep_notices_erased_records(zeros_end_the_log):
    assert any("erased intact entries" in found for found in violations(database="stale"))


def test_the_sweep_notices_a_vote_with_a_short_log(zeros_end_the_log, monkeypatch):
    monkeypatch.setattr("tests.sim.damage.sweep._require_unerased", lambda *_: None)
    assert any("writes are lost" in found for found in violations(database="zeroed"))
