"""The last release's tests of the clients, recipes, fixtures and commands pass on today's code.

`last_release.py` says what to do if one of them fails.
"""

from functools import partial

import pytest

from tests.promises.last_release import EXPLAINED, LONG, MAY_SKIP, SUBJECTS, prepare
from tests.promises.old_programs import run_pytest

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]


@pytest.fixture
def run_released(tmp_path, monkeypatch):
    """A function that runs pytest on the released tests, and returns how many have passed."""
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))  # their programs import the released helpers
    return partial(run_pytest, tmp_path, *prepare(tmp_path))


@pytest.mark.core
@pytest.mark.parametrize("subject", SUBJECTS)
def test_the_released_quick_tests_pass(subject: str, run_released):
    assert run_released("-m", "not slow", *SUBJECTS[subject].split()) > 100


@pytest.mark.parametrize("subject", SUBJECTS)
def test_the_released_slow_tests_pass(subject: str, run_released):
    paths = [*SUBJECTS[subject].split(), *(f"--ignore={path}" for path in LONG)]
    assert run_released("-m", "slow and not realtime", *paths) > 0


@pytest.mark.parametrize("path", LONG)
def test_the_long_released_tests_pass(path: str, run_released):
    assert run_released("-m", "not realtime", path) > 0


@pytest.mark.realtime
@pytest.mark.parametrize("subject", SUBJECTS)
def test_the_released_real_time_tests_pass(subject: str, run_released):
    assert run_released("-m", "realtime", *SUBJECTS[subject].split()) > 0


def test_a_released_test_that_is_skipped_fails(run_released, tmp_path):
    (tmp_path / "tests/test_skipped.py").write_text("import pytest\ndef test_it(): pytest.skip()")
    with pytest.raises(AssertionError, match="test_it was skipped without an excuse"):
        run_released("tests/test_skipped.py")


def test_each_explanation_names_a_released_test(tmp_path):
    prepare(tmp_path)
    for test in (*EXPLAINED, *MAY_SKIP):
        path, _, name = test.partition("[")[0].partition("::")
        assert (tmp_path / path).exists(), test
        assert not name or f"def {name}" in (tmp_path / path).read_text("utf-8"), test
