"""The programs in the last release's manual still print what that manual says."""

import pytest

from tests.promises.old_programs import run_released_programs

BLOCKS = "tests/docs/test_pages.py::test_the_blocks_do_what_the_pages_say"


@pytest.mark.realtime
@pytest.mark.timeout(900)
def test_the_programs_of_the_manual_behave_as_they_did(tmp_path):
    assert run_released_programs(tmp_path, BLOCKS) >= 4
