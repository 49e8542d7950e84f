"""The examples of each release still pass the tests that they were released with."""

from __future__ import annotations

import pytest

from tests.promises.history import RELEASES
from tests.promises.old_programs import run_tests_of

# Today's examples cover Go's etcd and the type checkers.
ON_TRIOETCD = "not 3.4 and not 3.5 and not test_types"


@pytest.mark.realtime
@pytest.mark.timeout(900)
@pytest.mark.core
@pytest.mark.parametrize("release", RELEASES)
def test_the_examples_of_a_release_behave_as_they_did(release, tmp_path):
    assert run_tests_of(release, tmp_path, "tests/examples", "-k", ON_TRIOETCD) >= 2
