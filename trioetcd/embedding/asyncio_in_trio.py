"""Runs asyncio code on Trio's thread, with trio-asyncio.

trio-asyncio is imported on first use: importing it replaces parts of asyncio for the whole process,
and it does not support every Python that trioetcd does.
"""

import platform
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from types import ModuleType

import outcome


async def run_asyncio[T](function: Callable[[], Awaitable[T]]) -> T:
    """Await an asyncio function from Trio.  Its exception is raised as it is, not in a group.

    It runs on the loop of an enclosing `trio_asyncio.open_loop()`, or else on a new loop.
    """

    async def run() -> outcome.Outcome[T]:
        try:
            return outcome.Value(await function())
        except (Exception, SystemExit, KeyboardInterrupt) as error:  # the last two crash the loop
            return outcome.Error(error)

    trio_asyncio = _import_trio_asyncio()
    has_loop = trio_asyncio.current_loop.get() is not None
    async with nullcontext() if has_loop else trio_asyncio.open_loop():
        result: outcome.Outcome[T] = await trio_asyncio.aio_as_trio(run)()
    return result.unwrap()


def _import_trio_asyncio() -> ModuleType:
    try:
        import trio_asyncio
    except Exception as error:  # on Python 3.14 it is an AttributeError
        raise ImportError(
            "running asyncio code inside Trio needs trio-asyncio, which cannot be imported on "
            f"Python {platform.python_version()} ({type(error).__name__}: {error}); "
            "trioetcd.aio.open_node works without it",
            name="trio_asyncio",
        ) from error
    module: ModuleType = trio_asyncio
    return module
