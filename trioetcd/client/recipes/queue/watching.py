"""The waits of a consumer that has found nothing to do.

Idle consumers stand in a *line*, whose keys share one short lease.  The first consumer watches the
whole queue (`watch_queue`), and renews that lease.  Each other consumer only watches the key of the
consumer before it (`until_changed`).  A wait may end without cause, since the consumer reads again.

A client's *survey* remembers which keys of the *mixed range* are items.  In that range, the items
of priority queues and of Go's recipe lie among the program's own keys.  The consumer has read the
queue at `wait.revision`, but may know the mixed range only up to the earlier `wait.surveyed`.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.lease import TRY_AGAIN
from trioetcd.client.recipes.clock import MILLISECONDS, wall_clock
from trioetcd.client.recipes.queue.old_items import warn_of_old_items
from trioetcd.client.recipes.queue.protocol.actions import WatchQueue
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.line import LINE_TTL, RENEW_SECONDS, Line
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.recipes.queue.protocol.survey import Survey
from trioetcd.client.values import prefix_range
from trioetcd.client.watch import Watch, WatchRange

CLOCK_CHECK_SECONDS = 60.0  # between readings of the wall clock, which may be set during a delay


async def watch_queue(
    client: BaseClient, keys: QueueKeys, memory: QueueMemory, wait: WatchQueue
) -> None:
    """Wait until an item is put or is due, or a claim of this queue is released."""
    releases = WatchRange(*prefix_range(keys.claims), puts=False)
    await _first_of(
        partial(_until_put, client, keys, memory, wait),
        partial(until_changed, client, releases, wait.revision, is_ignored=keys.nested_queue),
        partial(_sleep_until, wait.next_due),
        partial(_keep_line_alive, client, memory.line, wait.line_lease),
    )


async def _until_put(
    client: BaseClient, keys: QueueKeys, memory: QueueMemory, wait: WatchQueue
) -> None:
    """Wait for an item that the consumer has not seen.  The events also continue the survey."""
    survey, start = memory.survey, wait.surveyed + 1
    puts = WatchRange(*prefix_range(keys.items), start_revision=start, deletes=False, relist=True)
    async with Watch(client._endpoints, puts, is_patient=True) as batches:
        async for batch in batches:
            if batch.listing is not None:  # after a compaction, or a restore
                memory.survey = Survey()
                return
            warn_of_old_items(keys, memory, (event.kv for event in batch))
            items = [event.kv for event in batch if keys.is_item(event.kv)]
            survey.add(keys, items, wait.surveyed, batch.revision)
            if any(batch.revision > wait.revision or keys.is_mixed(kv.key) for kv in items):
                return


async def until_changed(
    client: BaseClient,
    wanted: WatchRange,
    revision: int,
    is_ignored: Callable[[bytes], object] = lambda _: False,
) -> None:
    """Wait for an event after `revision`.

    The watch starts one revision early, because Go's etcd may omit a deletion at a watch's first
    revision after a compaction.
    """
    wanted = wanted._replace(start_revision=revision, relist=True, starts_in_past=True)
    async with Watch(client._endpoints, wanted, is_patient=True) as batches:
        async for batch in batches:
            is_news = batch.revision > revision and not all(is_ignored(one.key) for one in batch)
            if is_news or batch.listing is not None:
                return


async def renew_line(client: BaseClient, line: Line, lease_id: int) -> None:
    sent_at = trio.current_time()
    with trio.move_on_after(LINE_TTL), suppress(*TRY_AGAIN):
        await client.keep_alive_once(lease_id)
    line.renewed_at = sent_at


async def _keep_line_alive(client: BaseClient, line: Line, lease_id: int) -> None:
    if not lease_id:
        await trio.sleep_forever()
    while True:
        await trio.sleep_until(line.renewed_at + RENEW_SECONDS)
        await renew_line(client, line, lease_id)


async def _sleep_until(wall_time: float) -> None:
    while (seconds := wall_time - wall_clock()) > 0:
        step = min(max(seconds, 1 / MILLISECONDS), CLOCK_CHECK_SECONDS)
        await trio.sleep(step)


async def _first_of(*waits: Callable[[], Awaitable[object]]) -> None:
    """Wait until one function has ended.  An error is raised without an exception group."""
    errors: list[Exception] = []

    async def run(wait: Callable[[], Awaitable[object]]) -> None:
        try:
            await wait()
        except Exception as error:
            errors.append(error)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for wait in waits:
            nursery.start_soon(run, wait)
    if errors:
        raise errors[0]
