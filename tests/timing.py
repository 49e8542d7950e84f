"""A pytest plugin that reports the wall time and the CPU time of the slowest test files."""

import os
from collections import Counter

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
