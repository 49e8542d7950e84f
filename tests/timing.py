"""A pytest plugin that reports the wall time and the CPU time of the slowest test files.

If the variable TRIOETCD_TEST_PROGRESS names a file, a line is appended to it for each finished
test, with these fields between tabs: time of day, outcome, wall seconds, CPU seconds and test ID.
"""

import os
import time
from collections import Counter, defaultdict

import pytest

_CPU_SECONDS_SO_FAR = pytest.StashKey[float]()


def pytest_addoption(parser):
    parser.addoption(
        "--slowest-files",
        type=int,
        default=0,
        metavar="N",
        help="show the wall time and the CPU time of the N slowest files",
    )


def pytest_configure(config):
    # Removed from the environment, so that workers and nested runs of pytest add no lines.
    if path := os.environ.pop("TRIOETCD_TEST_PROGRESS", None):
        path = os.path.abspath(path)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        config.pluginmanager.register(_Progress(path))


class _Progress:
    """Appends a line to a file after the setup, call and teardown of each test."""

    def __init__(self, path):
        self._path = path
        self._reports = defaultdict(list)  # of the running tests

    def pytest_runtest_logreport(self, report):
        self._reports[report.nodeid].append(report)
        if report.when in ("setup", "call"):  # the report of a crashed worker has neither
            return
        reports = self._reports.pop(report.nodeid)
        outcome = next((one.outcome for one in reports if not one.passed), "passed")
        wall = sum(one.duration for one in reports)
        cpu = sum(getattr(one, "cpu_seconds", 0) for one in reports)
        with open(self._path, "a", encoding="utf-8") as file:
            file.write(
                f"{time.strftime('%X')}\t{outcome}\t{wall:.2f}\t{cpu:.2f}\t{report.nodeid}\n"
            )


def _cpu_seconds():
    """Return the CPU time of this process, and of the child processes that it has waited for."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item):
    item.stash[_CPU_SECONDS_SO_FAR] = _cpu_seconds()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Store the CPU time in the report, which pytest-xdist sends to the main process."""
    report = yield
    before, item.stash[_CPU_SECONDS_SO_FAR] = item.stash[_CPU_SECONDS_SO_FAR], _cpu_seconds()
    report.cpu_seconds = item.stash[_CPU_SECONDS_SO_FAR] - before
    return report


def pytest_terminal_summary(terminalreporter, config):
    if not config.option.slowest_files:
        return
    wall, cpu = Counter(), Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if hasattr(report, "cpu_seconds"):
                wall[report.fspath] += report.duration
                cpu[report.fspath] += report.cpu_seconds
    terminalreporter.section("slowest files")
    terminalreporter.line(f"{'wall':>8} {'CPU':>8}")
    for path, seconds in wall.most_common(config.option.slowest_files):
        terminalreporter.line(f"{seconds:7.1f}s {cpu[path]:7.1f}s  {path}")
    terminalreporter.line(f"{wall.total():7.1f}s {cpu.total():7.1f}s  all files")
