"""One process of the pool; start as many as you like, on as many machines.

    pool/plan/ITEM       ITEM is to be done
    pool/jobs/…          the queue, to which the leader moves the planned items
    pool/results/ITEM    ITEM is done
    pool/config/…        settings, which all processes follow at once
    pool/leader/…        the leader, and the processes that wait to be elected

Nothing here polls, and every process continues after an outage of any length.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import ExitStack

import trio

from trioetcd import Client, op
from trioetcd.client import Cache, Hold, Job

PLAN, JOBS, RESULTS, CONFIG = "pool/plan/", "pool/jobs", "pool/results/", "pool/config/"
LEADER, WORKERS = "pool/leader", f"{CONFIG}workers"
TTL = 10  # seconds after which the items and the leadership of a killed process go to another

type Work = Callable[[str, Cache], Awaitable[str]]  # (item, settings) -> result


async def run_pool(client: Client, name: str, work: Work) -> None:
    """Work on items, and hand them out while this process leads, until cancelled."""
    async with client.cache(CONFIG, wait=math.inf) as config, trio.open_nursery() as nursery:
        nursery.start_soon(_work, client, config, work)
        async for term in client.terms(LEADER, name, ttl=TTL, wait=math.inf):
            async with term as leader:
                await _hand_out(client, leader)


async def _hand_out(client: Client, leader: Hold) -> None:
    """Move planned items to the queue, in transactions that fail once another process leads."""
    fenced = client.fenced_by(leader)
    async with client.watch(prefix=PLAN, relist=True, deletes=False) as batches:
        async for batch in batches:
            for planned in batch.listing or batch.events:
                add = await client.queue(JOBS).prepare_put(planned.key[len(PLAN) :])
                is_planned = op.key(planned.key).exists
                await fenced.txn([is_planned], [op.delete(planned.key), add])


async def _work(client: Client, config: Cache, work: Work) -> None:
    """Run as many jobs at a time as the settings say."""

    async def run(job: Job) -> None:
        result, place = await work(job.text, config), RESULTS + job.text
        # The condition fails if a later worker has taken over the item and written its result.
        await client.txn([op.key(place).mod_revision < job.token], [op.put(place, result)])

    changes = config.changes()
    while True:
        with ExitStack() as stack:
            if count := int(config.text(WORKERS, "2")):
                stack.callback(client.queue(JOBS).run_worker(run, count, ttl=TTL).stop)
            while int(config.text(WORKERS, "2")) == count:
                await anext(changes)
