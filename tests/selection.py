"""A pytest plugin that decides which cases run, and in which order.

docs/internals/testing.md explains the markers, and which of them run when. Plain `pytest` runs the
quick set, `pytest -m slow` the slow set, and `pytest -m ""` both. CI adds `--share`, and the sweep
adds `--part`.

The markers `quick` and `core` can name a sample of a parametrized test's cases:

    @pytest.mark.core(3)                   # the first case, the last, and one in the middle
    @pytest.mark.core("etcd-3.5", "xfs")   # the cases whose ID contains one of these texts
"""

import random
from argparse import ArgumentTypeError
from collections import Counter, defaultdict
from textwrap import fill
from zlib import crc32

import pytest

from tests.costs import file_of, read_costs
from tests.promises.history import changed_files
from tests.shares import deal, share

# All tests in these folders drive other programs in real time.
REALTIME_FOLDERS = ("tests/interop/", "tests/system/")

LEFT_OUT = pytest.StashKey[dict[str, str]]()  # the summary's paragraphs, by their titles


def pytest_addoption(parser):
    for option, kind, metavar, purpose in (
        ("--share", int, "N", "as in CI: of the expensive cases, only those of share N (0: all)"),
        ("--part", _fraction, "K/N", "as in the sweep: only the K-th of N parts of the cases"),
        ("--shuffle", int, "SEED", "shuffle the files, and the cases in each file"),
    ):
        parser.addoption(option, type=kind, metavar=metavar, help=purpose)


def _fraction(text: str) -> tuple[int, int]:
    number, _, count = text.partition("/")
    if not (number.isdecimal() and count.isdecimal() and 1 <= int(number) <= int(count)):
        raise ArgumentTypeError(f"expected K/N with K from 1 to N, such as 3/16, but got {text!r}")
    return int(number), int(count)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    """Runs before `-m` selects, and before pytest groups the cases that share a fixture."""
    option = config.option
    seconds = {case: cost.seconds for case, cost in read_costs(config.rootpath).items()}
    _add_markers(items, seconds)
    config.stash[LEFT_OUT] = {}
    if option.markexpr == "not slow":
        _note(config, "slow tests", _marked(items, "slow"), 'To include them, give pytest -m "".')
    if option.share:
        _keep_share(config, items, seconds)
    if option.part:
        _keep_part(config, items, seconds)
    if option.shuffle is not None:
        random.Random(option.shuffle).shuffle(items)
    yield
    _sort_files(items, seconds if option.shuffle is None else {})


# -- Markers


def _add_markers(items, seconds):
    for item in items:
        if item.nodeid.startswith(REALTIME_FOLDERS):
            item.add_marker("realtime")
        if item.get_closest_marker("realtime"):
            item.add_marker("slow")
    quick = [item for item in items if not item.get_closest_marker("slow")]
    for item in set(_marked(quick, "quick")) - _samples(quick, "quick"):
        item.add_marker("slow")
    for item in set(_marked(items, "slow")) - _samples(items, "core"):
        if item.nodeid in seconds:
            item.add_marker("expensive")


def _marked(items, marker):
    return [item for item in items if item.get_closest_marker(marker)]


def _samples(items, marker):
    """Return the cases that the arguments of `marker` name."""
    tests = defaultdict(list)
    for item in _marked(items, marker):
        tests[item.parent, item.originalname].append(item)
    return {
        case
        for cases in tests.values()
        for case in _sample(cases, *cases[0].get_closest_marker(marker).args)
    }


def _sample(cases, *wanted):
    """If no ID matches, the sample has all cases, so that none drops out."""
    match wanted:
        case [int(count)]:
            step = (len(cases) - 1) / max(count - 1, 1)
            return [cases[round(number * step)] for number in range(count)]
    matching = [case for case in cases for text in wanted if text in case.name.partition("[")[2]]
    return matching or cases


# -- Shares, parts and order


def _keep_share(config, items, seconds):
    expensive = _marked(items, "expensive")
    costs = {item.nodeid: seconds[item.nodeid] for item in expensive}
    files = changed_files(config.rootpath)
    turn = share(config.option.share, costs, {case for case in costs if file_of(case) in files})
    waiting = [item for item in expensive if item.nodeid not in turn]
    _deselect(config, items, waiting)
    minutes = sum(costs[item.nodeid] for item in waiting) // 60
    _note(config, "expensive cases", waiting, f"They take {minutes} minutes, in other shares.")


def _keep_part(config, items, seconds):
    """A case's part depends only on its ID and on the file of costs, so all parts agree on it.

    The cheap cases of a file stay together, because they share servers.
    """
    number, count = config.option.part
    dealt = {case: index for index, part in enumerate(deal(seconds, count)) for case in part}

    def part_of(case: str) -> int:
        return dealt.get(case, crc32(file_of(case).encode()) % count) + 1

    _deselect(config, items, [item for item in items if part_of(item.nodeid) != number])


def _deselect(config, items, unwanted):
    config.hook.pytest_deselected(items=unwanted)
    unwanted = set(unwanted)
    items[:] = [item for item in items if item not in unwanted]


def _sort_files(items, seconds):
    """The longest files run first, so that no worker is left alone with one at the end."""
    files = Counter()
    for item in items:
        files[file_of(item.nodeid)] += seconds.get(item.nodeid, 0)
    places = {file: place for place, (file, _) in enumerate(files.most_common())}
    items.sort(key=lambda item: places[file_of(item.nodeid)])


# -- The summary


def _note(config, kind, items, remark):
    if folders := Counter("/".join(file_of(item.nodeid).split("/")[:2]) for item in items):
        counts = ", ".join(f"{folder} ({count})" for folder, count in folders.most_common())
        config.stash[LEFT_OUT][f"left out: {len(items)} {kind}"] = f"{counts}. {remark}"


def pytest_sessionfinish(session):
    config = session.config
    if hasattr(config, "workeroutput"):  # with pytest-xdist, only the workers collect tests
        config.workeroutput["left_out"] = config.stash.get(LEFT_OUT, {})


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node, error):
    if not error:
        node.config.stash[LEFT_OUT] = node.workeroutput["left_out"]


def pytest_terminal_summary(terminalreporter, config):
    for title, text in config.stash.get(LEFT_OUT, {}).items():
        terminalreporter.section(title)
        terminalreporter.line(fill(text, 100))
