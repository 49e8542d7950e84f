"""Finds the queues of a store, and counts their items.  Nothing here writes."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass

from trioetcd.client.base import BaseClient
from trioetcd.client.errors import shown
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.protocol.keys import LOWEST, Item, QueueKeys, put_time
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.recipes.queue.protocol.selection import SPARE_KEYS
from trioetcd.client.recipes.queue.protocol.view import View, view_reads
from trioetcd.client.recipes.queue.search import QueueSearch
from trioetcd.client.txn import count_prefix, get_range
from trioetcd.client.values import Listing, prefix_end
from trioetcd.wire.errors import Compacted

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
    # The seconds since the oldest waiting item was put or became due.  Items from a plain put or an
    # older release have no time, and are left out.  It is None if no other item is waiting.
    oldest_age: float | None
    oldest_revision: int  # The revision of the oldest waiting item of any origin, or 0.
    has_priorities: bool  # Whether items were put with `Client.priority_queue`.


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


async def read_status(client: BaseClient, keys: QueueKeys, memory: QueueMemory) -> QueueStatus:
    """See `Queue.status`."""
    guards = get_range(keys.guard(0), keys.guard(LOWEST + 1), limit=1, keys_only=True)
    search = QueueSearch(client, keys, memory)
    reads = view_reads(keys, memory.experience.head_keys + SPARE_KEYS)
    while True:
        read = await client.txn(then=[count_prefix(keys.dead), guards, *reads])
        dead, guard, *listings = read.listings
        has_priorities = keys.has_priorities or any(
            kv.key.removeprefix(keys.private).isdigit() for kv in guard
        )
        view = View(keys, listings, read.revision)
        census = _Census(client, QueueKeys(keys.name, has_priorities=has_priorities), view)
        with suppress(Compacted):
            return await census.status(search, dead.count)


class _Census:
    """Counts at the revision of a view, with a few reads for each priority that is in use."""

    def __init__(self, client: BaseClient, keys: QueueKeys, view: View) -> None:
        self._client = client
        self._keys = keys
        self._view = view
        self._now = wall_clock()
        failed = {name for name, one in view.failures.items() if one.attempt.due > self._now}
        self._delayed_in_place = failed.difference(view.missing(failed))
        self._running = set(view.held).difference(view.missing(view.held))
        self._needed = len(view.held) + len(failed) + 1  # keys among which one must be waiting

    async def status(self, search: QueueSearch, dead: int) -> QueueStatus:
        keys, view = self._keys, self._view
        retries = await self._heads(keys.retries, prefix_end(keys.retries))
        delayed = len(self._delayed_in_place)
        for priority in sorted({item.priority for item in retries}):
            start = keys.retries_after(priority, self._now)
            delayed += (await self._read(start, prefix_end(keys.retries_of(priority)), 1)).count
        if keys.has_priorities:
            plain = await self._heads(keys.items, keys.retries)
        else:
            plain = list(map(keys.parse, await search.by_age(view, self._needed)))
        sequenced = await self._heads(prefix_end(keys.retries), prefix_end(keys.items))
        age, revision = self._oldest([*plain, *retries, *sequenced])
        running = len(self._running)
        waiting = max(view.length - running - delayed, 0)
        return QueueStatus(
            shown(keys.name), waiting, running, delayed, dead, age, revision, keys.has_priorities
        )

    def _oldest(self, items: list[Item]) -> tuple[float | None, int]:
        """The age and the revision of the item that has waited longest."""
        busy = self._running | self._delayed_in_place
        waiting = [item for item in items if item.due <= self._now and item.key not in busy]
        if not waiting:
            return None, 0
        times = [item.due or put_time(item.key) for item in waiting]
        ages = [max(self._now - time, 0.0) for time in times if time is not None]
        return max(ages, default=None), min(item.mod_revision for item in waiting)

    async def _heads(self, start: bytes, end: bytes) -> list[Item]:
        """The first items of each priority, in a range whose keys continue with the priority."""
        items: list[Item] = []
        prefix = start
        while True:
            page = await self._read(start, end, self._needed)
            items += map(self._keys.parse, page)
            if not page.more or not self._keys.has_priorities:
                return items
            start = prefix + b"%05d" % (items[-1].priority + 1)
            if not items[-1].key < start < end:  # the keys are not those of a priority queue
                return items

    async def _read(self, start: bytes, end: bytes, limit: int) -> Listing:
        revision = self._view.revision
        return await self._client.range(start, end, limit=limit, revision=revision, keys_only=True)
