"""asyncio programs: the same client, in whatever loop."""

import asyncio
from contextlib import asynccontextmanager

import pytest
import trio

import trioetcd.aio
from trioetcd import STM, LeaseLost, open_client
from trioetcd.aio import trio_asyncio
from trioetcd.client import put
from trioetcd.testing import serve
from trioetcd.wire.errors import KeyNotProvided, QuotaExceeded
from trioetcd.wire.pb import etcdserverpb

pytestmark = pytest.mark.quick("trioetcd-", "3.5-uvloop")

LOOPS = {
    "asyncio": asyncio.SelectorEventLoop,
    "inside Trio": None,
}
if hasattr(asyncio, "ProactorEventLoop"):  # Windows has no uvloop
    LOOPS["proactor"] = asyncio.ProactorEventLoop
else:
    import uvloop

    LOOPS["uvloop"] = uvloop.new_event_loop


@pytest.fixture(params=LOOPS)
def asyncio_run(request):
    """Runs a coroutine function in such a loop."""

    def run_in_loop(main):
        with asyncio.Runner(loop_factory=LOOPS[request.param]) as runner:
            return runner.run(main())

    async def run(main):
        if request.param == "inside Trio":
            async with trio_asyncio.open_loop():
                return await trio_asyncio.aio_as_trio(main)()
        return await trio.to_thread.run_sync(run_in_loop, main)

    return run


@pytest.fixture
async def program(url, asyncio_run):
    """Runs a function of an asyncio client, in asyncio."""

    async def run(function):
        async def main():
            async with trioetcd.aio.open_client(url) as client:
                return await asyncio.wait_for(function(client), 20)

        return await asyncio_run(main)

    return run


@pytest.mark.slow
async def test_calls_are_awaited(program):
    async def main(client):
        first = await client.put("a", "1")
        done = await client.txn(then=[put("b", "2")])
        assert done.revision == first.revision + 1
        assert [kv.text async for page in client.pages("") for kv in page.items] == ["1", "2"]
        assert (await client.maintenance.status()).is_leader
        with pytest.raises(KeyNotProvided):
            await client.put("", "x")
        return (await client.get("b")).text

    assert await program(main) == "2"


@pytest.mark.slow
def test_quotas_are_set_enforced_listed_and_removed():
    async def main(url):
        async with trioetcd.aio.open_client(url) as client:
            quota = await client.maintenance.set_quota("q/", max_bytes=4)
            assert await client.maintenance.quotas() == [quota]
            await client.put("q/a", "1")
            with pytest.raises(QuotaExceeded, match='"q/" is limited to 4 bytes'):
                await client.put("q/a", "12")
            await client.maintenance.remove_quota("q/")
            return await client.maintenance.quotas()

    with serve() as server, asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        assert runner.run(main(server.url)) == []


@pytest.mark.slow
async def test_any_method_is_called_by_its_path(program):
    async def main(client):
        request = etcdserverpb.PutRequest(key=b"a", value=b"1")
        done = await client.call(
            "/etcdserverpb.KV/Put", request, etcdserverpb.PutResponse, is_write=True
        )
        return done.header.revision, (await client.get("a")).mod_revision

    answered, found = await program(main)
    assert answered == found


@pytest.mark.slow
async def test_many_calls_are_under_way_at_once(program):
    async def main(client):
        await asyncio.gather(*(client.put(f"k{number}", "x") for number in range(100)))
        return await client.count_prefix("k")

    assert await program(main) == 100


@pytest.mark.slow
async def test_a_watch_is_a_block_and_is_iterated_over(program):
    async def main(client):
        async with client.watch(prefix="w") as batches:
            await client.put("w1", "a")
            await client.put("w2", "b")
            seen = []
            async for batch in batches:
                seen += [event.key for event in batch.events]
                if len(seen) == 2:
                    return seen

    assert await program(main) == [b"w1", b"w2"]


@pytest.mark.slow
async def test_leases_and_locks_are_blocks(program):
    async def main(client):
        async with client.lease(ttl=30) as lease:
            await client.put("l", "x", lease_id=lease.id)
        assert await client.get("l") is None
        async with client.leadership("vote", "me") as term:
            await term.proclaim("still me")
            assert (await client.leader("vote")).text == "still me"
        async with client.lock("a") as first:
            token = first.token
        async with client.lock("a") as second:
            assert second.token > token

    await program(main)


@pytest.mark.slow
async def test_a_lock_that_is_lost_cancels_the_task_in_it(program):
    async def main(client):
        with pytest.raises(LeaseLost):
            await hold(client)
        return asyncio.current_task().cancelling()

    async def hold(client):
        async with client.lock("a") as lock:
            await client.delete(lock.key)
            await asyncio.sleep(3600)

    assert await program(main) == 0


@pytest.mark.slow
async def test_a_task_does_not_wait_for_itself(program):
    async def main(client):
        async with client.lock("a"):
            with pytest.raises(RuntimeError, match="holds 'a' already"):
                async with client.lock("a"):
                    pass
            waiting = asyncio.ensure_future(take(client))
        await waiting

    async def take(client):
        async with client.lock("a"):
            pass

    await program(main)


@pytest.mark.slow
async def test_an_exception_in_a_block_propagates_unchanged(program):
    async def main(client):
        with pytest.raises(KeyError):
            async with client.lock("a"):
                raise KeyError
        async with client.lock("a"):  # it was given back
            pass

    await program(main)


@pytest.mark.slow
@pytest.mark.parametrize("error", [SystemExit(3), StopIteration(), asyncio.CancelledError()])
async def test_a_job_that_was_not_done_stays_in_the_queue(program, error):
    async def main(client):
        jobs = client.queue("jobs")
        await jobs.put("1")
        with pytest.raises(type(error)):
            async with jobs.take():
                raise error
        return await jobs.get()

    assert await program(main) == b"1"


@pytest.mark.slow
async def test_a_task_that_is_cancelled_gives_its_lock_back(program):
    async def main(client):
        inside = asyncio.Event()

        async def hold():
            async with client.lock("a"):
                inside.set()
                await asyncio.sleep(3600)

        task = asyncio.ensure_future(hold())
        await inside.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        async with client.lock("a"):
            pass

    await program(main)


async def test_a_task_cancelled_as_it_enters_a_block_leaves_it(asyncio_run):
    """Trio is in the block, and asyncio has not heard of it yet."""
    tasks, left = [], []

    @asynccontextmanager
    async def block():
        [task] = tasks
        task.get_loop().call_soon(task.cancel)
        try:
            yield
        finally:
            left.append(task.cancelling())

    async def work():
        async with trioetcd.aio.Block(block(), is_client=True):
            raise AssertionError("cancelled before")

    async def main():
        tasks.append(asyncio.ensure_future(work()))
        with pytest.raises(asyncio.CancelledError):
            await tasks[0]

    with trio.fail_after(20):
        await asyncio_run(main)
    assert left == [1]


async def test_a_task_cancelled_as_its_answer_comes_is_cancelled(asyncio_run):
    """Else one whose lock is lost at that moment would go on."""
    tasks = []

    async def answered() -> str:
        tasks[0].cancel()
        return "answer"

    async def work():
        await trioetcd.aio.run(answered, is_first=True)
        raise AssertionError("cancelled before")

    async def main():
        tasks.append(asyncio.ensure_future(work()))
        with pytest.raises(asyncio.CancelledError):
            await tasks[0]

    await asyncio_run(main)


@pytest.mark.slow
async def test_what_comes_as_its_reader_is_cancelled_is_there_for_the_next(program):
    """Such as events, where a program waits for them with `asyncio.wait_for`."""

    class Numbers:
        def __init__(self) -> None:
            self.last = 0

        async def __anext__(self) -> int:
            self.last += 1
            if self.last == 1:
                reader.cancel()
            return self.last

    async def main(client):
        nonlocal reader
        numbers = trioetcd.aio._proxies.Iteration(Numbers())
        reader = asyncio.ensure_future(anext(numbers))
        with pytest.raises(asyncio.CancelledError):
            await reader
        return [await anext(numbers), await anext(numbers)]

    reader: asyncio.Future[int]
    assert await program(main) == [1, 2]


@pytest.mark.slow
async def test_functions_of_an_stm_are_asyncios(program):
    async def main(client):
        async def work(stm: STM):
            seen = await stm.text("a", "0")
            await asyncio.sleep(0)
            stm.put("a", str(int(seen) + 1))
            return seen

        assert await client.stm(work) == "0"
        queue = client.queue("jobs")
        await queue.put("job")
        async with queue.take() as job:
            assert job.text == "job"
        return (await client.get("a")).text

    assert await program(main) == "1"


@pytest.mark.slow
async def test_both_kinds_of_program_may_share_a_server(program, url):
    async with open_client(url) as client:
        await client.put("a", "from Trio")

        async def main(other):
            return (await other.get("a")).text

        assert await program(main) == "from Trio"


async def enter(opened):
    async with opened:
        pass


MISTAKES = [
    (lambda: trioetcd.open_node(), r"trioetcd\.testing\.serve"),
    (lambda: trioetcd.open_client("http://127.0.0.1:1"), r"trioetcd\.aio"),
]


@pytest.mark.parametrize(("opened", "words"), MISTAKES)
async def test_the_trio_api_is_rejected_in_asyncio(asyncio_run, opened, words):
    """Also inside Trio, where a nursery would end in a TrioInternalError."""

    async def main():
        with pytest.raises(RuntimeError, match=words):
            await enter(opened())

    await asyncio_run(main)


@pytest.mark.parametrize(("opened", "words"), MISTAKES)
def test_the_trio_api_is_rejected_without_a_loop(opened, words):
    with pytest.raises(RuntimeError, match=words):
        enter(opened()).send(None)  # in nobody's loop


async def test_the_asyncio_api_is_rejected_in_trio():
    with pytest.raises(RuntimeError, match=r"trioetcd\.open_client"):
        await enter(trioetcd.aio.open_client("http://127.0.0.1:1"))


@pytest.mark.slow
async def test_a_cache_is_a_mapping(program):
    async def main(client):
        await client.put("a/1", "x")
        async with client.cache("a/") as cache:
            assert (len(cache), cache["a/1"].text, "a/2" in cache) == (1, "x", False)
            assert [kv.key for kv in cache] == [b"a/1"]

    await program(main)


@pytest.mark.slow
async def test_a_term_that_is_lost_ends_and_the_next_begins(program):
    async def main(client):
        tokens = []
        async for term in client.terms("chief", "me"):
            async with term as leader:
                tokens.append(leader.token)
                if len(tokens) == 1:
                    await client.delete(leader.key)
                    await asyncio.sleep(3600)
                break
        assert asyncio.current_task().cancelling() == 0
        return tokens

    first, second = await program(main)
    assert first < second


@pytest.mark.slow
async def test_a_task_cancelled_while_its_term_is_lost_stays_cancelled(program):
    async def main(client):
        async def lead():
            async for term in client.terms("chief", "me"):
                async with term as leader:
                    await client.delete(leader.key)
                    try:
                        await asyncio.sleep(3600)
                    finally:
                        task.cancel()

        task = asyncio.ensure_future(lead())
        with pytest.raises(asyncio.CancelledError):
            await task

    await program(main)


async def test_a_lease_object_is_accepted_as_an_argument(program):
    async def main(client):
        async with client.lease(30) as lease:
            await client.put("l1", 1, lease=lease)
            await client.txn(then=[put("l2", 2, lease=lease)])
            return (await client.time_to_live(lease, keys=True)).keys

    assert sorted(await program(main)) == [b"l1", b"l2"]  # etcd has them in any order


class Unusual(BaseException):
    pass


def raising(error):
    def plain(_):
        raise error

    return plain


@pytest.mark.quick(2)
@pytest.mark.parametrize(
    ("function", "error"),
    [
        (lambda stm: stm.put("a", 1), TypeError),
        (lambda: None, TypeError),
        (None, TypeError),
        (raising(KeyError()), KeyError),
        (raising(StopIteration()), RuntimeError),
        (raising(Unusual()), Unusual),
    ],
)
def test_whatever_an_stms_function_raises_reaches_the_caller(function, error, etcd):
    async def main():
        async with trioetcd.aio.open_client(etcd.url) as client:
            with pytest.raises(error):
                await client.stm(function)
            assert await client.namespace("n/").get("a") is None

    asyncio.run(main())


def test_a_failure_of_the_loops_task_factory_reaches_the_caller(etcd):
    async def main():
        loop = asyncio.get_running_loop()
        async with trioetcd.aio.open_client(etcd.url) as client:
            loop.set_task_factory(lambda _, coroutine, **__: coroutine.close() or 1 / 0)
            with pytest.raises(ZeroDivisionError):
                await client.stm(asyncio.sleep)
            loop.set_task_factory(None)

    asyncio.run(main())
