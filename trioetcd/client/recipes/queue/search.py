"""Finds the next items if a view does not show them, at a cost that does not grow with a queue."""

from __future__ import annotations

from itertools import islice
from operator import attrgetter

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.recipes.queue.protocol.selection import SPARE_KEYS
from trioetcd.client.recipes.queue.protocol.view import Heads, View
from trioetcd.client.txn import get_range
from trioetcd.client.values import KeyValue, prefix_end

SORTED_KEYS = 256  # that a client remembers at least, after the server has sorted a queue by age
SORTS_PER_QUEUE = 32  # it remembers this share of a longer queue, so the cost per item is constant
CHECKED_KEYS = 128  # of the remembered keys, read again in one transaction; etcd's limit


class QueueSearch:
    """Reads the head of one queue, at the revision of a view.  Its methods raise Compacted."""

    def __init__(self, client: BaseClient, keys: QueueKeys, memory: QueueMemory) -> None:
        self._client = client
        self._keys = keys
        self._memory = memory

    async def heads(self, view: View, needed: int) -> Heads:
        plain, sequenced = view.heads.plain, view.heads.sequenced
        aged = plain.items if self._keys.has_priorities else await self.by_age(view, needed)
        return Heads(aged, sequenced.items, await self._first_delayed(view, needed, wall_clock()))

    async def _first_delayed(self, view: View, needed: int, now: float) -> list[KeyValue]:
        """Read the first delayed items of one priority after another, until enough are due."""
        keys, plain, page = self._keys, view.heads.plain, view.heads.delayed
        found = list(page)
        while page.more and keys.has_priorities:
            priority = keys.parse(page[-1]).priority
            is_behind_enough = len(plain) >= needed and priority >= keys.parse(plain[-1]).priority
            if is_behind_enough or sum(keys.parse(kv).due <= now for kv in found) >= needed:
                break
            page = await self._client.range(
                max(prefix_end(keys.retries_of(priority)), page[-1].key + b"\0"),
                prefix_end(keys.retries),
                limit=needed,
                revision=view.revision,
                keys_only=True,
            )
            found += page
        return found

    async def by_age(self, view: View, needed: int) -> list[KeyValue]:
        """Return the oldest items with arbitrary keys, of which the view has the first by key.

        The server has to sort all of them for that, so the client remembers the result.  It stays
        valid apart from deletions, because whatever is written later is younger.
        """
        keys, head = self._keys, view.heads.plain
        if not head.more:
            self._memory.oldest = {}
            return sorted(head, key=attrgetter("mod_revision"))
        if len(remaining := await self._first_unchanged(view, needed)) >= needed:
            return remaining
        found = await self._client.range(
            keys.items,
            keys.retries,
            limit=needed + max(SORTED_KEYS, head.count // SORTS_PER_QUEUE),
            revision=view.revision,
            keys_only=True,
            order_by="mod",
        )
        self._memory.oldest = {kv.key.removeprefix(keys.items): kv for kv in found}
        return list(found[:needed])

    async def _first_unchanged(self, view: View, needed: int) -> list[KeyValue]:
        """Return the first remembered items, and forget those that have left the queue."""
        prefix, known = self._keys.items, self._memory.oldest
        size = min(2 * (needed + SPARE_KEYS), CHECKED_KEYS)
        unchanged: dict[bytes, KeyValue] = {}
        while len(unchanged) < needed:
            unchecked = (
                (name, kv)
                for name, kv in known.items()
                if name not in unchanged and kv.mod_revision <= view.revision
            )
            if not (batch := dict(islice(unchecked, size))):
                break
            read = await self._client.txn(
                then=[
                    get_range(prefix + name, b"", revision=view.revision, keys_only=True)
                    for name in batch
                ]
            )
            for (name, before), found in zip(batch.items(), read.listings, strict=True):
                if found and found[0].mod_revision == before.mod_revision:
                    unchanged[name] = found[0]
                else:
                    known.pop(name, None)
        return list(unchanged.values())
