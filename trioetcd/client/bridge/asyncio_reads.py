"""The asyncio client's side of `direct_reads.py`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import wraps
from typing import Any

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.bridge.asyncio_body import admit_call
from trioetcd.client.bridge.direct_reads import NeedsGeneralPath, direct_reader
from trioetcd.client.bridge.guest import host_trio
from trioetcd.client.bridge.proxies import Proxy
from trioetcd.wire.grpc.local.threads import Result, ThreadCall, ThreadConnection
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.support.tasks import is_in_trio

Method = Callable[..., Awaitable[Any]]


def with_direct_path(function: Method, general: Method) -> Method:
    """The proxy's method for one of the `DIRECT_READS`."""

    @wraps(general)
    async def read(proxy: Proxy, *arguments: Any, **named: Any) -> Any:
        client: BaseClient = proxy._target
        if client._direct is not None and trio.lowlevel.in_trio_run() and not is_in_trio():
            host_trio()  # as every call does
            await admit_call()
            with suppress(NeedsGeneralPath):
                reader = direct_reader(client._endpoints, client._direct, _exchange)
                return await function(reader, *arguments, **named)
        return await general(proxy, *arguments, **named)

    return read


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
