"""The worker pool, on trioetcd and on Go's etcd: leaders and workers are lost, no item is."""

import sys
from functools import partial
from pathlib import Path

import pytest
import trio

from examples.worker_pool.pool import CONFIG, JOBS, LEADER, PLAN, RESULTS, run_pool
from tests.client.conftest import SERVERS, cut_off, open_server
from trioetcd import open_client
from trioetcd.client import Cache

SECONDS = 40.0


@pytest.fixture(params=SERVERS)
async def url(request, tmp_path):
    async with open_server(request.param, tmp_path) as found:
        yield found


async def work(item: str, config: Cache) -> str:
    return f"{config.text(f'{CONFIG}word', 'done')} {item}"


async def plan(client, items: list[str]) -> None:
    for item in items:
        await client.put(f"{PLAN}{item}", "")


async def until(cache: Cache, count: int) -> None:
    changes = cache.changes()
    while len(cache) < count:
        await anext(changes)


async def until_empty(client, prefix: str) -> None:
    async with client.cache(prefix) as left:
        changes = left.changes()
        while len(left):
            await anext(changes)


@pytest.mark.realtime
async def test_no_item_is_lost_when_workers_and_the_leader_are_deployed_and_killed(url):
    items, processes = [f"item{number}" for number in range(30)], {}

    async def start(name: str) -> None:
        command = [sys.executable, "-m", "examples.worker_pool", "--endpoints", url, "--name", name]
        run = partial(trio.run_process, command, cwd=Path(__file__).parents[2], check=False)
        processes[name] = await nursery.start(run)
        changes = candidates.changes()
        while name not in [kv.text for kv in candidates]:
            await anext(changes)

    async def occupy_all(batch: list[str]) -> None:
        """Plan items, and return when each process runs two of them."""
        await plan(client, batch)
        async with client.watch(prefix="__claims/") as claims:
            while (await client.queue(JOBS).status()).running < 2 * len(processes):
                await anext(claims)

    with trio.fail_after(2 * SECONDS):
        async with (
            open_client(url) as client,
            client.cache(RESULTS) as results,
            client.cache(LEADER) as candidates,
            trio.open_nursery() as nursery,
        ):
            await start("old leader")
            await start("old worker")
            await occupy_all(items[:10])
            for process in processes.values():
                process.terminate()
            assert [await process.wait() for process in processes.values()] == [0, 0]
            status = await client.queue(JOBS).status()
            assert (status.running, status.delayed) == (0, 0)

            processes.clear()
            for name in ("leader", "worker", "survivor"):
                await start(name)
            await occupy_all(items[10:25])
            assert (await client.leader(LEADER)).text == "leader"
            processes["leader"].kill()
            processes["worker"].kill()
            await plan(client, items[25:])
            await until(results, len(items))
            await until_empty(client, f"{JOBS}/")
            assert {kv.text for kv in results} == {f"done: {item.upper()}" for item in items}
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_it_continues_after_a_long_outage(autojump_clock):
    async with (
        cut_off() as (direct, client, served),
        direct.cache(RESULTS) as results,
        trio.open_nursery() as nursery,
    ):
        async with served():
            nursery.start_soon(run_pool, client, "x", work)
            await plan(direct, ["before"])
            await until(results, 1)
        await trio.sleep(3600)
        await plan(direct, ["after"])
        async with served():
            await until(results, 2)
            nursery.cancel_scope.cancel()


async def test_settings_are_followed_while_it_runs(url):
    with trio.fail_after(SECONDS):
        async with (
            open_client(url) as client,
            client.cache(RESULTS) as results,
            trio.open_nursery() as nursery,
        ):
            await client.put(f"{CONFIG}workers", "0")
            nursery.start_soon(run_pool, client, "x", work)
            await plan(client, ["one"])
            async with client.watch(prefix=f"{JOBS}/", start_revision=1) as batches:
                await anext(batches)  # handed out, and nobody works
            assert len(results) == 0
            await client.put(f"{CONFIG}word", "fresh")
            await client.put(f"{CONFIG}workers", "3")
            await until(results, 1)
            assert results[f"{RESULTS}one"].text == "fresh one"
            nursery.cancel_scope.cancel()
