"""Which cases run in the quick set, in CI's shares and in the sweep's parts: none drops out."""

import re
import subprocess
from itertools import chain

import pytest

from tests import prerequisites, selection, timing
from tests.costs import Cost, write_costs
from tests.promises import history
from tests.shares import SHARE_SECONDS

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
    pytester.makeini("[pytest]\nmarkers =\n slow\n realtime\n quick\n core\n expensive")

    def run(source, *arguments):
        pytester.makepyfile(test_suite=source)
        return pytester.runpytest_inprocess(*arguments, plugins=[selection, prerequisites, timing])

    return run


@pytest.mark.parametrize(("markers", "passed"), [("not slow", 1), ("slow", 2), ("", 3)])
def test_markers_select_the_sets_and_the_summary_counts_the_rest(run, markers, passed):
    result = run(f"{SUITE}FAILING = ''", "-m", markers)
    result.assert_outcomes(passed=passed)
    assert ("left out: 2 slow tests" in result.stdout.str()) == (markers == "not slow")


@pytest.mark.parametrize("marker", ["quick", "core"])
@pytest.mark.parametrize(
    ("wanted", "sample"),
    [("1", "a"), ("3", "ace"), ("9", "abcde"), ("'b', 'e'", "be"), ("'renamed'", "abcde")],
)
def test_a_marker_names_a_sample_of_the_cases(run, pytester, marker, wanted, sample):
    source = f"""
        import pytest

        {"@pytest.mark.slow" if marker == "core" else ""}
        @pytest.mark.{marker}({wanted})
        @pytest.mark.parametrize("letter", "abcde")
        def test_table(letter): pass
    """
    record(pytester, {f"test_suite.py::test_table[{letter}]": 5 for letter in "abcde"})
    printed = run(source, "-v", "-m", "not expensive").stdout.str()
    assert re.findall(r"\[(\w)\] PASSED", printed) == list(sample)


def test_a_case_that_is_marked_slow_is_not_in_a_quick_sample(run):
    source = """
        import pytest

        @pytest.mark.quick(2)
        @pytest.mark.parametrize("letter", [*"abcd", pytest.param("e", marks=pytest.mark.slow)])
        def test_table(letter): pass
    """
    run(source, "-m", "not slow").assert_outcomes(passed=2)
    run(source, "-m", "slow").assert_outcomes(passed=3)


EVERY_KIND = """
    import pytest

    pytestmark = pytest.mark.slow

    @pytest.mark.parametrize("seed", [*range(6), "new"])
    def test_seeds(seed): pass
    @pytest.mark.core
    def test_core(): pass
    def test_cheap(): pass
"""
SEEDS = [f"test_suite.py::test_seeds[{seed}]" for seed in range(6)]
ALWAYS = [f"test_suite.py::test_{name}" for name in ("seeds[new]", "core", "cheap")]


def record(pytester, seconds):
    (pytester.path / "tests").mkdir(exist_ok=True)
    write_costs(pytester.path, {case: Cost(one) for case, one in seconds.items()})


@pytest.fixture
def collected(run, pytester):
    """A function that lists the selected cases of EVERY_KIND, whose seeds fill three shares."""
    record(pytester, dict.fromkeys([*SEEDS, "test_suite.py::test_core"], SHARE_SECONDS // 2))

    def collected(*arguments):
        return [line for line in run(EVERY_KIND, "--co", "-q", *arguments).outlines if "::" in line]

    return collected


def test_each_share_has_the_cheap_core_and_new_cases_and_the_others_take_turns(collected):
    shares = [collected(f"--share={number}") for number in (7, 8, 9)]
    assert sorted(chain(*shares)) == sorted(3 * ALWAYS + SEEDS)
    assert collected("--share=10") == shares[0]
    assert collected("--share=0") == collected()


def test_the_summary_says_what_a_share_leaves_out(run, collected):
    printed = run(EVERY_KIND, "--share=1").stdout.str()
    assert "left out: 4 expensive cases" in printed
    assert f"test_suite.py (4). They take {2 * SHARE_SECONDS // 60} minutes" in printed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "shares"),
    [
        ("# a change", 3),
        ("import os\nLIMIT = 1", 3),
        ("mark = pytest.mark.core", 1),
        ("\nfrom os import sep\n\ntype Name = str", 1),
    ],
    ids=["comment", "constant", "marker", "import and alias"],
)
def test_a_file_that_differs_from_the_last_release_comes_first(
    collected, pytester, monkeypatch, line, shares
):
    case, path = "test_other.py::test_other", pytester.path / "test_other.py"
    record(pytester, {case: 10, **dict.fromkeys(SEEDS, SHARE_SECONDS // 2 - 10)})
    path.write_text("import pytest\n@pytest.mark.slow\ndef test_other(): pass\n")
    git = [prerequisites.require_program("git"), "-c", "user.name=a", "-c", "user.email=a@b.test"]
    for words in (["init"], ["add", "."], ["commit", "-m", "the release"]):
        subprocess.run([*git, *words], env={}, check=True, capture_output=True)
    monkeypatch.setattr(history, "RELEASES", ["HEAD"])
    path.write_text(f"{path.read_text()}{line}\n")
    assert sum(case in collected(f"--share={number}") for number in (1, 2, 3)) == shares


def test_the_parts_have_each_case_once_whichever_other_files_are_collected(collected, pytester):
    before = collected("--part=1/3")
    pytester.makepyfile(test_another=EVERY_KIND)
    parts = [collected(f"--part={number}/3") for number in (1, 2, 3)]
    assert sorted(chain(*parts)) == sorted(collected())
    assert [case for case in parts[0] if "test_another" not in case] == before
    assert [len(set(part) & set(SEEDS)) for part in parts] == [2, 2, 2]


@pytest.mark.parametrize("option", ["--part=0/3", "--part=4/3", "--part=3", "--share=1/3"])
def test_a_part_or_share_that_does_not_exist_is_refused(run, option):
    assert run(EVERY_KIND, option).ret == pytest.ExitCode.USAGE_ERROR


def test_the_longest_file_runs_first_and_a_shuffle_is_repeatable(collected, pytester):
    pytester.makepyfile(test_another=EVERY_KIND)
    ordered, shuffled = collected(), collected("--shuffle=1")
    assert ordered[0] == SEEDS[0]
    assert sorted(shuffled) == sorted(ordered)
    assert ordered != shuffled == collected("--shuffle=1") != collected("--shuffle=2")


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
