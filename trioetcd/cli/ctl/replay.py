"""Replays the past changes of a key or a range, with a watch.

A watch does not end, so the difficulty is to know that it has caught up.  Neither silence nor the
size of a message is evidence.  A replay therefore ends in one of two ways:

- A reliable watch, as `reliable_watches.py` defines it, reports its progress on request.
- Any other watch ends with an event that is sure to come.  Reads find the last change of the keys
  first.  For a large range it is quicker to watch all keys, since every revision changes some key.
  The time for those reads grows with the number of keys times the revisions since that change.
"""

from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.cli.ctl.batches import exceeds_limit
from trioetcd.cli.ctl.finite_watch import FiniteWatch
from trioetcd.cli.ctl.long_work import long_work
from trioetcd.cli.ctl.paged_watch import PagedWatch
from trioetcd.cli.ctl.reliable_watches import has_reliable_watches
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.progress import Progress
from trioetcd.client import Event, Listing
from trioetcd.client.values import ALL
from trioetcd.client.watch import Batch, Watch, WatchRange
from trioetcd.wire.errors import Compacted, EtcdError, PermissionDenied
from trioetcd.wire.pb import etcdserverpb

QUIET_SECONDS = 0.5  # before the wait for a batch counts as long work
PAGE_KEYS = 1000  # a range with more keys is large
COUNTS_PER_CALL = 128  # for a range of up to one page; the default of --max-txn-ops
WORK = "reading the history"


@dataclass
class Replay:
    """The changes from revision `first` to `last` of a key, or of the keys from it up to `end`."""

    session: Session
    key: bytes
    end: bytes
    first: int
    last: int
    ends_with_change: bool = False  # `last` is known to have changed one of the keys
    needs_puts: bool = True  # if not, reliable watches leave them out
    # Fail if the store is compacted at `first`, and its server may drop that revision's deletions.
    needs_all_deletions: bool = False

    async def events(self) -> AsyncGenerator[Event]:
        """Raises Compacted if `first` has been compacted, CommandFailed, or another EtcdError."""
        async with aclosing(self._batches()) as batches:
            async for batch in batches:
                for event in batch.events:
                    if event.revision <= self.last and is_in_range(event.key, self.key, self.end):
                        yield event

    async def narrowed_last(self) -> int:
        """A revision up to `last` after which the keys have not changed.

        A caller that replays several times passes it as `last`, so that only one search is long.
        """
        found = None if await has_reliable_watches(self.session) else await self._last_change()
        return self.last if found is None else found

    async def _batches(self) -> AsyncGenerator[Batch]:
        endpoints = (await self.session.client())._endpoints
        wanted = WatchRange(self.key, self.end, self.first)
        if await has_reliable_watches(self.session):
            watch = FiniteWatch(endpoints, wanted._replace(puts=self.needs_puts))
            async with aclosing(self._read(watch, self.last, asks_progress=True)) as batches:
                async for batch in batches:
                    yield batch
            # Unless events have reached `last`, a report of progress has ended the watch.  It may
            # come from an older member, to which a proxy has changed meanwhile, so ask again.
            if watch.next_revision > self.last or await has_reliable_watches(self.session):
                return
            wanted = wanted._replace(start_revision=watch.next_revision)
        await self._require_all_deletions()
        if (last := await self._last_change()) is None:  # `events` drops the other keys
            wanted, last = wanted._replace(key=ALL, range_end=ALL), self.last
        async with aclosing(
            self._read(PagedWatch(endpoints, wanted), last, asks_progress=False)
        ) as batches:
            async for batch in batches:
                yield batch
        await self._require_all_deletions()  # a compaction may have overtaken the watch

    async def _require_all_deletions(self) -> None:
        """With `needs_all_deletions`, raise Compacted unless `first - 1` can still be read."""
        if self.needs_all_deletions:
            await self._page(self.key, b"", self.first - 1)

    async def _read(self, watch: Watch, last: int, *, asks_progress: bool) -> AsyncGenerator[Batch]:
        """The watch's batches until one reaches revision `last`."""
        if last < watch.next_revision:
            return
        async with AsyncExitStack() as stack:
            async with long_work(self.session, WORK):
                await stack.enter_async_context(watch)
            progress = stack.enter_context(Progress(self.session.console))
            if asks_progress:
                watch.ask_progress()
            while True:
                with self.session.own_limit():
                    batch = await self._next(watch, asks_progress=asks_progress)
                yield batch
                if batch.revision >= last:
                    return
                progress.reach(WORK, batch.revision - self.first, last - self.first)

    async def _next(self, watch: Watch, *, asks_progress: bool) -> Batch:
        with trio.move_on_after(QUIET_SECONDS):
            return await anext(watch)
        if asks_progress:
            watch.ask_progress()  # the last response may have come from a lagging member
        async with long_work(self.session, WORK):
            return await anext(watch)

    async def _last_change(self) -> int | None:
        """The revision of the last change, or one before `first`; None to watch all keys instead.

        That change has either written a key that still exists, or lowered the number of keys.
        """
        if self.ends_with_change:
            return self.last
        page = await self._page(self.key, self.end, self.last)
        # A compaction at `first` may have left that revision without any event.
        if page.more and self.last > self.first and await self._may_read_all_keys():
            return None
        count, written = len(page), _last_write(page)
        while page.more:
            page = await self._page(page[-1].key + b"\0", self.end, self.last)
            count, written = count + len(page), max(written, _last_write(page))
        return await self._last_deletion(max(written, self.first - 1, 1), count) or written

    async def _last_deletion(self, after: int, count: int) -> int:
        """The last revision that has lowered the number of keys to `count`; 0 if there is none.

        A key can exist for a single revision, so no revision later than `after` can be skipped.
        """
        earlier = range(self.last - 1, after - 1, -1)
        total = len(earlier)
        # The revisions in one call: fewer for a large range, since each count visits all its keys.
        size = max(COUNTS_PER_CALL * PAGE_KEYS // max(count, PAGE_KEYS), 1)
        with Progress(self.session.console) as progress:
            while revisions := earlier[:size]:
                try:
                    counts = await self._counts(revisions)
                except EtcdError as error:
                    if isinstance(error, Compacted) and revisions[0] < self.first:
                        break  # a watch can begin one revision earlier than a read
                    if size == 1 or not (exceeds_limit(error) or isinstance(error, Compacted)):
                        raise
                    size //= 2
                    continue
                for revision, found in zip(revisions, counts, strict=True):
                    if found != count:
                        return revision + 1
                earlier = earlier[size:]
                progress.reach("searching for the last change", total - len(earlier), total)
        return 0

    async def _may_read_all_keys(self) -> bool:
        try:
            await self._page(ALL, ALL, 1)  # no key is that old
        except (Compacted, PermissionDenied) as error:
            return isinstance(error, Compacted)  # the permission is checked first
        return True

    async def _page(self, key: bytes, end: bytes, revision: int) -> Listing:
        client = await self.session.client()
        async with long_work(self.session, WORK):
            return await client.range(key, end, revision=revision, limit=PAGE_KEYS, keys_only=True)

    async def _counts(self, revisions: Sequence[int]) -> list[int]:
        """The number of keys at each of these revisions, read in one transaction."""
        read = partial(etcdserverpb.RangeRequest, key=self.key, range_end=self.end, count_only=True)
        request, client = etcdserverpb.TxnRequest(), await self.session.client()
        for revision in revisions:
            request.success.add(request_range=read(revision=revision))
        async with long_work(self.session, WORK):
            found = await client.call("/etcdserverpb.KV/Txn", request, etcdserverpb.TxnResponse)
        return [one.response_range.count for one in found.responses]


def is_in_range(key: bytes, start: bytes, end: bytes) -> bool:
    """Whether a request with the key `start` and the range end `end` includes `key`."""
    return key == start or (key > start and (end == ALL or key < end))


def _last_write(page: Listing) -> int:
    return max((kv.mod_revision for kv in page), default=0)
