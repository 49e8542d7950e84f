"""In the run of the last release's tests, only the skips that are excused by name pass."""

import pytest

from tests.promises import skips

SKIPPING = {
    "marker": "@pytest.mark.skip\ndef test_it(): pass",
    "call": "def test_it(): pytest.skip()",
    "fixture": "@pytest.fixture\ndef server(): pytest.skip()\ndef test_it(server): pass",
    "import": "pytest.importorskip('no_such_package')\ndef test_it(): pass",
    "no cases": "@pytest.mark.parametrize('case', [])\ndef test_it(case): pass",
    "expected failure": "@pytest.mark.xfail\ndef test_it(): assert False",
}


@pytest.mark.parametrize("kind", SKIPPING)
@pytest.mark.parametrize(("excused", "passes"), [("test_old.py", True), ("test_other.py", False)])
@pytest.mark.slow
def test_a_skip_fails_unless_it_is_excused(pytester, monkeypatch, kind, excused, passes):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makepyfile(test_old=f"import pytest\n{SKIPPING[kind]}", test_other="def test_it(): 0")
    result = pytester.runpytest_inprocess(f"--may-skip={excused}", plugins=[skips])
    assert (result.ret == pytest.ExitCode.OK) == passes
    assert ("was skipped without an excuse" in result.stdout.str()) != passes
