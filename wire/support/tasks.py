"""Tasks that run while a block does, without wrapping the block's exceptions in groups.

So `except KeyError` around the block works, and `sys.exit(3)` in it ends the program with 3.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import sniffio
import trio

# All exceptions but Cancelled, which has to pass through the nursery to reach its scope.
AS_IT_IS = (Exception, KeyboardInterrupt, SystemExit, GeneratorExit)


def is_in_trio() -> bool:
    """Whether the current code may use Trio.

    With trio-asyncio, asyncio's code runs in a task of Trio, too; a nursery opened there would end
    in an internal error of Trio.
    """
    # `current_async_library` looks at the same two places, and then raises two exceptions.
    return (sniffio.thread_local.name or sniffio.current_async_library_cvar.get()) == "trio"


@asynccontextmanager
async def background_tasks(*tasks: Callable[[], Awaitable[object]]) -> AsyncIterator[trio.Nursery]:
    """Run `tasks` until the end of the block, which gets their nursery."""
    failure: BaseException | None = None
    async with trio.open_nursery() as nursery:
        for task in tasks:
            nursery.start_soon(task)
        try:
            yield nursery
        except AS_IT_IS as error:
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


@asynccontextmanager
async def move_on_when(event: trio.Event) -> AsyncIterator[None]:
    """Cancel the block once `event` is set, as `trio.move_on_after` does at a time."""

    async def cancel(scope: trio.CancelScope) -> None:
        await event.wait()
        scope.cancel()

    async with background_tasks() as nursery:
        nursery.start_soon(cancel, nursery.cancel_scope)
        yield


@asynccontextmanager
async def outer_nursery() -> AsyncIterator[trio.Nursery]:
    """A nursery for tasks that the block needs until its very end.

    Cancelling the block from outside does not cancel them before the block has ended, since its
    `finally` clauses may still need them, for example to release a lock.
    """
    scope = trio.CancelScope(shield=True)
    opened, opening = trio.open_memory_channel[trio.Nursery](1)
    async with background_tasks() as outside:
        # Not with `outside.start`, which waits for the end of a task if it is cancelled itself.
        outside.start_soon(_hold, scope, opened)
        try:
            yield await opening.receive()
        finally:
            scope.cancel()


async def _hold(scope: trio.CancelScope, opened: trio.MemorySendChannel[trio.Nursery]) -> None:
    with scope:
        async with trio.open_nursery() as nursery:
            opened.send_nowait(nursery)
            await trio.sleep_forever()


def split(
    error: BaseException | None, kinds: type[BaseException] | tuple[type[BaseException], ...]
) -> tuple[BaseExceptionGroup[Any] | None, BaseException | None]:
    """Split into a group of the errors of these kinds, and the rest; None for an empty part."""
    if isinstance(error, BaseExceptionGroup):
        return error.split(kinds)
    if isinstance(error, kinds):
        return BaseExceptionGroup("", [error]), None
    return None, error


async def checkpoint_if_late() -> None:
    """Raise Cancelled if the task's deadline has passed, even if Trio has not noticed that yet."""
    if trio.current_effective_deadline() <= trio.current_time():
        await trio.lowlevel.checkpoint()
