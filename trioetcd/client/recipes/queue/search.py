"""Finds a queue's next items by further reads, at a cost that does not grow with the queue.

A consumer first reads a *view*: all claims, and the first few keys of each kind of item.  Usually
those are the next items to deliver.  The kinds are these:

    sequenced   Items of `Queue.put`.  Their keys sort in the order of delivery, as in the view.
    delayed     Items that wait for a time.  They sort by priority first, so a due item may come
                after many that are not due.  The search reads the first of each priority.
    plain       Items of priority queues and of Go's recipe.  They share the *mixed range* of keys
                with the program's own keys, which may hide them.  The search reads that range in
                the order of writing, and remembers the items and its progress in a *survey*.
"""

from operator import attrgetter

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.census import CHECKED_KEYS, MAX_PAGE_KEYS, read_keys
from trioetcd.client.recipes.queue.delayed import DelayedSearch
from trioetcd.client.recipes.queue.old_items import check_listing
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.recipes.queue.protocol.selection import SPARE_KEYS
from trioetcd.client.recipes.queue.protocol.survey import Survey
from trioetcd.client.recipes.queue.protocol.view import Heads, View
from trioetcd.client.values import KeyValue

SORTED_KEYS = 256  # that a client reads at least, when the server sorts the mixed range by age
SORTS_PER_QUEUE = 32  # it reads this share of a longer range, so the cost per key is constant
BUMPED_REVISIONS = 100_000_000  # a step that indicates a restore with `--bump-revision`


class QueueSearch:
    """Reads the head of one queue, at the revision of a view.  Its methods raise Compacted."""

    def __init__(self, client: BaseClient, keys: QueueKeys, memory: QueueMemory) -> None:
        self._client = client
        self._keys = keys
        self._memory = memory
        self._delayed = DelayedSearch(client, keys, memory.jumps)

    async def heads(self, view: View, needed: int, *, can_wait: bool) -> Heads:
        """Return the first `needed` items of each kind, or all if there are fewer.

        If the caller `can_wait`, the newest plain items may be left out, provided that no item in
        the result should come after them.  The caller's watch, from `Heads.revision`, finds them.
        """
        # `view.heads.plain` lists the first keys of the mixed range, and `view.plain` has the items
        # among them.  The check only warns of keys that may be items of an old release.
        await check_listing(self._client, self._keys, self._memory, view, view.heads.plain)
        plain, revision = view.plain, view.revision
        if not view.shows_plain_items(needed):
            plain, revision = await self._surveyed(view, needed, can_wait=can_wait)
        # Some keys are items only by a record of their failure, so no listing shows them as such.
        marked = await read_keys(self._client, view.marked_failures, view.revision)
        order = attrgetter("key" if self._keys.has_priorities else "mod_revision")
        plain = sorted([*plain, *filter(view.is_item, marked)], key=order)
        delayed = view.delayed
        if self._keys.has_priorities:
            delayed = await self._delayed.first(view, needed, wall_clock())
        return Heads(plain, view.sequenced, delayed, revision)

    async def _surveyed(
        self, view: View, needed: int, *, can_wait: bool
    ) -> tuple[list[KeyValue], int]:
        """Return the first items of the mixed range, and the revision up to which none is missing.

        Whatever the survey lacks is younger than all that it has.  So the server has to pass over
        the range only if a younger item could come before one that may be claimed now.
        """
        survey, has_priorities = await self._valid_survey(view), self._keys.has_priorities
        while True:
            revision = min(survey.revision, view.revision)  # the survey lacks nothing up to here
            found = await self._first_unchanged(survey, view, needed)
            # The items that no consumer has claimed.
            free = [
                kv for kv in (*found, *view.sequenced, *view.delayed) if kv.key not in view.held
            ]
            # `is_enough`: no item that the survey lacks can precede the first `needed` items.
            # `is_in_order`: no such item can precede any item that the consumer could claim now.
            if has_priorities:  # a young item may have any priority
                is_enough, is_in_order = False, not free
            else:
                # A page may have ended within the transaction at `revision + 1`.  What the survey
                # lacks of it is no older than the items found, so those count.  But it is missing
                # from the result, so a consumer that could claim them must read on.
                is_enough = sum(kv.mod_revision <= revision + 1 for kv in found) >= needed
                is_in_order = all(kv.mod_revision <= revision for kv in free)
            if is_enough or revision == view.revision:
                return found, view.revision
            if is_in_order and can_wait and survey.can_be_watched(view.revision):
                return found, revision
            await self._extend(survey, view)

    async def _valid_survey(self, view: View) -> Survey:
        """The client's survey, or a new one after a restore, which can bring old items back.

        The revision does not show a restore without a jump once the store has passed the survey
        again.  But a restore ends all connections, so any new connection discards the survey too.
        """
        known, current = self._memory.survey.revision, view.revision
        # Consumers share the survey, so it may be ahead of this view without any restore.
        if current < known:
            current = (await self._client.range(self._keys.items, b"", keys_only=True)).revision
        channels = self._client._endpoints.channels
        connections = frozenset(filter(None, (one.free_connection() for one in channels)))
        has_reconnected = not connections <= self._memory.survey.connections
        if has_reconnected or not known <= current < known + BUMPED_REVISIONS:
            self._memory.survey = Survey(connections=connections)
        return self._memory.survey

    async def _extend(self, survey: Survey, view: View) -> None:
        """Add the oldest items that the survey lacks, or all of them if priorities order them."""
        keys, limit = self._keys, max(SORTED_KEYS, view.heads.plain.count // SORTS_PER_QUEUE)
        while (since := survey.revision) < view.revision:
            page = await self._client.range(
                *keys.mixed,
                limit=limit,
                revision=view.revision,
                keys_only=True,
                order_by="mod",
                min_mod_revision=since + 1,
            )
            await check_listing(self._client, keys, self._memory, view, page)
            # The page may end among the keys of one transaction.
            until = page[-1].mod_revision - 1 if page.more else view.revision
            survey.add(keys, page, since, until)
            survey.has_caught_up = not page.more  # only then may a watch continue it
            # Without priorities, the oldest items come first, so one page with an item may do.
            if until > since and not keys.has_priorities and any(map(keys.is_item, page)):
                return
            if limit < MAX_PAGE_KEYS or until == since:  # one revision may have filled the page
                limit *= 4

    async def _first_unchanged(self, survey: Survey, view: View, needed: int) -> list[KeyValue]:
        """Return the first known items, and forget those that have left the queue."""
        keys, size = self._keys, needed + SPARE_KEYS
        known = survey.in_order(view.revision, has_priorities=keys.has_priorities)
        unchanged: list[KeyValue] = []
        while known and len(unchanged) < needed:
            size = min(2 * size, CHECKED_KEYS)
            batch, known = known[:size], known[size:]
            names = [keys.items + name for name, _ in batch]
            found = {kv.key: kv for kv in await read_keys(self._client, names, view.revision)}
            for name, mod_revision in batch:
                kv = found.get(keys.items + name)
                if kv and kv.mod_revision == mod_revision and keys.is_item(kv):
                    unchanged.append(kv)
                else:
                    survey.discard(name, mod_revision)
        return unchanged
