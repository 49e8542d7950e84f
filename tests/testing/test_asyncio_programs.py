"""`simulate` with asyncio programs, and with programs that it cannot run."""

import asyncio
import subprocess
import sys
from contextlib import suppress
from importlib import import_module

import pytest

from trioetcd import LeaseLost, aio
from trioetcd.testing import simulate


def simulate_asyncio(program, **options):
    return simulate(program, **{"seed": 1, "members": 1, "backend": "asyncio"} | options)


@pytest.mark.slow
def test_a_seed_repeats_a_run_also_through_sets_of_tasks():
    async def program(cluster):
        order = []

        async def wait(number):
            try:
                await asyncio.sleep(3600)
            finally:
                order.append(number)

        async with cluster.client() as client:
            assert isinstance(client, aio.Client)
            cluster.kill(await cluster.wait_leader())
            await cluster.wait_leader()
            with suppress(TimeoutError):
                async with asyncio.timeout(1), asyncio.TaskGroup() as group:
                    for number in range(20):
                        group.create_task(wait(number))
            puts = [asyncio.create_task(client.put("a", one)) for one in range(20)]
            for put in asyncio.as_completed(puts):
                await put
            return order, await client.text("a"), asyncio.get_running_loop().time()

    def run(seed):
        lines = []
        return simulate_asyncio(program, seed=seed, members=3, trace=lines.append), lines

    assert run(1) == run(1) != run(2)


@pytest.mark.slow
def test_a_program_runs_in_a_process_that_has_imported_trio_asyncio():
    import_module("trioetcd.process.trio_asyncio_adapter")

    async def program(cluster):
        async with cluster.client() as client:
            await asyncio.create_task(client.put("a", "1"))
            return await client.text("a")

    assert simulate_asyncio(program) == "1"


@pytest.mark.slow
def test_time_is_virtual_and_a_lost_lock_cancels_its_block():
    async def program(cluster):
        async with cluster.client() as client:
            await client.put("a", 1, ttl=600)
            await asyncio.sleep(700)
            assert await client.get("a") is None
            async with client.lock("l", ttl=5):
                cluster.cut("client")
                await asyncio.sleep(3600)

    with pytest.raises(LeaseLost) as raised:
        simulate_asyncio(program)
    assert "seed=1" in raised.value.__notes__[-1]


@pytest.mark.slow
def test_tasks_that_the_program_leaves_behind_are_cancelled():
    async def idle(cluster):
        async with cluster.client("idle") as client, client.lock("l"):
            await asyncio.Event().wait()

    async def program(cluster):
        tasks = [asyncio.create_task(one) for one in (idle(cluster), cluster.disturb(100))]
        await asyncio.sleep(1)
        return tasks

    assert all(task.cancelled() for task in simulate_asyncio(program))


WITHOUT_TRIO_ASYNCIO = """
import asyncio, sys
sys.modules["trio_asyncio"] = None
from trioetcd.testing import simulate

async def program(cluster):
    began = asyncio.get_running_loop().time()
    await asyncio.sleep(0.3)
    return asyncio.get_running_loop().time() - began

print(simulate(program, seed=1, members=1, backend="asyncio"))
"""


@pytest.mark.slow
def test_it_runs_where_trio_asyncio_cannot_be_imported():
    """In a process of its own: an earlier import would have changed `asyncio` for good."""
    output = subprocess.check_output([sys.executable, "-c", WITHOUT_TRIO_ASYNCIO], timeout=60)
    assert float(output) == pytest.approx(0.3)


def test_a_thread_wakes_the_loop():
    async def program(cluster):
        return await asyncio.to_thread(abs, -1)

    assert simulate_asyncio(program) == 1


def test_the_exit_of_the_program_is_raised():
    async def program(cluster):
        sys.exit(3)

    with pytest.raises(SystemExit, match="3"):
        simulate_asyncio(program)


@pytest.mark.slow
def test_an_asyncio_program_on_trio_is_told_the_argument():
    with pytest.raises(Exception, match='backend="asyncio"'):
        simulate(lambda _: asyncio.sleep(1), seed=1, members=1)


def uses_the_client(cluster):
    with cluster.client() as client:
        client.put("a", 1)


@pytest.mark.parametrize("program", [uses_the_client, lambda cluster: cluster.names])
@pytest.mark.parametrize("run", [simulate, simulate_asyncio])
def test_code_that_blocks_is_rejected(run, program):
    with pytest.raises(TypeError, match="async def"):
        run(program, seed=1, members=1)
