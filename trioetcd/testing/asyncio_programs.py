"""Runs an asyncio program inside a simulation, on trio-asyncio's loop and so on Trio's clock."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine
from itertools import count
from typing import Any, TypeVar

import outcome

from trioetcd import aio

T = TypeVar("T")


def import_trio_asyncio() -> Any:
    """The package, whose import patches asyncio.  Raises RuntimeError where it cannot be used."""
    try:
        import trio_asyncio
    except (ImportError, AttributeError):  # it uses parts of asyncio that Python has removed
        version = "{}.{}".format(*sys.version_info)
        raise RuntimeError(
            f"simulating asyncio needs trio-asyncio, which cannot be imported on Python {version}"
        ) from None
    return trio_asyncio


async def run_in_asyncio(program: Callable[[Any], Awaitable[T]], cluster: object) -> T:
    """From Trio: await `program` in an asyncio task, with an asyncio proxy of the cluster."""
    async with import_trio_asyncio().open_loop() as loop:
        _hash_by_creation(loop)
        proxy = aio.proxy_of_async_methods(cluster)
        # Captured, so that the program's exception leaves the loop's nurseries without a group.
        result = await outcome.acapture(aio.in_loop, loop, lambda: program(proxy))
    return result.unwrap()


def _hash_by_creation(loop: Any) -> None:
    """Make sets of tasks and futures iterate in the same order in every run.

    `TaskGroup`, `wait` and `as_completed` keep such sets, which are otherwise ordered by address.
    """
    numbers = count()

    class Numbered:
        _number: int | None = None

        def __hash__(self) -> int:
            if self._number is None:  # `Task.__init__` already adds the task to a set
                self._number = next(numbers)
            return self._number

    class Task(Numbered, asyncio.Task[Any]): ...

    class Future(Numbered, asyncio.Future[Any]): ...

    def create_task(_: object, coroutine: Coroutine[Any, Any, Any], **options: Any) -> Task:
        return Task(coroutine, loop=loop, **options)

    loop.set_task_factory(create_task)
    loop.create_future = lambda: Future(loop=loop)
