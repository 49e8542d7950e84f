"""pytest's fixtures, in tests that are async and in others."""

import asyncio
import json
import time
import urllib.request

import pytest
import trio

import trioetcd.aio
from trioetcd.client import BarrierHeld, LeaseLost, put
from trioetcd.testing import serve
from trioetcd.wire.errors import KeyNotProvided
from trioetcd.wire.pb import etcdserverpb

HOUR = 3600


@pytest.mark.slow
async def test_in_trio(etcd, etcd_client):
    await etcd_client.put("a", "1")
    assert (await etcd_client.maintenance.status()).member_id == etcd.member_id
    async with etcd.client() as other:
        assert (await other.get("a")).text == "1"


@pytest.mark.slow
async def test_an_hour_takes_no_time(etcd_client, autojump_clock):
    lease_id, _ = await etcd_client.grant_lease(HOUR)
    await etcd_client.put("a", "1", lease_id=lease_id)
    began, real = trio.current_time(), time.monotonic()
    await trio.sleep(HOUR - 10)
    assert await etcd_client.get("a") is not None
    async with etcd_client.watch("a") as batches:
        assert (await anext(batches)).events[0].is_delete
    assert HOUR <= trio.current_time() - began < HOUR + 10
    assert time.monotonic() - real < 20


@pytest.mark.slow
async def test_a_cluster_survives_its_leader(etcd_cluster, autojump_clock):
    async with etcd_cluster.client() as client:
        await client.put("a", "1")
        await etcd_cluster.stop(etcd_cluster.leader)
        assert len(etcd_cluster) == 2
        await etcd_cluster.wait_leader()
        assert (await client.get("a")).text == "1"
        await client.put("a", "2")


@pytest.mark.slow
async def test_a_write_waits_for_the_next_leader(etcd_cluster, autojump_clock):
    """Its member knows that the leader is lost: what it would send there would be lost, too."""
    followers = [one for one in etcd_cluster if one is not etcd_cluster.leader]
    await etcd_cluster.stop(etcd_cluster.leader)
    for number, member in enumerate(followers):
        async with member.client() as client:
            await client.put(f"{number}", "1")
            assert (await client.get(f"{number}")).text == "1"


@pytest.mark.slow
def test_in_a_program_that_is_not_async(etcd, etcd_client):
    etcd_client.put("a", "1")
    assert etcd_client.get("a").text == "1"
    assert etcd_client.txn(then=[put("b", "2")]).succeeded
    assert etcd_client.maintenance.status().is_leader
    assert etcd_client.cluster.members()[0].client_urls == (etcd.url,)
    with urllib.request.urlopen(f"{etcd.url}/health", timeout=10) as page:
        assert json.load(page)["health"] == "true"
    with pytest.raises(KeyNotProvided):
        etcd_client.put("", "x")


def test_any_method_is_called_by_its_path(etcd_client):
    request = etcdserverpb.RangeRequest(key=b"a")
    answer = etcd_client.call("/etcdserverpb.KV/Range", request, etcdserverpb.RangeResponse)
    assert answer.count == 0


@pytest.mark.slow
def test_blocks_and_loops_are_those_of_any_program(etcd_client):
    with etcd_client.watch(prefix="jobs/") as batches:
        for number in range(3):
            etcd_client.put(f"jobs/{number}", "x")
        assert next(batches).events[0].key == b"jobs/0"
    assert [len(page) for page in etcd_client.pages("jobs/", page_keys=2)] == [2, 1]
    with etcd_client.cache("jobs/") as jobs:
        assert (len(jobs), jobs["jobs/1"].text, "jobs/7" in jobs) == (3, "x", False)
    queue = etcd_client.queue("q")
    queue.put("1")
    with queue.take() as job:
        assert job.text == "1"


@pytest.mark.slow
def test_what_becomes_of_a_block_comes_out(etcd_client):
    with pytest.raises(KeyError), etcd_client.lock("a"):
        raise KeyError
    with etcd_client.lock("a") as lock:
        assert etcd_client.get(lock.key).lease_id == lock.lease.id
    assert etcd_client.leases() == []
    held = etcd_client.lock("a")
    lock = held.__enter__()
    etcd_client.delete(lock.key)
    with pytest.raises(LeaseLost):
        held.__exit__(None, None, None)
    etcd_client.barrier("gate").hold()
    with pytest.raises(BarrierHeld), etcd_client.barrier("gate").held():
        pass


@pytest.mark.slow
@pytest.mark.parametrize("error", [KeyboardInterrupt(), StopIteration()])
def test_a_job_that_was_not_done_stays_in_the_queue(etcd_client, error):
    jobs = etcd_client.queue("jobs")
    jobs.put("1")
    with pytest.raises(type(error)), jobs.take():
        raise error
    assert jobs.get() == b"1"


def test_whatever_takes_a_block_runs_over_there(etcd):
    async def hold(client):
        async with client.lock("a") as lock:
            return lock.token

    assert etcd.run(hold) > 1


@pytest.mark.slow
def test_a_cluster_on_another_thread(etcd_cluster):
    assert len(set(etcd_cluster.urls)) == 3
    etcd_cluster.client.put("a", "1")
    assert len(etcd_cluster.client.cluster.members()) == 3


@pytest.mark.slow
def test_several_servers_know_nothing_of_each_other():
    with serve() as one, serve() as other:
        one.client.put("a", "1")
        assert other.client.get("a") is None
        assert one.url != other.url


@pytest.mark.slow
def test_a_test_of_asyncio_gets_a_server_on_a_thread(pytester: pytest.Pytester):
    pytester.makeconftest(
        """
import asyncio, inspect

def pytest_pyfunc_call(pyfuncitem):  # as plugins for asyncio do
    if inspect.iscoroutinefunction(pyfuncitem.obj):
        names = pyfuncitem._fixtureinfo.argnames
        asyncio.run(pyfuncitem.obj(**{name: pyfuncitem.funcargs[name] for name in names}))
        return True
"""
    )
    pytester.makepyfile(
        """
import asyncio

async def test_ports_and_calls(etcd, etcd_client):
    etcd_client.put("a", "1")
    host, port = etcd.url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.close()
    await writer.wait_closed()
"""
    )
    pytester.runpytest_subprocess("-q").assert_outcomes(passed=1)


def test_a_stopped_servers_client_raises_an_error():
    with serve() as server:
        server.client.put("a", "1")
    with pytest.raises(RuntimeError, match="its server has stopped"):
        server.client.get("a")


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, asyncio.new_event_loop])
def test_a_server_may_block_asyncio_also_inside_trio(new_loop):
    async def program():
        with serve() as server:
            server.client.put("a", "1")
            async with trioetcd.aio.open_client(server.url) as client:
                return (await client.get("a")).text

    with asyncio.Runner(loop_factory=new_loop) as runner:
        assert runner.run(program()) == "1"


@pytest.mark.slow
def test_a_test_of_anyios_is_in_trio_where_that_is_its_backend(pytester: pytest.Pytester):
    pytester.makepyfile(
        """
import pytest
import trio, trio.testing

@pytest.fixture(params=["asyncio", "trio"])
def anyio_backend(request):
    if request.param == "asyncio":
        return request.param
    return "trio", {"clock": trio.testing.MockClock(autojump_threshold=0)}

@pytest.mark.anyio
async def test_an_hour(etcd, etcd_client, anyio_backend_name):
    if anyio_backend_name == "asyncio":
        etcd_client.put("a", "1")
        return
    lease_id, _ = await etcd_client.grant_lease(3600)
    await etcd_client.put("a", "1", lease_id=lease_id)
    await trio.sleep(3610)
    async with etcd.client() as other:
        assert await other.get("a") is None
"""
    )
    pytester.runpytest_subprocess("-q").assert_outcomes(passed=2)


RUNNERS = {
    "pytest-asyncio": "pytestmark = pytest.mark.asyncio",
    "anyio": """
pytestmark = pytest.mark.anyio

@pytest.fixture
def anyio_backend():
    return "asyncio"
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("runner", RUNNERS)
def test_a_test_of_asyncio_has_a_client_of_its_own(pytester: pytest.Pytester, runner: str):
    pytester.makepyfile(
        f"""
import asyncio
import pytest
from trioetcd.errors import LeaseLost

{RUNNERS[runner]}

@pytest.mark.parametrize("number", range(2))
async def test_client(etcd_aio_client, etcd, number):
    assert await etcd_aio_client.get("a") is None
    await etcd_aio_client.put("a", "1")
    assert etcd.client.get("a").text == "1"
    async with etcd_aio_client.watch("a") as batches:
        await etcd_aio_client.delete("a")
        assert (await anext(batches)).events[0].is_delete
    with pytest.raises(LeaseLost):
        async with etcd_aio_client.lock("b") as lock:
            await etcd_aio_client.delete(lock.key)
            await asyncio.sleep(60)
"""
    )
    options = ("-W", "error", "-o", "asyncio_default_fixture_loop_scope=function")
    pytester.runpytest_subprocess("-q", *options).assert_outcomes(passed=2)


@pytest.mark.slow
def test_a_test_of_trio_is_told_which_client_it_has(pytester: pytest.Pytester):
    pytester.makeini("[pytest]\ntrio_mode = true\n")
    pytester.makepyfile("async def test_client(etcd_aio_client): ...")
    result = pytester.runpytest_subprocess("-q", "-p", "no:asyncio")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*in a Trio test, use `etcd_client`*"])
