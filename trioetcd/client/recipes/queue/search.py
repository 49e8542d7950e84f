"""Finds the next items of a queue, at a cost that does not grow with the queue's length."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from heapq import merge
from itertools import chain, islice, takewhile
from math import inf
from operator import attrgetter
from typing import NamedTuple

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.keys import ATTEMPT, CLAIMS, Attempt, Item, QueueKeys
from trioetcd.client.recipes.queue.memory import Failure, QueueMemory
from trioetcd.client.txn import Operation, get_prefix, get_range
from trioetcd.client.values import KeyValue, Listing, prefix_end
from trioetcd.wire.errors import Compacted

SORTED_KEYS = 256  # that a client remembers at least, after the server has sorted a queue by age
SORTS_PER_QUEUE = 32  # it remembers this share of a longer queue, so the cost per item is constant
CHECKED_KEYS = 128  # of the remembered keys, read again in one transaction; etcd's limit
SPARE_KEYS = 4  # read beyond what the previous search needed, in case more items are claimed now
_WANTED = re.compile(rb"[1-9]\d?")  # the value of a ticket
_ORDER = attrgetter("priority", "place")


class View:
    """The claims, the line and the first item keys of a queue, at one revision."""

    def __init__(self, keys: QueueKeys, listings: Sequence[Listing], revision: int) -> None:
        claims, *self.heads = listings  # of the plain, the delayed and the sequenced items
        self.revision = revision
        self.length = sum(head.count for head in self.heads)
        self.held: set[bytes] = set()  # the keys of the claimed items
        self.records: dict[bytes, KeyValue] = {}  # the attempt records, by the keys of their items
        self.line: list[KeyValue] = []  # the tickets, in the order in which they were written
        self.has_reserve = False
        for kv in claims:
            if kv.key.startswith(keys.tickets):
                if kv.lease_id and _WANTED.fullmatch(kv.value):  # or no worker has written it
                    self.line.append(kv)
            elif kv.key.startswith(keys.reserve):
                self.has_reserve = True
            elif kv.lease_id or not kv.key.endswith(ATTEMPT):
                self.held.add(kv.key.removeprefix(CLAIMS))
            else:
                self.records[kv.key.removeprefix(CLAIMS).removesuffix(ATTEMPT)] = kv
        self.line.sort(key=attrgetter("mod_revision"))
        # The last attempts of the items that have a record and no claim.
        self.failures = {
            item_key: Failure(Attempt.decode(record), record.mod_revision)
            for item_key, record in self.records.items()
            if item_key not in self.held
        }

    def shows_free(self, item_key: bytes) -> bool:
        """Whether the item is among the first of the queue, and has no claim."""
        return item_key not in self.held and any(kv.key == item_key for kv in chain(*self.heads))

    def missing(self, item_keys: Iterable[bytes]) -> list[bytes]:
        """Those of the keys that have certainly left the queue."""
        if any(head.more for head in self.heads):
            return []
        present = {kv.key for kv in chain(*self.heads)}
        return [item_key for item_key in item_keys if item_key not in present]


class Available(NamedTuple):
    """The result of a search."""

    items: list[Item]  # in the order of their delivery
    next_due: float  # when another item becomes available, in seconds since 1970


class QueueSearch:
    """Reads the head of one queue."""

    def __init__(
        self, client: BaseClient, keys: QueueKeys, memory: QueueMemory, *, is_ordered: bool
    ) -> None:
        self._client = client
        self._keys = keys
        self._memory = memory
        self._is_ordered = is_ordered

    def reads(self) -> list[Operation]:
        """The operations whose results make a `View`."""
        keys, limit = self._keys, self._memory.head_keys + SPARE_KEYS
        after_retries = prefix_end(keys.retries)
        return [
            get_prefix(keys.claims),
            get_range(keys.items, keys.retries, limit=limit, keys_only=True),
            get_range(keys.retries, after_retries, limit=limit, keys_only=True),
            get_range(after_retries, prefix_end(keys.items), limit=limit, keys_only=True),
        ]

    async def available(self, view: View, count: int) -> Available | None:
        """Find the first `count` available items.  Returns None if that takes a new view."""
        failures = self._unrecorded(view) | view.failures
        needed = len(view.held) + len(failures) + count
        self._memory.head_keys = max(needed, self._memory.head_keys - 1)
        if any(head.more and len(head) < needed for head in view.heads):
            return None
        plain, _, sequenced = view.heads
        now = wall_clock()
        try:
            aged = plain if self._keys.has_priorities else await self.by_age(view, needed)
            delayed = await self._first_delayed(view, needed, now)
        except Compacted:
            return None
        items = self._in_order([aged, sequenced, delayed], view.held, failures, now)
        next_due = min((item.due for item in items if item.due > now), default=inf)
        if self._is_ordered:
            retried = {name for name, one in failures.items() if not one.attempt.fatal_error}
            items = list(takewhile(lambda item: item.due <= now or item.key not in retried, items))
        return Available([item for item in items if item.due <= now][:count], next_due)

    def _unrecorded(self, view: View) -> dict[bytes, Failure]:
        prefix, unrecorded = self._keys.items, self._memory.unrecorded
        for item_key in view.missing(prefix + name for name in unrecorded):
            del unrecorded[item_key.removeprefix(prefix)]
        return {prefix + name: failure for name, failure in unrecorded.items()}

    def _in_order(
        self,
        runs: list[Iterable[KeyValue]],
        held: set[bytes],
        failures: dict[bytes, Failure],
        now: float,
    ) -> list[Item]:
        """Merge the unclaimed items of sorted runs.  Items under a key that is not due come last.

        A failed item follows the items that were waiting when it failed, unless the queue is
        ordered.  Thus neither retries nor new items can keep the others from being taken.
        """
        ready: list[list[Item]] = []
        failed, later = [], []
        for run in runs:
            ready.append([])
            for kv in run:
                if kv.key in held:
                    continue
                item, failure = self._keys.parse(kv), failures.get(kv.key)
                if failure is not None and kv.create_revision <= failure.revision:
                    failed.append(self._after(failure, item))
                elif item.due > now:
                    later.append(item)
                else:
                    ready[-1].append(item)
        return [*merge(sorted(failed, key=_ORDER), *ready, key=_ORDER), *later]

    def _after(self, failure: Failure, item: Item) -> Item:
        attempt = failure.attempt
        keeps_place = self._is_ordered or not attempt.due  # a hand-back sets no due time
        return item._replace(
            place=0 if keeps_place else failure.revision,
            attempts=attempt.number,
            due=attempt.due,
            fatal_error=attempt.fatal_error,
        )

    async def _first_delayed(self, view: View, needed: int, now: float) -> list[KeyValue]:
        """Read the first delayed items of one priority after another, until enough are due."""
        keys, (plain, page, _) = self._keys, view.heads
        found = list(page)
        while page.more and keys.has_priorities:
            priority = keys.parse(page[-1]).priority
            is_behind_enough = len(plain) >= needed and priority >= keys.parse(plain[-1]).priority
            if is_behind_enough or sum(keys.parse(kv).due <= now for kv in found) >= needed:
                break
            page = await self._client.range(
                prefix_end(keys.retries_of(priority)),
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
        keys, head = self._keys, view.heads[0]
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
