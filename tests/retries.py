"""A pytest plugin that decides whether failed tests may run once more.

A test that drives other programs in real time can be late just because the machine is busy, and
deserves a second run. A test that has seen a lost write does not: such faults are rare races, so
the second run would pass and hide the fault.

The type of the exception tells the two apart. With `--missed-deadlines=FILE`, if every failure is a
missed deadline of a `realtime` test, pytest lists those tests in the file and exits with
ONLY_DEADLINES_MISSED. `scripts/retries.sh` then runs them again.
"""

import asyncio
import queue
import subprocess
from collections.abc import Generator, Iterator
from pathlib import Path
from traceback import walk_tb

import pytest
import trio

from tests.polling import NotInTime, is_violation

ONLY_DEADLINES_MISSED = 75  # an exit status: EX_TEMPFAIL

DEADLINES = (
    NotInTime,
    TimeoutError,
    queue.Empty,  # from `get(timeout=…)`
    subprocess.TimeoutExpired,
    trio.TooSlowError,
)
# What code may be handling while it waits, or while its timeout takes effect.
PART_OF_WAITING = (
    asyncio.CancelledError,
    trio.Cancelled,
    trio.WouldBlock,
    BlockingIOError,
    ConnectionRefusedError,
)


def is_missed_deadline(error: BaseException) -> bool:
    """Whether `error` says that something was late, and hides no other failure."""
    return all(_is_timeout(one) for one in _leaves(error)) and not _hides_failure(error, set())


def _is_timeout(error: BaseException | None) -> bool:
    if isinstance(error, pytest.fail.Exception):  # pytest-timeout has no class of its own
        frames = walk_tb(error.__traceback__)
        return any(frame.f_code.co_name == "timeout_sigalrm" for frame, _ in frames)
    return isinstance(error, DEADLINES) or _is_timeout_of_call(error)


def _is_timeout_of_call(error: BaseException | None) -> bool:
    # Imported here, so that not every run of pytest has to load all clients.
    from trioetcd.client.errors import MaybeApplied, NotApplied
    from trioetcd.compat.etcd3.exceptions import ConnectionTimeoutError
    from trioetcd.wire import errors

    if isinstance(error, MaybeApplied | NotApplied):  # the client's errors for any unanswered write
        return _is_timeout(error.__cause__)
    timeouts = (
        errors.DeadlineExceeded,
        errors.RequestTimeout,
        errors.TimeoutConnectionLost,
        errors.TimeoutLeaderFailure,
        errors.TimeoutLeaderTransfer,
        errors.TimeoutWaitAppliedIndex,
        ConnectionTimeoutError,
    )
    return isinstance(error, timeouts)


def _hides_failure(error: BaseException, seen: set[int]) -> bool:
    """If cleaning up after a failure times out, that failure is only the timeout's context."""
    if id(error) in seen:
        return False
    seen.add(id(error))
    cause, context = error.__cause__, error.__context__
    replaced = () if context is None or context is cause else _leaves(context)
    linked = (cause, context, *getattr(error, "exceptions", ()))
    return (
        is_violation(error)
        or not all(_is_timeout(one) or isinstance(one, PART_OF_WAITING) for one in replaced)
        or any(_hides_failure(one, seen) for one in linked if one is not None)
    )


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for one in error.exceptions:
            yield from _leaves(one)
    else:
        yield error


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--missed-deadlines",
        type=Path,
        metavar="FILE",
        help="if all failures are missed deadlines of real-time tests, list those tests in FILE "
        f"and exit with {ONLY_DEADLINES_MISSED}",
    )
    parser.addoption(
        "--all-realtime",
        action="store_true",
        help="for --missed-deadlines, count every test as a real-time test",
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Store the verdict in the report, which pytest-xdist sends to the main process."""
    report = yield
    if call.excinfo and (item.config.option.all_realtime or item.get_closest_marker("realtime")):
        report.missed_deadline = is_missed_deadline(call.excinfo.value)
    return report


def pytest_sessionfinish(session: pytest.Session) -> None:
    config = session.config
    if not config.option.missed_deadlines or hasattr(config, "workerinput"):
        return
    if session.exitstatus != pytest.ExitCode.TESTS_FAILED or session.shouldfail:
        return  # after `-x`, a second run would leave out the tests that have not run at all
    stats = config.pluginmanager.get_plugin("terminalreporter").stats
    failures = [*stats.get("failed", ()), *stats.get("error", ())]
    # The reports of collection errors and of crashed workers have no verdict.
    if failures and all(getattr(report, "missed_deadline", False) for report in failures):
        tests = sorted({report.nodeid for report in failures})
        config.option.missed_deadlines.write_text("".join(f"{test}\n" for test in tests), "utf-8")
        session.exitstatus = ONLY_DEADLINES_MISSED
