"""Workers for the tests of schedules."""

import trio


async def work(client, runs, seconds=0.0, **options):
    async for period in client.schedule("job", **{"every": 100} | options):
        async with period as run:
            runs.append(run)
            await trio.sleep(seconds)


async def one_run(client, **options):
    async for period in client.schedule("job", **{"every": 100} | options):
        async with period as run:
            return run
