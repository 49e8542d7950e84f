"""A client that keeps writing while a test follows advice, and the check for lost writes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from itertools import count

import trio

from tests.polling import until
from tests.sim.checks.violations import LostWrite
from trioetcd import Client
from trioetcd.errors import EtcdError
from trioetcd.wire.support.tasks import background_tasks

PREFIX = "meanwhile/"


@asynccontextmanager
async def under_writes(client: Client, pause: float = 0.2) -> AsyncIterator[set[bytes]]:
    """Write before, during and after the block, and yield the acknowledged keys.

    Raises LostWrite if the client's cluster lacks one of them in the end.
    """
    acknowledged: set[bytes] = set()

    async def keep_writing() -> None:
        for number in count():
            with suppress(EtcdError):
                await client.put(key := f"{PREFIX}{number}".encode(), "")
                acknowledged.add(key)
            await trio.sleep(pause)

    async with background_tasks(keep_writing):
        await until(lambda: acknowledged)
        yield acknowledged
        before = len(acknowledged)
        await until(lambda: len(acknowledged) > before)
    await expect_keys(client, acknowledged)


async def expect_keys(client: Client, keys: set[bytes]) -> None:
    if missing := keys - {kv.key for kv in await client.get_prefix(PREFIX)}:
        raise LostWrite(f"the cluster lacks {sorted(missing)}")
