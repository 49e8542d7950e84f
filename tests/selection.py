"""A pytest plugin that divides the tests into the quick set and the slow set.

A test belongs to the slow set if it is marked `slow` or `realtime`. Plain `pytest` runs the quick
set, `pytest -m slow` the slow set, and `pytest -m ""` both.

All cases of the slow tests would take hours. The marker `sweep` therefore names the cases of a
parametrized test that every CI run includes, and marks all its other cases `scheduled`:

    @pytest.mark.sweep(3)                   # the first case, the last, and one in the middle
    @pytest.mark.sweep("etcd-3.5", "xfs")   # the cases whose ID contains one of these texts

The marker `quick` takes the same arguments. It names the cases that stay in the quick set, and
marks the others `slow`.

Two options divide the work between N runs, and give each case exactly one number from 1 to N.
`--share=K/N` divides only the scheduled cases, and is for CI. `--part=K/N` divides all tests, and
is for the complete sweep. A case's number does not depend on which other files are collected.
"""

from argparse import ArgumentTypeError
from collections import Counter, defaultdict
from textwrap import fill
from zlib import crc32

import pytest

# All tests in these folders drive other programs in real time.
REALTIME_FOLDERS = ("tests/interop/", "tests/system/")
# The longest files run first, in this order, so that no worker is left alone with one at the end.
LONGEST = (
    "tests/cli/used_store/",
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

LEFT_OUT = pytest.StashKey[dict[str, int]]()  # the number of deselected slow tests, by folder


def pytest_addoption(parser):
    for option, purpose in (
        ("--share", "of the scheduled cases, run only the K-th of N shares"),
        ("--part", "run only the K-th of N parts of the tests"),
    ):
        parser.addoption(option, type=_fraction, default=(1, 1), metavar="K/N", help=purpose)


def _fraction(text: str) -> tuple[int, int]:
    number, _, count = text.partition("/")
    if not (number.isdecimal() and count.isdecimal() and 1 <= int(number) <= int(count)):
        raise ArgumentTypeError(f"expected K/N with K from 1 to N, such as 3/16, but got {text!r}")
    return int(number), int(count)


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
    _divide(config, items)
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


def _divide(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the cases of other shares and parts.

    The scheduled cases of a test are dealt out like cards, so that each run gets equally many.
    The other tests of a file stay together, because they share servers.
    """
    kept, others, dealt = [], [], Counter[str]()
    for item in items:
        if item.get_closest_marker("scheduled"):
            test = item.nodeid.partition("[")[0]
            dealt[test] += 1
            place = crc32(test.encode()) + dealt[test]
            fractions = [config.option.part, config.option.share]
        else:
            place = crc32(item.nodeid.partition("::")[0].encode())
            fractions = [config.option.part]
        is_kept = all(place % count + 1 == number for number, count in fractions)
        (kept if is_kept else others).append(item)
    items[:] = kept
    if others:
        config.hook.pytest_deselected(items=others)


def _folder(item):
    return "/".join(item.nodeid.partition("::")[0].split("/")[:2])


def pytest_sessionfinish(session):
    config = session.config
    if hasattr(config, "workeroutput"):  # with pytest-xdist, only the workers collect tests
        config.workeroutput["left_out"] = config.stash.get(LEFT_OUT, {})


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node, error):
    if not error:
        node.config.stash[LEFT_OUT] = node.workeroutput["left_out"]


def pytest_terminal_summary(terminalreporter, config):
    if left_out := Counter(config.stash.get(LEFT_OUT, {})):
        folders = ", ".join(f"{folder} ({count})" for folder, count in left_out.most_common())
        terminalreporter.section(f"left out: {left_out.total()} slow tests")
        terminalreporter.line(fill(f'{folders}. To include them, give pytest -m "".', 100))
