"""A test that hangs shows all its threads and tasks, and always ends."""

import pytest

from tests.architecture.source import ROOT

pytestmark = pytest.mark.slow

PRELUDE = """
import asyncio, threading, time, pytest, trio
from tests import hangs

hangs.MIN_CLEANUP_SECONDS = {cleanup_seconds}
# With two seconds between the report and the timeout, this passes on a busy machine.
hangs.REPORT_AFTER = 0.05
pytestmark = pytest.mark.timeout(2, func_only=True)
"""
EVERYWHERE = """
started = threading.Semaphore(0)

def waits_in_a_thread():
    started.release()
    time.sleep(600)

async def waits_in(library):
    started.release()
    await library.sleep(600)

async def calls(library):
    await waits_in(library)

@pytest.fixture
def threads():
    for target in (
        waits_in_a_thread, lambda: trio.run(calls, trio), lambda: asyncio.run(calls(asyncio))
    ):
        threading.Thread(target=target, daemon=True).start()
        started.acquire()

def test_hangs(threads): time.sleep(600)
def test_next(): pass
"""
OUTLASTING = {
    "swallows the timeout": """
def test_hangs():
    while True:
        try:
            time.sleep(600)
        except BaseException:
            pass
""",
    "spins": """
def test_hangs():
    while True:
        try:
            while True: sum(range(1000))
        except BaseException:
            pass
""",
    "hangs in its teardown": """
@pytest.fixture
def server():
    yield
    time.sleep(600)

def test_hangs(server): assert False
""",
}


@pytest.fixture
def run(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))

    def run(source, *arguments, cleanup_seconds=60):
        pytester.makepyfile(test_suite=PRELUDE.format(cleanup_seconds=cleanup_seconds) + source)
        plugins = "-pxdist", "-ppytest_timeout", "-ptests.hangs"
        return pytester.runpytest_subprocess(*plugins, *arguments, timeout=120)

    return run


@pytest.mark.parametrize("workers", ["0", "1"])
def test_all_threads_and_tasks_are_shown_and_the_next_test_runs(run, workers):
    result = run(EVERYWHERE, "-n", workers)
    result.assert_outcomes(failed=1, passed=1)
    report = result.stderr.str().partition("== test_suite.py::test_hangs is about")[2]
    stacks = report.split("\n-- ")
    for title, function in (
        ("Thread MainThread", "test_hangs"),
        ("Thread ", "waits_in_a_thread"),
        ("Trio task test_suite.calls", "waits_in"),
        ("asyncio task ", "waits_in"),
    ):
        assert any(one.startswith(title) and f"in {function}\n" in one for one in stacks), title


@pytest.mark.parametrize("case", OUTLASTING)
def test_a_test_that_outlasts_its_timeout_ends_the_process(run, case):
    result = run(OUTLASTING[case], cleanup_seconds=3)
    assert result.ret == 1
    assert "test_suite.py" in result.stderr.str().partition("has outlasted its timeout")[2]


def test_nothing_is_reported_about_a_test_that_has_ended(run):
    source = """
@pytest.mark.timeout(20)
def test_ends(): pass
@pytest.mark.timeout(0)
def test_takes_longer_than_the_report(): time.sleep(1.5)
"""
    result = run(source, cleanup_seconds=0)
    result.assert_outcomes(passed=2)
    assert result.stderr.str() == ""
