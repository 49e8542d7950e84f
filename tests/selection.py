"""A pytest plugin that divides the tests into the quick set and the slow set.

A test belongs to the slow set if it is marked `slow` or `realtime`. Plain `pytest` runs the quick
set, `pytest -m slow` the slow set, and `pytest -m ""` both.

CI leaves the slow tests that are marked `scheduled` to a scheduled workflow. The marker `sweep`
names the cases of a parametrized test that stay in CI, and marks all its other cases `scheduled`:

    @pytest.mark.sweep(3)                   # the first case, the last, and one in the middle
    @pytest.mark.sweep("etcd-3.5", "xfs")   # the cases whose ID contains one of these texts

The marker `quick` takes the same arguments. It names the cases that stay in the quick set, and
marks the others `slow`.
"""

from collections import Counter, defaultdict
from textwrap import fill

import pytest

# All tests in these folders drive other programs in real time.
REALTIME_FOLDERS = ("tests/interop/", "tests/system/")
# The longest files run first, in this order, so that no worker is left alone with one at the end.
LONGEST = (
    "tests/docs/",
    "tests/deploy/",
    "tests/promises/",
    "tests/architecture/",
    "tests/cli/ctl/ui/",
    "tests/examples/",
    *REALTIME_FOLDERS,
    "tests/sim/",
    "tests/smoke/",
    "tests/fuzz/",
)
ONLY_REALTIME_FAILED = 75  # an exit status: EX_TEMPFAIL

LEFT_OUT = pytest.StashKey[dict[str, int]]()  # the number of deselected slow tests, by folder


def pytest_addoption(parser):
    parser.addoption(
        "--report-realtime-failures",
        action="store_true",
        help=f"exit with {ONLY_REALTIME_FAILED} if all failed tests are marked `realtime`",
    )


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    """Add the implied markers before `-m` selects, and count what it leaves out."""
    items.sort(key=lambda item: [not item.nodeid.startswith(folder) for folder in LONGEST])
    _keep_samples(items, "sweep", others="scheduled")
    for item in items:
        if item.nodeid.startswith(REALTIME_FOLDERS):
            item.add_marker("realtime")
        if item.get_closest_marker("realtime") or item.get_closest_marker("scheduled"):
            item.add_marker("slow")
    quick = [item for item in items if not item.get_closest_marker("slow")]
    _keep_samples(quick, "quick", others="slow")
    slow = {item for item in items if item.get_closest_marker("slow")}
    yield
    if config.option.markexpr == "not slow":
        config.stash[LEFT_OUT] = dict(Counter(map(_folder, slow)))


def _keep_samples(items, marker, *, others):
    """Add the marker `others` to the cases that the arguments of `marker` do not name."""
    tests = defaultdict(list)
    for item in items:
        if item.get_closest_marker(marker):
            tests[item.parent, item.originalname].append(item)
    for cases in tests.values():
        for case in set(cases) - _sample(cases, *cases[0].get_closest_marker(marker).args):
            case.add_marker(others)


def _sample(cases, *wanted):
    """Return the cases that stay. If no ID matches, all stay, so that none drops out."""
    match wanted:
        case [int(count)]:
            step = (len(cases) - 1) / max(count - 1, 1)
            return {cases[round(number * step)] for number in range(count)}
    matching = {case for case in cases for text in wanted if text in case.name.partition("[")[2]}
    return matching or set(cases)


def _folder(item):
    return "/".join(item.nodeid.partition("::")[0].split("/")[:2])


def pytest_sessionfinish(session):
    config = session.config
    if hasattr(config, "workeroutput"):  # with pytest-xdist, only the workers collect tests
        config.workeroutput["left_out"] = config.stash.get(LEFT_OUT, {})
    elif config.option.report_realtime_failures and _only_realtime_tests_failed(session):
        session.exitstatus = ONLY_REALTIME_FAILED


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node, error):
    if not error:
        node.config.stash[LEFT_OUT] = node.workeroutput["left_out"]


def _only_realtime_tests_failed(session):
    """The reports of collection errors and of crashed workers have no markers."""
    stats = session.config.pluginmanager.get_plugin("terminalreporter").stats
    failures = [*stats.get("failed", ()), *stats.get("error", ())]
    return session.exitstatus == pytest.ExitCode.TESTS_FAILED and all(
        "realtime" in getattr(report, "keywords", ()) for report in failures
    )


def pytest_terminal_summary(terminalreporter, config):
    if left_out := Counter(config.stash.get(LEFT_OUT, {})):
        folders = ", ".join(f"{folder} ({count})" for folder, count in left_out.most_common())
        terminalreporter.section(f"left out: {left_out.total()} slow tests")
        terminalreporter.line(fill(f'{folders}. To include them, give pytest -m "".', 100))
