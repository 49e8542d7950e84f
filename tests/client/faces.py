"""Runs a blocking test against any of the three clients, which it keeps open on a thread."""

import asyncio
import inspect
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from queue import SimpleQueue
from typing import Any

import trio

from trioetcd import aio, blocking, open_client

KINDS = ("trio", "asyncio", "blocking")
SECONDS = 60


@contextmanager
def open_face(kind: str, url: str) -> Iterator[Callable[[Callable[[Any], Any]], Any]]:
    """Yields `call`: `call(function)` runs `function(client)` in the client's loop, and awaits."""
    if kind == "blocking":
        with blocking.open_client(url) as client:
            yield lambda function: function(client)
        return
    calls, closing = SimpleQueue[Any](), threading.Event()

    async def main(opener, in_loop, on_thread) -> None:
        async def call(function):
            result = function(client)
            return await result if inspect.iscoroutine(result) else result

        async with opener(url) as client:
            run = in_loop()
            calls.put(lambda function: run(call, function))
            await on_thread(closing.wait)

    def in_trio():
        token = trio.lowlevel.current_trio_token()
        return lambda call, function: trio.from_thread.run(call, function, trio_token=token)

    def in_asyncio():
        loop = asyncio.get_running_loop()
        return lambda call, function: asyncio.run_coroutine_threadsafe(
            call(function), loop
        ).result()

    with ThreadPoolExecutor(1) as pool:
        if kind == "trio":
            running = pool.submit(trio.run, main, open_client, in_trio, trio.to_thread.run_sync)
        else:
            running = pool.submit(asyncio.run, main(aio.open_client, in_asyncio, asyncio.to_thread))
        try:
            yield calls.get(timeout=SECONDS)
        finally:
            closing.set()
            running.result(SECONDS)
