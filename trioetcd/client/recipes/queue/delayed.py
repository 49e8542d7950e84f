"""Finds the first delayed items of a priority queue, in a few calls however many priorities it has.

Delayed items are sorted by priority first, and by due time second.  So an item that is due can lie
behind any number that are not.  The search reads a short page, and if the page ends with an item
that is not due, it jumps to the next priority.  It stops when enough items are due.

Each jump would be a call.  But the next search mostly makes the same jumps, so the client remembers
their targets, and reads a page at each of them in one transaction.  The targets only cut the range
into *spans*, all of which are read.  Outdated targets therefore cost time, but hide no item.
"""

from collections import deque
from collections.abc import Sequence
from itertools import islice, pairwise
from operator import attrgetter

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.queue.census import CHECKED_KEYS
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.view import View
from trioetcd.client.txn import get_range
from trioetcd.client.values import KeyValue, Listing
from trioetcd.wire.errors import TooManyOperations

SPARE_KEYS = 16  # in a page; they cost as much as one more page, and may cover further priorities
GROWTH = 8  # of the number of pages from one call to the next

type Span = tuple[bytes, bytes]  # the start and the end of a range of keys


class DelayedSearch:
    """Reads the delayed items of one priority queue, at the revision of a view."""

    def __init__(self, client: BaseClient, keys: QueueKeys, jumps: set[int]) -> None:
        """`jumps` has the priorities to which earlier searches have jumped, and is updated."""
        self._client = client
        self._keys = keys
        self._jumps = jumps
        self._max_pages = CHECKED_KEYS  # in one call

    async def first(self, view: View, needed: int, now: float) -> list[KeyValue]:
        """Return the first items of each priority, until `needed` are due.  Raises Compacted.

        The view has the first page of the delayed items, and the first undelayed (`plain`) items.
        A span's page may end early, so `found` is complete only up to the first unread span.
        """
        keys, end = self._keys, self._keys.retries_end
        if not (start := self._following(view.heads.delayed, end, now)):
            return view.delayed
        if len(view.plain) >= needed:  # items of a lower priority come after all of those
            end = min(end, keys.retries_of(keys.parse(view.plain[-1]).priority + 1))
        targets = {keys.retries_of(priority): priority for priority in self._jumps}
        cuts = sorted(target for target in targets if start < target < end)
        spans = deque(pairwise([start, *cuts, end]) if start < end else ())
        found, page_count = list(view.delayed), 1
        due = [kv.key for kv in found if keys.parse(kv).due <= now]
        while spans and sum(key < _first_unread(spans) for key in due) < needed:
            batch = list(islice(spans, page_count))
            pages = await self._read(batch, needed + SPARE_KEYS, view.revision)
            unread = []  # the rest of each span that may have further items that are due
            for page in pages:
                start, end = spans.popleft()
                items = list(filter(keys.is_item, page))
                found += items
                due += (kv.key for kv in items if keys.parse(kv).due <= now)
                if not page and start in targets:
                    self._jumps.discard(targets[start])
                if following := self._following(page, end, now):
                    unread.append((following, end))
            spans.extendleft(reversed(unread))
            page_count = min(page_count * GROWTH, CHECKED_KEYS)
        found.sort(key=attrgetter("key"))
        return [kv for kv in found if not spans or kv.key < _first_unread(spans)]

    def _following(self, page: Listing, end: bytes, now: float) -> bytes:
        """The first key between this page and `end` at which an item may be due, or nothing."""
        if not page.more:
            return b""
        following = page[-1].key + b"\0"
        if self._keys.is_item(page[-1]) and (last := self._keys.parse(page[-1])).due > now:
            self._jumps.add(last.priority + 1)
            following = max(following, self._keys.retries_of(last.priority + 1))
        return following if following < end else b""

    async def _read(self, spans: Sequence[Span], limit: int, revision: int) -> Sequence[Listing]:
        """Read a page of the first spans, of as many as the server's --max-txn-ops allows."""
        while True:
            spans = spans[: self._max_pages]
            reads = [
                get_range(*span, limit=limit, revision=revision, keys_only=True) for span in spans
            ]
            try:
                return (await self._client.txn(then=reads)).listings
            except TooManyOperations:
                if len(spans) == 1:
                    raise
                self._max_pages = len(spans) // 2


def _first_unread(spans: deque[Span]) -> bytes:
    start, _ = spans[0]
    return start
