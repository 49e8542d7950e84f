"""An application's tests may freeze the time, and may start jobs with our fixtures."""

import pytest

from tests.client.lifecycle.process import output_of
from tests.polling import assert_in_time
from tests.prerequisites import require_module

pytestmark = pytest.mark.realtime

FROZEN = """
import asyncio, datetime, time
from concurrent.futures import ThreadPoolExecutor
import pytest, {library}

def blocking_main(url):
    with trioetcd.blocking.open_client(url) as client, client.lock("blocking", ttl=2):
        with pytest.raises(TimeoutError), trioetcd.blocking.timeout(0.1):
            client.lock("taken").acquire()
        assert not client.lock("taken").acquire(timeout=3)

async def use(opened, name):
    async with opened as client, client.lock(name, ttl=2):
        with pytest.raises(trioetcd.errors.NotAcquired):
            async with client.lock("taken", wait=3):
                pass

async def use_cluster():
    async with trioetcd.testing.open_cluster(3) as cluster, cluster.leader.client() as client:
        await client.put("a", "1")

with {freeze} as frozen:
    import trio, trioetcd.aio, trioetcd.blocking.client, trioetcd.testing
    with trioetcd.testing.serve(3) as server, server.client.lock("taken"):
        server.client.put("expires", "", ttl=1)
        with ThreadPoolExecutor(4) as pool, server.client.watch("expires") as expiry:
            uses = [
                pool.submit(blocking_main, server.url),
                pool.submit(trio.run, use, trioetcd.open_client(server.url), "trio"),
                pool.submit(asyncio.run, use(trioetcd.aio.open_client(server.url), "asyncio")),
                pool.submit(trio.run, use_cluster),
            ]
            for year in (2040, 2000):
                time.sleep(0.5)
                frozen.move_to(datetime.datetime(year, 1, 1, tzinfo=datetime.UTC))
            for one in uses:
                one.result()
            assert next(expiry).events[0].is_delete
        with next(server.client.schedule("job", every=60)) as run:
            print(time.gmtime(run.due).tm_year)
"""
FREEZES = {
    "freezegun": "freezegun.freeze_time('2020-01-01')",
    "time_machine": "time_machine.travel(1.6e9, tick=False)",
}


@pytest.mark.parametrize("library", FREEZES)
def test_timers_run_in_real_time_and_schedules_follow_the_frozen_date(library):
    require_module(library)
    try:
        printed = output_of("-c", FROZEN.format(library=library, freeze=FREEZES[library]))
    except AssertionError as error:
        printed = str(error)
    assert_in_time("no server has renewed it" not in printed, printed)  # the TTLs are short
    assert printed == "2000\n"


FROZEN_NODE = """
import asyncio, trio, trioetcd, {library}

async def use(open_node):
    async with open_node() as node, node.client() as client, client.watch("a") as changes:
        await client.put("a", "1", ttl=1)
        await anext(changes), await anext(changes)
        print(await client.get("a"))

with {freeze}:
    with trioetcd.blocking.open_node() as node, node.client() as client:
        client.put("a", "1", ttl=1)
        trio.run(use, trioetcd.open_node)
        asyncio.run(use(trioetcd.aio.open_node))
        print(client.get("a"))
"""


@pytest.mark.parametrize("library", FREEZES)
def test_embedded_members_let_keys_expire_in_real_time(library):
    require_module(library)
    program = FROZEN_NODE.format(library=library, freeze=FREEZES[library])
    assert output_of("-c", program).split() == ["None"] * 3


JOBS = """
import asyncio, pytest

@pytest.fixture
def anyio_backend():
    return "asyncio"

@pytest.fixture(autouse=True)
def leaves_nothing(etcd_server, caplog):
    yield
    assert etcd_server.client.leases() == []
    assert [r for r in caplog.get_records("teardown") if r.levelname == "ERROR"] == []

async def check(client, kind):
    ran, loop = asyncio.Event(), asyncio.get_running_loop()

    async def short():
        ran.set()

    async def endless():
        async with client.lock("lock"):
            ran.set()
            await asyncio.Future()

    plain = lambda: loop.call_soon_threadsafe(ran.set)
    client.run_on_schedule("job", locals()[kind], every=0.01, grace=0)
    await asyncio.wait_for(ran.wait(), 20)

pytestmark = pytest.mark.parametrize("kind", ["short", "endless", "plain"])

@pytest.mark.asyncio
async def test_asyncio(etcd_aio_client, kind):
    await check(etcd_aio_client, kind)

@pytest.mark.anyio
async def test_anyio(etcd_aio_client, kind):
    await check(etcd_aio_client, kind)

def test_own_loop(etcd_aio_client, kind):
    asyncio.run(check(etcd_aio_client, kind))

@pytest.mark.asyncio(loop_scope="module")
async def test_shared_loop(etcd_aio_client, kind):
    await check(etcd_aio_client, kind)
"""


def test_a_job_may_be_the_first_call_of_the_asyncio_fixture(pytester):
    pytester.makepyfile(JOBS)
    options = ("-W", "error", "-o", "asyncio_default_fixture_loop_scope=function")
    pytester.runpytest_subprocess("-q", *options, timeout=60).assert_outcomes(passed=12)


FAKE_FILES = """
import asyncio, os, pytest, trio, trioetcd

def use(client):
    with client.lock("lock"), client.watch("a") as changes:
        client.put("a", bytes(300_000))
        assert next(changes).events[0].value == bytes(300_000)
    with pytest.raises(trioetcd.errors.LeaseNotFound):
        client.revoke_lease(1)
    queue = client.queue("jobs")
    queue.put_many(["/fake"])
    worker = queue.run_worker(lambda job: open(job.text, "w").close())
    queue.wait_until_empty(30)
    worker.stop()
    assert os.path.exists("/fake")

async def use_async(opened):
    async with opened as client:
        await client.put("a", "1")
        assert await client.text("a") == "1"

@pytest.mark.parametrize("again", range(2))
def test_clients({fixtures}, again):
    from trioetcd.compat import etcd3

    use(etcd.client)
    asyncio.run(use_async(trioetcd.aio.open_client(etcd.url)))
    trio.run(use_async, trioetcd.open_client(etcd.url))
    with etcd3.client(*etcd.url.removeprefix("http://").split(":")) as client:
        assert client.delete("a")

def test_embedded_member(fs):
    with trioetcd.blocking.open_node() as node, node.client() as client:
        use(client)

def test_cluster(fs, etcd_cluster):
    use(etcd_cluster.client)

def test_afterwards(etcd_client):
    assert etcd_client.queue("jobs").put("a")
"""


@pytest.mark.parametrize("fixtures", ["etcd, fs", "fs, etcd"])
def test_clients_and_servers_work_under_pyfakefs(pytester, fixtures):
    """pyfakefs also unloads the modules that were first imported during a test."""
    require_module("pyfakefs")
    pytester.makepyfile(FAKE_FILES.format(fixtures=fixtures))
    pytester.runpytest_subprocess("-q", "--tb=short", timeout=120).assert_outcomes(passed=5)


SHARED = """
import threading, pytest

started, batches = [], []

@pytest.fixture(scope="module")
def lasting(etcd_session{size}):
    return etcd_session{size}.client.queue("lasting").run_worker(print)

def test_first(etcd_shared{size}, lasting):
    server, is_busy = etcd_shared{size}, threading.Event()
    client = server.client

    async def in_trio(client):
        return client.queue("app/jobs").run_worker(print)

    def endless(job):
        is_busy.set()
        client.queue("app/jobs").get()

    started.append(client.namespace("app/").queue("jobs").run_worker(print))
    started.append(client.run_on_schedule("tick", lambda: None, every=0.1))
    started.append(client.queue("busy").run_worker(endless, grace=0))
    started.append(server.run(in_trio))
    client.namespace("app/").watch_callback(batches.append, prefix="jobs/")
    client.queue("busy").put("a")
    assert is_busy.wait(30)
    server.stop(*server.names)

def test_second(etcd_shared{size}, lasting):
    client = etcd_shared{size}.client
    assert [job.is_running for job in started] == [False] * 4
    client.queue("app/jobs").put("mine")
    client.queue("lasting").put("theirs")
    client.queue("lasting").wait_until_empty(60)
    assert client.queue("app/jobs").get(wait=0) == b"mine"
    assert (batches, client.count_prefix("tick/")) == ([], 0)
"""


@pytest.mark.parametrize("size", ["", "_cluster"])
def test_background_work_on_a_shared_server_ends_with_its_test(pytester, size):
    pytester.makepyfile(SHARED.format(size=size))
    pytester.runpytest_subprocess("-q", timeout=120).assert_outcomes(passed=2)
