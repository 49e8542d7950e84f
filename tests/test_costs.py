"""Recording a run changes the file of costs only where the run has shown something new."""

import pytest

from tests.costs import COSTS, LAST_RUN, Cost, main, merge, read_costs, write_costs

CASE = "tests/test_a.py::test_b[two words::and  ~more]"


def line(outcome: str, seconds: float, case: str = CASE) -> str:
    return f"12:00:00\t{outcome}\t{seconds}\t0.10\t{case}"


@pytest.mark.parametrize(
    ("before", "outcome", "seconds", "after"),
    [
        (None, "passed", 0.9, None),
        (None, "passed", 7.6, Cost(8)),
        (None, "failed", 600, None),
        (Cost(10), "passed", 14, Cost(10)),
        (Cost(10), "passed", 20, Cost(20)),
        (Cost(10), "passed", 0.2, None),
        (Cost(10), "skipped", 0, Cost(10)),
        (Cost(1), "passed", 0.9, Cost(1)),
        (Cost(10, is_estimate=True), "passed", 11, Cost(11)),
    ],
)
def test_a_measurement_is_merged(before, outcome, seconds, after):
    costs = {CASE: before} if before else {}
    merge(costs, [line(outcome, seconds)])
    assert costs.get(CASE) == after


def test_the_file_is_read_as_it_was_written(tmp_path):
    (tmp_path / "tests").mkdir()
    costs = {CASE: Cost(12345, is_estimate=True), "tests/a.py::Class::test_c": Cost(1)}
    write_costs(tmp_path, costs)
    assert read_costs(tmp_path) == costs


@pytest.fixture
def checkout(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]")
    pytester.mkdir("tests")
    pytester.mkdir("build")
    pytester.makepyfile(
        test_a="def test_old(): pass\ndef test_new(): pass",
        test_torch="import pytest\npytest.importorskip('no_such_package')",
    )
    cases = "a.py::test_old", "a.py::test_gone", "gone.py::test_it", "torch.py::test_it"
    write_costs(pytester.path, {f"test_{case}": Cost(5) for case in cases})
    (pytester.path / LAST_RUN).write_text(line("passed", 3, "test_a.py::test_new"))
    return pytester.path


@pytest.mark.slow
def test_the_command_adds_new_cases_and_removes_only_those_that_are_gone(checkout):
    main([LAST_RUN])
    kept = {"test_a.py::test_old": Cost(5), "test_torch.py::test_it": Cost(5)}
    assert read_costs(checkout) == {"test_a.py::test_new": Cost(3), **kept}


@pytest.mark.slow
@pytest.mark.parametrize("run", [LAST_RUN, "missing.tsv"])
def test_nothing_is_recorded_from_a_missing_run_or_a_broken_suite(checkout, run):
    (checkout / "test_a.py").write_text("def test_old(:")
    before = (checkout / COSTS).read_text()
    with pytest.raises(SystemExit, match=r"cannot be collected|Expected the files of runs"):
        main([run])
    assert (checkout / COSTS).read_text() == before
