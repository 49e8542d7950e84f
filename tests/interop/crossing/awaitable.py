"""Lets code that is written for the async clients use the blocking one."""

import inspect
from collections.abc import Coroutine
from typing import Any


def finish(coroutine: Coroutine) -> Any:
    """Run a coroutine that awaits only `Awaitable` objects, and so never waits."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("the coroutine has waited")


class Awaitable:
    """An object of the blocking client, or a result, with `await`, `async with` and `async for`."""

    def __init__(self, wrapped: Any) -> None:
        self.wrapped = wrapped

    def __getattr__(self, name: str) -> Any:
        found = getattr(self.wrapped, name)
        return Awaitable(found) if callable(found) else found

    def __call__(self, *arguments: Any, **named: Any) -> Awaitable:
        named = {name: _blocking(one) for name, one in named.items()}
        return Awaitable(self.wrapped(*map(_blocking, arguments), **named))

    def __await__(self):
        yield from ()
        return self.wrapped

    def __len__(self) -> int:
        return len(self.wrapped)

    def __str__(self) -> str:
        return str(self.wrapped)

    async def __aenter__(self) -> Awaitable:
        return Awaitable(self.wrapped.__enter__())

    async def __aexit__(self, *error: object) -> bool:
        return self.wrapped.__exit__(*error)

    def __aiter__(self) -> Awaitable:
        return Awaitable(iter(self.wrapped))

    async def __anext__(self) -> Any:
        try:
            item = next(self.wrapped)
        except StopIteration:
            raise StopAsyncIteration from None
        return Awaitable(item) if hasattr(item, "__enter__") else item


def _blocking(argument: Any) -> Any:
    if inspect.iscoroutinefunction(argument):
        return lambda given: finish(argument(Awaitable(given)))
    return argument.wrapped if isinstance(argument, Awaitable) else argument
