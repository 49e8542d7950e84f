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

# These take minutes each, so they run with the scheduled cases.
LONG = ("tests/cli/ctl/doctor/advice", "tests/client/contract/test_every_point.py")

# Internal names that the tests use and that have changed since, as replacements of text.  Prefer
# this list to the next one, because the tests keep running.
RENAMED = {
    'compaction, as etcd does."""': 'compaction, as etcd does."""\n    has_own_limit = True',
    "export_import import IMPORTED, RECORD": "import_notes import IMPORTED, RECORD",
    "await prefixes.largest_lines(session)": "(await prefixes.contents_of(session)).lines",
    'blocking.client, "_start_lock"': 'blocking.reopening, "switch_lock"',
    "recipes.queue.producer import READ_AHEAD": "value_stream import PART_VALUES as READ_AHEAD",
    'patch("trioetcd.server.node.seams.CPULoad.is_busy", lambda _: False)': "patch.dict({})",
}
# Setups that depend on chance, also with the release itself, as replacements of text.  They must
# leave the assertions as they are.
STEADIED = {
    # A child can inherit the lock of standard error's buffer from a thread that logs.
    '"-c", FORKS + program': '"-u", "-c", FORKS + program',
    # Free pages can fill etcd's quota more than once.
    '        await fill(client, "/large/events/more/{}")\n': (
        '        while (await here.run("--endpoints", url, "reclaim")).status == 0:\n'
        '            await client.put(f"/large/events/{trio.current_time()}", VALUE)\n'
        '            await fill(client, f"/large/events/{trio.current_time()}/{{}}")\n'
    ),
}
# Tests of internals, by the beginning of their IDs.
INTERNAL = {
    "tests/cli/ctl/doctor/advice/test_coverage.py": "compares the source with the tests",
    "tests/client/bridge/test_proxy_decorators.py": "inspects annotations and private decorators",
    "tests/client/contract/test_planted.py": "edits the source",
    "tests/client/lifecycle/test_planted.py": "edits the source",
    "tests/client/recipes/queue/exploration": "drives the queue's private state machine",
}
# Wrong results, and the tests that expect them.  The changelog announces each correction.
_SETTINGS = "tests/server/config/test_node_settings.py::test_a_"
_HISTORIES = "tests/cli/ctl/doctor/advice/test_histories.py::test_a_"
CORRECTED = {
    "NodeSettings refused values with which 0.7.0 ran": [
        *(f"{_SETTINGS}wrong_time_is_refused_with_its_unit[times{case}]" for case in range(3)),
        f"{_SETTINGS}value_of_the_wrong_type_is_refused_with_its_field[NodeSettings-name-None]",
    ],
    "put_many wrote while it read a short generator, and so could skip values": [
        "tests/blocking/test_callers_thread.py::test_put_many_streams_a_cursor",
        "tests/client/recipes/queue/test_put_many.py::test_a_generator_is_written_while_it_is_read",
    ],
    "a member forgot the evidence of another history once that history's machines were silent": [
        f"{_HISTORIES}member_that_has_bootstrapped_again_keeps_either_history",
        f"{_HISTORIES}copy_from_before_the_growth_serves_alone_or_gives_way",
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
