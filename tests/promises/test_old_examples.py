"""The examples of the last release still pass the tests that they were released with."""

import pytest

from tests.promises.old_programs import run_released_programs

# Today's examples cover Go's etcd and the type checkers.
ON_TRIOETCD = "not 3.4 and not 3.5 and not test_types"


@pytest.mark.realtime
@pytest.mark.timeout(900)
@pytest.mark.core
def test_the_examples_behave_as_they_did(tmp_path):
    assert run_released_programs(tmp_path, "tests/examples", "-k", ON_TRIOETCD) >= 2
