"""Finds the queues of a store, and counts their items.  Nothing here writes."""

import re
from dataclasses import dataclass

from trioetcd.client.base import BaseClient
from trioetcd.client.errors import shown
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.census import count_items, count_letters, despite_compactions
from trioetcd.client.recipes.queue.protocol.keys import LOWEST, QueueKeys, put_time
from trioetcd.client.recipes.queue.protocol.view import View, view_reads
from trioetcd.client.txn import get_range
from trioetcd.client.values import prefix_end

PAGE_KEYS = 500  # in one page of the search for queues
_IN_USE = re.compile(rb"__claims/(.*)/(?:~(?:reserve|ticket|seq)-[^/]*|\d{5}/\d{16}.*)", re.DOTALL)
_LETTER_OR_ID = re.compile(rb"(__(.*)/(?:dead|ids)/)[0-9a-f-]{16,}", re.DOTALL)
_USED_ID = re.compile(rb"(__.*/used/)[0-9a-f]{32}", re.DOTALL)


@dataclass(frozen=True, slots=True)
class QueueStatus:
    """The state of a queue at one moment, as returned by `Queue.status`."""

    name: str  # The queue's name.
    waiting: int  # The number of items that wait for a worker.
    running: int  # The number of items that workers have claimed.
    delayed: int  # The number of items that wait for a retry, or for the `delay` of their put.
    dead: int  # The number of dead letters.
    # The seconds since the oldest waiting item was put or became due.  Items from Go's recipe or an
    # old release have no time, and are left out.  It is None if no other item is waiting.
    oldest_age: float | None
    oldest_revision: int  # The revision of the oldest waiting item of any origin, or 0.
    has_priorities: bool  # Whether items were put with `Client.priority_queue`.
    other_keys: int = 0  # The number of keys below `NAME/` that are not items, and are left alone.


async def queue_names(client: BaseClient) -> list[str]:
    """See `Client.queues`."""
    names, start, end = set(), b"__", prefix_end(b"__")
    while page := await client.range(start, end, limit=PAGE_KEYS, keys_only=True):
        for kv in page:
            start = kv.key + b"\0"
            if found := _IN_USE.fullmatch(kv.key):
                names.add(found[1])
            elif found := _LETTER_OR_ID.fullmatch(kv.key):
                names.add(found[2])
                start = prefix_end(found[1])  # there may be millions
            elif found := _USED_ID.fullmatch(kv.key):
                start = prefix_end(found[1])
        if not page.more:
            break
    return sorted(map(shown, names))


async def read_status(client: BaseClient, keys: QueueKeys) -> QueueStatus:
    """See `Queue.status`."""
    return await despite_compactions(lambda: _current_status(client, keys))


async def _current_status(client: BaseClient, keys: QueueKeys) -> QueueStatus:
    guards = get_range(keys.guard(0), keys.guard(LOWEST + 1), limit=1, keys_only=True)
    read = await client.txn(then=[guards, *view_reads(keys, 1)])
    guard, *listings = read.listings
    has_priorities = keys.has_priorities or any(
        kv.key.removeprefix(keys.private).isdigit() for kv in guard
    )
    view = View(keys, listings, read.revision)
    return await _status(client, QueueKeys(keys.name, has_priorities=has_priorities), view)


async def _status(client: BaseClient, keys: QueueKeys, view: View) -> QueueStatus:
    """Count at the revision of the view, which has the claims (`held`) and the failed attempts.

    The census lists only the first page of each long *run* of similar keys, such as the delayed
    items of one priority.  It has the rest as `unlisted` ranges, which the server has counted.
    """
    now, revision = wall_clock(), view.revision
    # Each run then lists a waiting item if it has one, and its first items are its oldest.
    census = await count_items(client, keys, revision, len(view.held) + len(view.failures))
    present = {kv.key for kv in census.listed}
    for start, end in census.unlisted:
        present.update(one for one in (*view.held, *view.failures) if start <= one < end)
    running = present.intersection(view.held)
    # These items wait for a retry under their own keys, and not under a key with a due time.
    resting = {name for name, one in view.failures.items() if one.attempt.due > now} & present
    free = [
        keys.parse(kv) for kv in census.listed if kv.key not in running and kv.key not in resting
    ]
    waiting = [item for item in free if item.due <= now]
    delayed = len(resting) + len(free) - len(waiting)
    for start, end in census.unlisted:
        if start.startswith(keys.retries):
            priority = int(start.removeprefix(keys.retries).partition(b"-")[0])
            later = max(start, keys.retries_after(priority, now))
            delayed += (
                await client.range(later, end, limit=1, revision=revision, keys_only=True)
            ).count
    times = [item.due or put_time(item.key) for item in waiting]
    return QueueStatus(
        name=shown(keys.name),
        waiting=max(census.count - len(running) - delayed, 0),
        running=len(running),
        delayed=delayed,
        dead=await count_letters(client, keys, revision),
        oldest_age=max((max(now - time, 0.0) for time in times if time is not None), default=None),
        oldest_revision=min((item.mod_revision for item in waiting), default=0),
        has_priorities=keys.has_priorities,
        other_keys=census.total - census.count,
    )
