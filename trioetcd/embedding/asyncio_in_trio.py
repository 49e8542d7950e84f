"""Runs asyncio code on Trio's thread, with trio-asyncio."""

from collections.abc import Awaitable, Callable
from contextlib import nullcontext

import outcome


async def run_asyncio[T](function: Callable[[], Awaitable[T]]) -> T:
    """Await an asyncio function from Trio.  Its exception is raised as it is, not in a group.

    It runs on the loop of an enclosing `trio_asyncio.open_loop()`, or else on a new loop.
    """
    from trioetcd.process.trio_asyncio_adapter import trio_asyncio  # which changes asyncio

    async def run() -> outcome.Outcome[T]:
        try:
            return outcome.Value(await function())
        except (Exception, SystemExit, KeyboardInterrupt) as error:  # the last two crash the loop
            return outcome.Error(error)

    has_loop = trio_asyncio.current_loop.get() is not None
    async with nullcontext() if has_loop else trio_asyncio.open_loop():
        result: outcome.Outcome[T] = await trio_asyncio.aio_as_trio(run)()
    return result.unwrap()
