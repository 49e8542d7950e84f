"""The simulation notices every planted bug."""

import ast

import pytest

from tests.sim.planted import BUGS
from tests.sim.planted.bug import MAX_SEEDS, search


@pytest.mark.parametrize("name", BUGS)
def test_the_bug_still_applies_to_the_source(name: str):
    sources = BUGS[name].sources()
    assert sources
    for path, source in sources.items():
        ast.parse(source, path)


@pytest.mark.slow
@pytest.mark.timeout(1500)  # if the bug is missed, all seeds run
@pytest.mark.core(8)
@pytest.mark.parametrize("name", BUGS)
def test_the_bug_is_noticed_as_the_violation_that_it_is(name: str, seed_offset: int):
    """No seed is fixed, because any change of the product changes what a seed does."""
    bug = BUGS[name]
    found = search(bug, range(seed_offset, seed_offset + MAX_SEEDS), bug.focus.split())
    assert found.noticed, f"no {bug.shows_as.__name__}; other failures: {found.others}"
