"""Finds the next items of a queue, at a cost that does not grow with the queue's length."""

from __future__ import annotations

from collections.abc import Iterable
from heapq import merge
from itertools import islice
from math import inf
from operator import attrgetter
from typing import NamedTuple, TypeAlias

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue_store.keys import ATTEMPT, CLAIMS, Item, QueueKeys
from trioetcd.client.txn import Operation
from trioetcd.client.values import KeyValue, Listing, prefix_end
from trioetcd.wire.pb import etcdserverpb

SORTED_KEYS = 256  # that a client remembers at least, after the server has sorted a queue by age
SORTS_PER_QUEUE = 32  # it remembers this share of a longer queue, so the cost per item is constant
CHECKED_KEYS = 16  # of the remembered keys, read again in one transaction

# The oldest items whose keys say nothing about their age, by the queue's full prefix and their id.
OldestItems: TypeAlias = dict[bytes, dict[bytes, KeyValue]]


class Claims(NamedTuple):
    """The items of a queue that workers have taken."""

    held: set[bytes]  # keys of items
    attempts: dict[bytes, KeyValue]  # the attempt records, by the keys of their items
    revision: int  # of the store


class QueueSearch:
    """Reads the head of one queue."""

    def __init__(self, client: BaseClient, keys: QueueKeys, oldest: OldestItems) -> None:
        self._client = client
        self._keys = keys
        self._oldest = oldest

    async def claims(self) -> Claims:
        listing = await self._client.get_prefix(self._keys.claims)
        claims = Claims(set(), {}, listing.revision)
        for kv in listing:
            if kv.lease_id or not kv.key.endswith(ATTEMPT):
                claims.held.add(kv.key.removeprefix(CLAIMS))
            else:
                claims.attempts[kv.key.removeprefix(CLAIMS).removesuffix(ATTEMPT)] = kv
        return claims

    async def next_items(self, held: set[bytes], count: int) -> tuple[list[Item], float]:
        """Return up to `count` available items in order, and the time when a retry becomes due.

        A failed item was written again when it failed, so it follows the items that were waiting
        then.  Thus neither retries nor new items can keep the others from being taken.
        """
        keys, limit = self._keys, len(held) + count
        heads = await self._client.txn(
            then=[
                _first_keys(keys.items, keys.retries, limit),
                _first_keys(keys.retries, prefix_end(keys.retries), limit),
                _first_keys(prefix_end(keys.retries), prefix_end(keys.items), limit),
            ]
        )
        plain, retries, sequenced = heads.listings
        ordered = plain if keys.has_priorities else await self._by_age(plain, held)
        new = _in_order(self._free(ordered, held), self._free(sequenced, held))
        due, next_due = await self._due_retries(retries, held, new[0].priority if new else inf)
        return _in_order(new, due)[:count], next_due

    def _free(self, found: Iterable[KeyValue], held: set[bytes]) -> list[Item]:
        return [self._keys.parse(kv) for kv in found if kv.key not in held]

    async def _due_retries(
        self, page: Listing, held: set[bytes], last_priority: float
    ) -> tuple[list[Item], float]:
        """Skip from one priority to the next, until one has retries that are due."""
        now, next_due = wall_clock(), inf
        while free := self._free(page, held):
            if due := [item for item in free if item.due <= now]:
                return due, now
            next_due = min(next_due, *(item.due for item in free))
            if not page.more or free[-1].priority >= last_priority:
                break
            start = prefix_end(self._keys.retries_of(free[-1].priority))
            end = prefix_end(self._keys.retries)
            page = await self._client.range(start, end, limit=len(page), keys_only=True)
        return [], next_due

    async def _by_age(self, head: Listing, held: set[bytes]) -> list[KeyValue]:
        """Return the oldest items with arbitrary keys, of which `head` has the first by key.

        The server has to sort all of them for that, so the client remembers the result.  It stays
        valid apart from deletions, because whatever is written later is younger.
        """
        keys = self._keys
        queue = self._client._endpoints.prefix + keys.items
        if not head.more:
            self._oldest.pop(queue, None)
            return sorted(head, key=attrgetter("mod_revision"))
        if remaining := await self._first_unchanged(self._oldest.get(queue, {}), held):
            return remaining
        limit = len(held) + max(SORTED_KEYS, head.count // SORTS_PER_QUEUE)
        found = await self._client.range(
            keys.items, keys.retries, limit=limit, keys_only=True, order_by="mod"
        )
        self._oldest[queue] = {kv.key.removeprefix(keys.items): kv for kv in found}
        return list(found)

    async def _first_unchanged(
        self, known: dict[bytes, KeyValue], held: set[bytes]
    ) -> list[KeyValue]:
        """Return the first free items of `known`, and forget those that have left the queue."""
        prefix = self._keys.items
        while batch := dict(
            islice((pair for pair in known.items() if prefix + pair[0] not in held), CHECKED_KEYS)
        ):
            read = await self._client.txn(then=[_first_keys(prefix + one, b"", 1) for one in batch])
            unchanged = []
            for (item_id, before), found in zip(batch.items(), read.listings, strict=True):
                if found and found[0].mod_revision == before.mod_revision:
                    unchanged.append(found[0])
                else:
                    known.pop(item_id, None)
            if unchanged:
                return unchanged
        return []


def _in_order(first: list[Item], second: list[Item]) -> list[Item]:
    return list(merge(first, second, key=attrgetter("priority", "mod_revision")))


def _first_keys(start: bytes, end: bytes, limit: int) -> Operation:
    request = etcdserverpb.RangeRequest(key=start, range_end=end, limit=limit, keys_only=True)
    return etcdserverpb.RequestOp(request_range=request)
