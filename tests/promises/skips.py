"""A pytest plugin that turns each skip into a failure, unless `--may-skip` names the test.

A released test that skips itself, as after a failed import, would no longer check its promise.
"""

import pytest


def pytest_addoption(parser):
    parser.addoption(
        "--may-skip",
        action="append",
        default=[],
        metavar="ID",
        help="let the tests be skipped whose IDs begin with this text",
    )


@pytest.hookimpl(wrapper=True, tryfirst=True)  # sees the report after all other plugins
def pytest_runtest_makereport(item):
    return _without_skip((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector):
    return _without_skip((yield), collector.config)


def _without_skip(report, config):
    if report.skipped and not report.nodeid.startswith(tuple(config.option.may_skip)):
        report.outcome = "failed"
        report.longrepr = f"{report.nodeid} was skipped without an excuse: {report.longrepr}"
        vars(report).pop("wasxfail", None)  # pytest does not count a failure that has it
    return report
