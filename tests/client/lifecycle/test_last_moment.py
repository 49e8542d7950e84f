"""A job that ends at the very moment of a shutdown."""

import asyncio

import pytest

from trioetcd.testing import simulate


@pytest.mark.slow
@pytest.mark.parametrize("steps", range(0, 24, 2))
def test_an_asyncio_job_is_acknowledged_exactly_if_it_has_returned(steps):
    async def program(cluster):
        begun, returned = asyncio.Event(), []

        async def work(job):
            begun.set()
            for _ in range(steps):
                await asyncio.sleep(0)
            returned.append(job.text)

        async with cluster.client() as client:
            await client.queue("jobs").put("a")
            client.queue("jobs").run_worker(work, grace=0)
            await begun.wait()
        async with cluster.client() as client:
            assert len(returned) + await client.queue("jobs").length() == 1

    simulate(program, seed=1, members=1, backend="asyncio")
