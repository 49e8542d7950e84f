"""The programs in the manual of each release still print what that manual says."""

from __future__ import annotations

import pytest

from tests.promises.history import RELEASES
from tests.promises.old_programs import run_tests_of

TESTS = dict.fromkeys(RELEASES, "test_pages.py::test_the_blocks_do_what_the_pages_say")
TESTS[RELEASES[0]] = "test_documents.py"


@pytest.mark.realtime
@pytest.mark.timeout(900)
@pytest.mark.parametrize("release", RELEASES)
def test_the_programs_of_a_manual_behave_as_they_did(release, tmp_path):
    assert run_tests_of(release, tmp_path, f"tests/docs/{TESTS[release]}") >= 4
