"""The asyncio client's side of `direct_reads.py`."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from trioetcd.client.base import BaseClient
from trioetcd.client.bridge.direct_reads import NeedsGeneralPath, direct_reader
from trioetcd.client.bridge.guest import has_trio, host_trio
from trioetcd.wire.grpc.local.threads import Result, ThreadCall, ThreadConnection
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.support.tasks import is_in_trio

type Method = Callable[..., Awaitable[Any]]


async def read_directly(
    function: Method, client: BaseClient, /, *arguments: Any, **named: Any
) -> Any:
    """Call one of the `DIRECT_READS`.  Raises NeedsGeneralPath."""
    if client._direct is None or not has_trio() or is_in_trio():
        raise NeedsGeneralPath
    host_trio()  # as every call does
    reader = direct_reader(client._endpoints, client._direct, _exchange)
    return await function(reader, *arguments, **named)


async def _exchange(
    connection: ThreadConnection, path: str, request: bytes, metadata: Headers
) -> Result:
    def deliver(result: Result) -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(resolve, result)

    def resolve(result: Result) -> None:
        if not response.done():
            response.set_result(result)

    loop = asyncio.get_running_loop()
    response: asyncio.Future[Result] = loop.create_future()
    call = ThreadCall(path, request, metadata, deliver)
    connection.start(call)
    try:
        return await response
    except asyncio.CancelledError:
        connection.cancel(call)
        raise
