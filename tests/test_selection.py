"""Each test is in exactly one of the two sets, and none drops out of CI."""

import re
from itertools import chain

import pytest

from tests import prerequisites, selection, timing

SUITE = """
import pytest

def test_quick(): assert "quick" not in FAILING
@pytest.mark.slow
def test_slow(): assert "slow" not in FAILING
@pytest.mark.realtime
def test_realtime(): assert "realtime" not in FAILING
"""


@pytest.fixture
def run(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\nmarkers =\n slow\n realtime\n scheduled\n sweep\n quick")

    def run(source, *arguments):
        pytester.makepyfile(source)
        return pytester.runpytest_inprocess(*arguments, plugins=[selection, prerequisites, timing])

    return run


@pytest.mark.parametrize(("markers", "passed"), [("not slow", 1), ("slow", 2), ("", 3)])
def test_markers_select_the_sets_and_the_summary_counts_the_rest(run, markers, passed):
    result = run(f"{SUITE}FAILING = ''", "-m", markers)
    result.assert_outcomes(passed=passed)
    assert ("left out: 2 slow tests" in result.stdout.str()) == (markers == "not slow")


@pytest.mark.parametrize(
    ("wanted", "in_ci"),
    [("1", "a"), ("3", "ace"), ("9", "abcde"), ("'b', 'e'", "be"), ("'renamed'", "abcde")],
)
def test_a_sweep_keeps_some_cases_in_ci_and_schedules_the_others(run, wanted, in_ci):
    source = f"""
        import pytest

        @pytest.mark.sweep({wanted})
        @pytest.mark.parametrize("letter", "abcde")
        def test_sweep(letter): pass
    """

    def letters(markers):
        return re.findall(r"\[(\w)\] PASSED", run(source, "-v", "-m", markers).stdout.str())

    assert letters("not slow") == list(in_ci)
    assert letters("slow and scheduled") == sorted(set("abcde") - set(in_ci))


def test_the_cases_outside_a_quick_sample_are_slow_and_stay_in_ci(run):
    source = """
        import pytest

        @pytest.mark.quick(2)
        @pytest.mark.parametrize("letter", [*"abcd", pytest.param("e", marks=pytest.mark.slow)])
        def test_table(letter): pass
    """
    run(source, "-m", "not slow").assert_outcomes(passed=2)
    run(source, "-m", "slow and not scheduled").assert_outcomes(passed=3)


SWEEPS = """
    import pytest

    @pytest.mark.sweep(1)
    @pytest.mark.parametrize("number", range(8))
    def test_sweep(number): pass
    @pytest.mark.scheduled
    def test_alone(): pass
    def test_always(): pass
"""


def collected(run, *arguments):
    return [line for line in run(SWEEPS, "--co", "-q", *arguments).outlines if "::" in line]


def test_the_shares_have_each_scheduled_case_once_and_equally_many_of_a_sweep(run):
    always, scheduled = (collected(run, "-m", one) for one in ("not scheduled", "scheduled"))
    shares = [collected(run, f"--share={number}/3") for number in (1, 2, 3)]
    assert sorted(chain(*shares)) == sorted(3 * always + scheduled)
    assert sorted(sum("test_sweep[" in case for case in share) for share in shares) == [3, 3, 4]


def test_the_parts_have_each_test_once_whichever_other_files_are_collected(run, pytester):
    before = collected(run, "--part=1/3")
    pytester.makepyfile(test_another=SWEEPS)
    parts = [collected(run, f"--part={number}/3") for number in (1, 2, 3)]
    assert sorted(chain(*parts)) == sorted(collected(run))
    assert [case for case in parts[0] if "test_another" not in case] == before


@pytest.mark.parametrize("share", ["0/3", "4/3", "3"])
def test_a_share_that_does_not_exist_is_refused(run, share):
    assert run(SWEEPS, f"--share={share}").ret == pytest.ExitCode.USAGE_ERROR


@pytest.mark.parametrize(("ci", "outcome"), [("", "skipped"), ("true", "failed")])
def test_a_missing_program_skips_a_test_except_in_ci(run, monkeypatch, ci, outcome):
    monkeypatch.setenv("CI", ci)
    source = """
        import trio
        from tests.prerequisites import require_module, require_program

        async def in_nursery():
            async with trio.open_nursery():
                require_program("no-such-program")

        def test_directly(): require_program("no-such-program")
        def test_module(): require_module("no_such_package.module")
        def test_in_nursery(): trio.run(in_nursery)
    """
    result = run(source, "-ra")
    result.assert_outcomes(**{outcome: 3})
    assert "needs the program no-such-program" in result.stdout.str()
    assert "needs the Python package no_such_package" in result.stdout.str()


def test_the_slowest_files_are_listed_with_the_cpu_time_of_their_child_processes(run):
    source = """
        import subprocess, sys

        def test_child():
            spin = "import time\\nwhile time.process_time() < 0.2: pass"
            subprocess.run([sys.executable, "-S", "-c", spin], check=True)
    """
    result = run(source, "--slowest-files=1")
    [row] = [line for line in result.outlines if re.fullmatch(r" +\S+s +\S+s  \w+\.py", line)]
    assert float(row.split()[1].removesuffix("s")) >= 0.2


def test_each_finished_test_is_appended_to_the_progress_file(run, monkeypatch, tmp_path):
    monkeypatch.setenv("TRIOETCD_TEST_PROGRESS", str(progress := tmp_path / "progress"))
    run(f"{SUITE}FAILING = 'slow'")
    rows = [line.split("\t") for line in progress.read_text().splitlines()]
    assert [(outcome, test.partition("::")[2]) for _, outcome, _, _, test in rows] == [
        ("passed", "test_quick"),
        ("failed", "test_slow"),
        ("passed", "test_realtime"),
    ]
