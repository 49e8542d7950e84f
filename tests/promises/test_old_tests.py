"""The last release's tests that use only documented names pass on today's code.

`last_release.py` says what to do if one of them fails.
"""

from pathlib import Path

import pytest

from tests.promises.history import upgrade_steps
from tests.promises.last_release import BREAKS, PARTS, prepare
from tests.promises.old_programs import run_pytest

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def clone(tmp_path_factory) -> Path:
    return tmp_path_factory.mktemp("clone")


@pytest.fixture(scope="module")
def released(clone: Path, tmp_path_factory) -> list[str]:
    """The IDs of the released tests, which are then ready to run in `clone`."""
    return prepare(clone, tmp_path_factory.mktemp("release"))


@pytest.fixture
def run_released(clone: Path, released: list[str], monkeypatch):
    """A function that runs pytest in the clone, and returns how many cases have passed."""
    monkeypatch.setenv("PYTHONPATH", str(clone))  # some tests import their own file in a child
    return lambda *arguments: run_pytest(clone, "-ptests.promises.skips", *arguments)


@pytest.mark.core
def test_the_released_quick_tests_pass(released, run_released):
    assert run_released("-m", "not slow", *released) > 100


def test_the_released_slow_tests_pass(released, run_released):
    assert run_released("-m", "slow and not realtime", *released) > 0


@pytest.mark.realtime
@pytest.mark.parametrize("part", PARTS)
def test_the_released_real_time_tests_pass(part: str, released, run_released):
    tests = [test for test in released if test.startswith(PARTS[part])]
    assert run_released("-m", "realtime", *tests) > 0


def test_a_released_test_that_is_skipped_fails(run_released, clone: Path):
    (clone / "tests/test_skipped.py").write_text("import pytest\ndef test_it(): pytest.skip()")
    with pytest.raises(AssertionError, match="test_it was skipped without an excuse"):
        run_released("tests/test_skipped.py")


@pytest.mark.core
def test_each_break_names_a_released_test_and_a_step_of_the_changelog(released):
    for start, step in BREAKS.items():
        assert any(test.startswith(start.partition("[")[0]) for test in released), start
        assert step in upgrade_steps(), start
