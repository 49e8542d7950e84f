"""Only a missed deadline earns a second run. `test_ci_scripts.py` shows the second run itself."""

import asyncio
import inspect
import subprocess
from itertools import repeat
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests import retries
from tests.interop.etcd_programs import EtcdFailed, EtcdLate
from tests.interop.processes import DIFFERENT_DATA
from tests.polling import NotInTime, late_means, retry, until
from tests.retries import ONLY_DEADLINES_MISSED, is_missed_deadline
from tests.seams import open_client
from tests.sim.checks.final_checks import Findings
from tests.sim.checks.history import WatchRecord
from tests.sim.checks.serializability import log_of
from tests.sim.checks.violations import Divergence, LostWrite, MissedEvent
from tests.sim.workloads.client import UNRECORDED, event_of
from tests.system.cluster import Cluster, cluster_of
from tests.system.load import Load
from trioetcd import errors
from trioetcd.server.integrity import comparison
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.pb import mvccpb


def group(*members: Exception) -> Exception:
    return ExceptionGroup("", members)


def chained(error: Exception, *, cause=None, context=None) -> Exception:
    error.__cause__, error.__context__ = cause, context
    return error


@pytest.mark.parametrize(
    ("error", "is_late"),
    [
        (NotInTime("a lost write"), True),
        (EtcdLate(), True),
        (subprocess.TimeoutExpired("etcd", 1), True),
        (group(NotInTime(), group(trio.TooSlowError())), True),
        (chained(NotInTime(), context=TimeoutError()), True),
        (AssertionError("not within 60 s: TimeoutError"), False),
        (pytest.fail.Exception("Timeout (>1s) from pytest-timeout."), False),
        (EtcdFailed(), False),
        (group(NotInTime(), group(LostWrite())), False),
        (chained(LostWrite(), cause=NotInTime()), False),
        (chained(NotInTime(), cause=group(AssertionError())), False),
        (chained(TimeoutError(), context=KeyError()), False),
        (group(chained(TimeoutError(), context=chained(NotInTime(), context=LostWrite()))), False),
        (chained(group(NotInTime()), context=LostWrite()), False),
    ],
)
def test_the_types_of_an_error_and_of_all_errors_behind_it_decide(error, is_late):
    assert is_missed_deadline(error) == is_late


async def test_real_timeouts_are_missed_deadlines(autojump_clock):
    async def in_nursery():
        with trio.fail_after(1):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(trio.sleep_forever)

    async with open_client("http://server:1", network=MemoryNetwork(), timeout=1) as client:
        for wait in (
            in_nursery,
            lambda: until(lambda: False, 1),
            lambda: retry(Mock(side_effect=errors.NoLeader), errors.NoLeader, 0),
            lambda: client.get("a"),
            lambda: client.put("a", "1"),
        ):
            with pytest.raises((trio.TooSlowError, NotInTime, errors.NoAnswer)) as raised:
                await wait()
            assert is_missed_deadline(raised.value)


async def test_a_late_cleanup_does_not_hide_the_failed_check_of_a_condition(autojump_clock):
    async def condition():
        try:
            raise LostWrite
        finally:
            await trio.sleep_forever()

    with pytest.raises(LostWrite):
        await until(condition, 1)


def test_a_timeout_of_asyncio_is_a_missed_deadline():
    with pytest.raises(TimeoutError) as raised:
        asyncio.run(asyncio.wait_for(asyncio.Event().wait(), 0.001))
    assert is_missed_deadline(raised.value)


@pytest.mark.parametrize(
    ("response", "error"),
    [((4, 222), Divergence), ((5, 222), Divergence), (errors.RequestTimeout(), NotInTime)],
)
async def test_members_that_never_agree_are_not_late(response, error, autojump_clock):
    members = [Mock(hash=AsyncMock(side_effect=repeat(one))) for one in [(5, 111), response]]
    with pytest.raises(error):
        await Cluster.alike(Mock(running=members), 1)


async def test_a_watch_that_lacks_its_last_event_is_not_late(autojump_clock):
    load = Load(Mock(alike=AsyncMock()), seed=1)
    load.notes.watches.append(WatchRecord(1, UNRECORDED, UNRECORDED + b"z"))
    put = mvccpb.KeyValue(key=UNRECORDED, value=b"v", mod_revision=2, create_revision=2, version=1)
    events = [event_of(mvccpb.Event(kv=put))]
    findings = Findings(load.notes, log_of(events), [events], [(2, -1, 111)])
    load._gather = AsyncMock(return_value=findings)
    with pytest.raises(MissedEvent):
        await load.judge()


async def test_a_wait_can_declare_its_timeout_a_loss(autojump_clock):
    with pytest.raises(LostWrite) as raised, late_means(LostWrite):
        await until(lambda: False)
    assert not is_missed_deadline(raised.value)


async def test_a_report_of_different_data_outweighs_a_timeout(tmp_path):
    async def run() -> None:
        async with cluster_of("trioetcd", tmp_path, size=0) as cluster:
            member = await cluster.add("m")
            member.process = Mock()
            member.home.mkdir()
            (member.home / "log").write_text(f'{{"msg":"{DIFFERENT_DATA}"}}')
            raise NotInTime

    assert f'"{DIFFERENT_DATA}"' in inspect.getsource(comparison)
    with pytest.RaisesGroup(Divergence):
        await run()


SUITE = """
import pytest

@pytest.fixture
def late_teardown():
    yield
    raise TimeoutError

@pytest.mark.realtime
def test_late(): raise TimeoutError
@pytest.mark.realtime
def test_wrong(late_teardown): assert False
def test_unmarked(): raise TimeoutError
"""


@pytest.mark.parametrize(
    ("arguments", "status"),
    [
        (["-k", "test_late"], ONLY_DEADLINES_MISSED),
        (["-k", "test_late or test_wrong"], 1),
        (["-k", "test_unmarked"], 1),
        (["-k", "test_unmarked", "--all-realtime"], ONLY_DEADLINES_MISSED),
        (["-x"], 1),
    ],
)
def test_any_other_failure_prevents_the_second_run(pytester, monkeypatch, arguments, status):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\nmarkers = realtime")
    pytester.makepyfile(SUITE)
    options = ["--missed-deadlines=list", "--tb=no", *arguments]
    assert pytester.runpytest_inprocess(*options, plugins=[retries]).ret == status


THREAD = """
import threading
from tests.sim.checks.violations import LostWrite

def test_thread():
    def check(): raise {error}
    (thread := threading.Thread(target=check)).start()
    thread.join()
    {ending}
"""


@pytest.mark.slow
@pytest.mark.parametrize("error", ["AssertionError", "LostWrite"])
@pytest.mark.parametrize("ending", ["pass", "raise TimeoutError"])
def test_a_failed_check_in_a_thread_is_final(pytester, pytestconfig, monkeypatch, error, ending):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    filters = "\n    ".join(["always", *pytestconfig.getini("filterwarnings")])
    pytester.makeini(f"[pytest]\nfilterwarnings = {filters}")
    pytester.makepyfile(THREAD.format(error=error, ending=ending))
    options = ["--missed-deadlines=list", "--all-realtime", "--tb=no"]
    assert pytester.runpytest_inprocess(*options, plugins=[retries]).ret == 1
