"""Waits for the claim of background work that claims one thing at a time: a run, or a term."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack

import trio

from trioetcd.client.background.work import Work
from trioetcd.client.errors import log

RETRY_SECONDS = 1.0  # between attempts to claim


class Stopped(Exception):
    """The work was stopped, or its client closed, while it waited for a claim."""


class Paused(Exception):
    """The work has paused while it waited for a claim."""


async def next_claim[T](
    work: Work, stack: AsyncExitStack, new_block: Callable[[], AbstractAsyncContextManager[T]]
) -> T:
    """Enter a block through any failure, and leave it on the `stack`.  Raises Stopped."""
    reported: set[type] = set()
    while not work.is_stopping and not work.lifetime.is_closed:
        if work.is_paused:
            await work.wait_while_paused()
            continue
        try:
            return await stack.enter_async_context(new_block())
        except Stopped:
            break
        except Paused:
            continue
        except Exception as error:
            if type(error) not in reported and not work.lifetime.is_closed:
                reported.add(type(error))
                log.warning("%s cannot run yet, and keeps trying: %s", work.name, error)
        with work.until_stopped():
            await trio.sleep(RETRY_SECONDS)
    if not work.is_stopping:
        log.error("%s has ended, because its client's embedded member has stopped", work.name)
    raise Stopped
