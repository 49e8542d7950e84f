"""The blocking client's side of `client/bridge/direct_reads.py`."""

from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import wraps
from queue import Empty, SimpleQueue
from typing import Any, Protocol

from trioetcd.client.base import BaseClient
from trioetcd.client.bridge import limits
from trioetcd.client.bridge.direct_reads import NeedsGeneralPath, direct_reader
from trioetcd.client.bridge.thread import Portal
from trioetcd.client.errors import LeaseLost
from trioetcd.process import gevent_support
from trioetcd.wire.grpc.local.threads import Result, ThreadCall, ThreadConnection
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.support.tasks import is_in_trio

WAKE_SECONDS = 0.1  # on Windows, Ctrl-C does not interrupt the wait for a queue


class _ClientProxy(Protocol):
    _target: BaseClient
    _portal: Portal


def with_direct_path(
    function: Callable[..., Coroutine[Any, Any, Any]], general: Callable[..., Any]
) -> Callable[..., Any]:
    """The proxy's method for one of the `DIRECT_READS`."""

    @wraps(general)
    def read(proxy: _ClientProxy, *arguments: Any, **named: Any) -> Any:
        client = proxy._target
        if client._direct is not None and not proxy._portal.loop.has_ended and _may_block():
            reader = direct_reader(client._endpoints, client._direct, _exchange)
            try:
                function(reader, *arguments, **named).send(None)
            except StopIteration as returned:
                return returned.value
            except NeedsGeneralPath:
                pass
        return general(proxy, *arguments, **named)

    return read


def _may_block() -> bool:
    """Whether the caller has its thread to itself."""
    return not is_in_trio() and not gevent_support.is_patched()


class _Response(SimpleQueue[Result]):
    def cancel(self) -> None:
        self.put(None)


async def _exchange(
    connection: ThreadConnection, path: str, request: bytes, metadata: Headers
) -> Result:
    """Block instead of awaiting.  If a limit ends the wait, the general path raises its error."""
    response, around, result = _Response(), limits.entered(), None
    call = ThreadCall(path, request, metadata, response.put)
    limits.begin(response, around)
    try:
        limits.check(around)
        connection.start(call)
        result = _wait(response, around)
    except LeaseLost:
        pass  # the general path knows whether the member's stop is the cause
    finally:
        limits.end(response, around)
        if result is None:
            connection.cancel(call)
    return result


def _wait(response: _Response, around: tuple[limits.Limit, ...]) -> Result:
    while seconds := limits.remaining(around):
        with suppress(Empty):
            return response.get(timeout=min(seconds, WAKE_SECONDS))
    return None
