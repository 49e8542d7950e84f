"""Does around a job what Django does around a request, if the program uses Django.

Django has a database connection for each thread, and would otherwise keep a lost one forever.
Django is never imported here: a program that uses it has loaded it.
"""

import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any


@contextmanager
def on_this_thread() -> Iterator[None]:
    """`with`, around a job that queries on its own thread."""
    _close_old_connections()
    try:
        yield
    finally:
        _close_old_connections()


async def await_in_asyncio(job: Callable[[], Awaitable[object]]) -> None:
    """Await a job whose queries go through `sync_to_async`, as those of `aget` do.

    Like an ASGI request, the job gets a thread of its own for them.  On a shared thread, its end
    would close the connection under other jobs.
    """
    if (connections := _connections()) is None:
        await job()
        return
    asyncio, asgiref = sys.modules["asyncio"], sys.modules["asgiref.sync"]
    async with asgiref.ThreadSensitiveContext():
        try:
            await job()
        finally:
            closing = asyncio.ensure_future(asgiref.sync_to_async(connections.close_all)())
            while not closing.done():  # a cancelled job's query may still occupy the thread
                with suppress(asyncio.CancelledError):  # the job's task ends next
                    await asyncio.wait([closing])
            closing.result()


def _close_old_connections() -> None:
    if (connections := _connections()) is not None:
        for connection in connections.all():
            if not connection.in_atomic_block:  # of another Trio task
                connection.close_if_unusable_or_obsolete()


def _connections() -> Any:
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    is_used = connections is not None and sys.modules["django.conf"].settings.configured
    return connections if is_used else None
