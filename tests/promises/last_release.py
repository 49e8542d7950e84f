"""Prepares a checkout in which the last release's own tests run on today's package.

A commit that changes a behaviour usually changes its test too, so today's tests cannot show that
users' programs still work.  The released tests can.  If one of them fails, a promise is broken,
unless one of the four lists below explains it.  Review them when a release is added.
"""

from __future__ import annotations

import shutil
from itertools import chain
from pathlib import Path

from tests.architecture.source import ROOT
from tests.promises.history import RELEASES, unpack

LAST_RELEASE = RELEASES[-1]
# The tests of what is public, by subject.
SUBJECTS = {
    "clients": "tests/client --ignore=tests/client/recipes tests/blocking tests/compat",
    "recipes": "tests/client/recipes",
    "fixtures": "tests/testing tests/embedding tests/server/config/test_node_settings.py",
    "commands": "tests/cli --ignore=tests/cli/ctl",
    "ctl": "tests/cli/ctl",
}

# These take minutes each, so each is a case of its own.
LONG = ("tests/cli/ctl/doctor/advice", "tests/client/contract/test_every_point.py")

# Internal names that the tests use and that have changed since, as replacements of text.  Prefer
# this list to the next one, because the tests keep running.
RENAMED = {
    "ctl.monitor.prometheus": "ctl.prometheus",
    'disk_space, "_measure"': 'disk_space.meter, "_measure"',
    "lmdb_engine import has_database": "lmdb_files import has_database",
    "recipes.settings import parse_settings": "recipes.settings_parser import parse_settings",
    'replay, "_reports_of"': 'replay, "has_reliable_watches"',
    "replay._Reports.AFTER_EVENTS": "True",
    "replay._Reports.NEVER": "False",
    "util.read_progress import REST_OF_LINE": "terminal import CLEAR_LINE as REST_OF_LINE",
}
# Setups that depend on chance or on a corrected fault, as replacements of text.  They must
# leave the assertions as they are.
STEADIED = {
    # These tests need a damaged database, but `db` in their copy is intact, and salvage uses it.
    "log = home / name / LOG": '(home / name / "member/snap/db").unlink(); log = home / name / LOG',
    # No fault may be injected into a finalizer, whose log line now passes through trioetcd's code.
    "is not None and frame.f_code.co_filename.startswith(TRACED):": (
        'is not None and not frame.f_globals["__name__"].startswith(("weakref", "tests.")):'
    ),
}
# Tests of internals, by the beginning of their IDs.
INTERNAL = {
    "tests/cli/ctl/doctor/test_diagnosis.py::test_every_kind_of_long_step": "searches the source",
    "tests/cli/serve/test_startup_log.py::test_slow_checksums": "patches a former dependency",
    "tests/cli/ctl/doctor/advice/test_coverage.py": "compares the source with the tests",
    "tests/client/contract/test_planted.py": "edits the source",
    "tests/client/lifecycle/test_planted.py": "edits the source",
    "tests/client/recipes/queue/exploration": "drives the queue's private state machine",
}
# Wrong results, and the tests that expect them.  The changelog announces each correction.
CORRECTED = {
    "commands that were silent in scripts up to 0.8.0 printed their progress": [
        "tests/cli/ctl/test_long_work.py::test_work_in_many_calls_logs_its_share",
        "tests/cli/util/test_progress.py::test_only_long_work_shows_steps[verify-steps0-False]",
        "tests/cli/util/test_progress.py::test_only_long_work_shows_steps[du-steps1-False]",
    ],
    "doctor missed a member that had just been partitioned": [
        "tests/cli/ctl/doctor/advice/test_damage.py::test_a_comparison_that_a_compaction_has",
    ],
    "export --since could miss deletions after a compaction, and refused a large prefix": [
        "tests/cli/ctl/test_replay.py::test_without_reports_a_range_is_exact_or_refused",
    ],
}
EXPLAINED = [*INTERNAL, *chain(*CORRECTED.values())]

OF_THE_RELEASE = ("conftest.py", "examples", "tests")
OF_TODAY = (".venv", "actors", "deploy", "docs", "pyproject.toml", "scripts", "trioetcd", "wire")
# Today's rule for second runs, and the helpers whose errors it knows.
RETRIES = ("tests/retries.py", "tests/polling.py")


def prepare(clone: Path) -> list[str]:
    """Fill the folder `clone`, and return the options that pytest needs there."""
    unpack(LAST_RELEASE, clone, *OF_THE_RELEASE)
    for name in OF_TODAY:
        (clone / name).symlink_to(ROOT / name)
    for name in RETRIES:
        shutil.copy(ROOT / name, clone / name)
    _replace(clone, RENAMED | STEADIED)
    left_out = [f"--deselect={test}" if "::" in test else f"--ignore={test}" for test in EXPLAINED]
    return ["-p", "tests.retries", *left_out]


def _replace(clone: Path, texts: dict[str, str]) -> None:
    unused = set(texts)
    for path in clone.glob("tests/**/*.py"):
        for old, new in texts.items():
            if old in (source := path.read_text("utf-8")):
                path.write_text(source.replace(old, new), "utf-8")
                unused.discard(old)
    assert not unused, f"the tests of {LAST_RELEASE} do not contain {unused}"
