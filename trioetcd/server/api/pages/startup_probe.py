"""Answers probes while a member reads its storage, which blocks its event loop for up to minutes.

A second event loop on a thread serves the listeners for monitoring until the member takes them
over.  It shares nothing with the member but the reason for its wait.
"""

import json
import queue
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import trio

from trioetcd.server.api.pages.endpoints import LIVEZ
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.port.listener import Port

# The next request needs a new connection, which reaches the member if it has started by then.
_HEADERS = [(b"content-type", b"text/plain; charset=utf-8"), (b"connection", b"close")]


async def starting_page(why_waiting: Callable[[], str], request: HTTPRequest) -> HTTPResponse:
    """The endpoints of a member that is alive, and not ready for anything."""
    if request.path in ("/livez", *(f"/livez/{check}" for check in LIVEZ)):
        return HTTPResponse(200, b"ok\n", _HEADERS)
    body = json.dumps({"health": "false", "reason": why_waiting()}, separators=(",", ":"))
    return HTTPResponse(503, f"{body}\n".encode(), _HEADERS)


@contextmanager
def serving_on_thread(make_ports: Callable[[], list[Port]]) -> Iterator[None]:
    """Serve ports during the block, whatever it does.  `make_ports` is called on the thread."""
    stops: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()

    async def serve() -> None:
        async with trio.open_nursery() as nursery:
            token = trio.lowlevel.current_trio_token()
            stops.put(partial(token.run_sync_soon, nursery.cancel_scope.cancel))
            for port in make_ports():
                nursery.start_soon(port.run)

    thread = threading.Thread(target=trio.run, args=(serve,), name="probes", daemon=True)
    thread.start()
    stop = stops.get()
    try:
        yield
    finally:
        stop()
        thread.join()
