"""Queues and schedules with failures, for the tests of the commands and the web page."""

from contextlib import asynccontextmanager, suppress

import trio

from tests.polling import until
from trioetcd.wire.support.tasks import background_tasks

CENTURY = 36500 * 86400  # a period that does not end during a test
HOSTILE = 'x"} 1\n\x1b[2J\u202e\\<img src=x onerror=alert(1)>'


async def make_dead(queue, *values, error="no address", **how):
    """The queue must be empty, and have `max_attempts=1`."""
    for value in values:
        await queue.put(value, **how)
        with suppress(ValueError):
            async with queue.take():
                raise ValueError(error)


async def run_job(client, name, error="", every=CENTURY):
    with suppress(ValueError):
        async with await anext(client.schedule(name, every)):
            if error:
                raise ValueError(error)


@asynccontextmanager
async def waiting_worker(queue, client):
    """Yield a channel with the values that a worker takes.  `client` has no namespace."""
    sending, receiving = trio.open_memory_channel(10)

    async def work():
        while True:
            async with queue.take() as job:
                await sending.send(job.value)

    async def is_waiting():
        return any(b"/~ticket-" in kv.key for kv in await client.get_prefix("", keys_only=True))

    async with background_tasks(work):
        await until(is_waiting)
        yield receiving
