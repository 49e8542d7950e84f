"""In the run of the last release's tests, only the deliberate breaks are skipped."""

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
    monkeypatch.setattr(skips, "BREAKS", {excused: "a step"})
    result = pytester.runpytest_inprocess(plugins=[skips])
    assert (result.ret == pytest.ExitCode.OK) == passes
    assert ("was skipped without an excuse" in result.stdout.str()) != passes


@pytest.mark.slow
def test_a_deliberate_break_is_skipped_with_its_step(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setattr(skips, "BREAKS", {"test_old.py::test_broken": "Call `new`"})
    pytester.makepyfile(test_old="def test_broken(): assert False\ndef test_kept(): pass")
    result = pytester.runpytest_inprocess("-rs", plugins=[skips])
    result.assert_outcomes(passed=1, skipped=1)
    assert "the changelog's step with 'Call `new`'" in result.stdout.str()
