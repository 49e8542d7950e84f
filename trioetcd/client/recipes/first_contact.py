"""The option `wait` of the recipes that a program opens at its startup, perhaps in an outage."""

from collections.abc import Awaitable, Callable
from datetime import timedelta
from itertools import count
from math import inf

import trio

from trioetcd.client.durations import duration_seconds
from trioetcd.client.errors import log
from trioetcd.client.transport.endpoints import Endpoints
from trioetcd.wire.errors import EtcdError, Status, Unanswered


def wait_seconds(wait: float | timedelta) -> float:
    """Validate the option.  Raises ValueError."""
    return inf if wait == inf else duration_seconds("wait", wait, 0)


async def wait_for_cluster(
    endpoints: Endpoints,
    read: Callable[[], Awaitable[object]],
    seconds: float,
    purpose: str,
    last_error: Callable[[], EtcdError | None] = lambda: None,
) -> None:
    """Repeat `read` until a server responds, and log the first failure with the `purpose`.

    `last_error` explains a timeout that has interrupted a read which retries by itself.

    Raises:
        NoAnswer: no server has responded within `seconds`.
        EtcdError: a server has refused the read, and waiting would not change that.
    """
    cause: EtcdError | None = None
    with trio.move_on_after(seconds):
        for round_ in count():
            try:
                await read()
                return
            except EtcdError as error:
                if not endpoints.will_pass(error):
                    raise
                if cause is None:
                    log.warning("waiting for the cluster, to %s: %s", purpose, error)
                cause = error
            await trio.sleep(endpoints.retry._pause(round_, endpoints.rng))
    cause = last_error() or cause
    text = f"the cluster has not responded within {seconds:g} s" + (f": {cause}" if cause else "")
    raise Unanswered(Status.UNAVAILABLE, text) from cause
