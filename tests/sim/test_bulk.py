"""Seeds of bulk simulations, a few of the thousands that `scripts/simulate.py --bulk` runs."""

import pytest

from tests.sim.bulk import Bulk, simulate_bulk
from trioetcd.testing.trace import Trace
from trioetcd.wire.errors import Compacted, FutureRevision

pytestmark = pytest.mark.slow

ONE, THREE = 8, 5  # seeds of one member, and of three


@pytest.mark.parametrize("members", [1, 3])
def test_the_same_seed_is_the_same_run(members: int):
    first: list[str] = []
    second: list[str] = []
    bulk = Bulk(members=members, keys=(300,), watches=(10,), rounds=1, actions=3)
    one = simulate_bulk(3, bulk, Trace(first.append))
    other = simulate_bulk(3, bulk, Trace(second.append))
    assert first == second
    assert one == other
    assert one.operations > 5


@pytest.mark.parametrize(
    ("members", "seed"),
    [*((1, seed) for seed in range(ONE)), *((3, seed) for seed in range(THREE))],
)
def test_members_keep_what_they_promised_in_bulk(members: int, seed: int, seed_offset: int):
    """The leadership of three moves meanwhile, and no call fails of that."""
    seed += seed_offset
    try:
        outcome = simulate_bulk(seed, Bulk(members=members))
    except Exception as error:
        error.add_note(f"python scripts/simulate.py --bulk --members {members} --seed {seed}")
        raise
    # A serializable list may be ahead of a follower; `check_listings` rejects any other.
    expected = {Compacted.text, FutureRevision.text} if members > 1 else {Compacted.text}
    assert set(outcome.refusals) <= expected
