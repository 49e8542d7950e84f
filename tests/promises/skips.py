"""A pytest plugin that skips the deliberate breaks, and turns every other skip into a failure.

A released test that skips itself, as after a failed import, would no longer check its promise.
"""

import pytest

from tests.promises.last_release import BREAKS


def pytest_collection_modifyitems(items):
    for item in items:
        if step := _step_of(item.nodeid):
            item.add_marker(pytest.mark.skip(reason=f"see the changelog's step with {step!r}"))


@pytest.hookimpl(wrapper=True, tryfirst=True)  # sees the report after all other plugins
def pytest_runtest_makereport():
    return _without_skip((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return _without_skip((yield))


def _step_of(test: str) -> str | None:
    return next((step for start, step in BREAKS.items() if test.startswith(start)), None)


def _without_skip(report):
    if report.skipped and not _step_of(report.nodeid):
        report.outcome = "failed"
        report.longrepr = f"{report.nodeid} was skipped without an excuse: {report.longrepr}"
        vars(report).pop("wasxfail", None)  # pytest does not count a failure that has it
    return report
