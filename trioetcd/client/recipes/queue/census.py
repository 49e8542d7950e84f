"""Counts the items and the dead letters of a queue, apart from other keys below their prefixes.

A count reads the keys in pages, but passes over two kinds of range, which the server counts: those
that cannot have an item, and the rest of a *run*, such as all `~seq-` keys, once a whole page of it
has consisted of items.  So its cost grows neither with a backlog nor with a nested queue.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.view import marks_of
from trioetcd.client.txn import get_range, key
from trioetcd.client.values import KeyValue, Listing, prefix_end
from trioetcd.wire.errors import Compacted

COUNTED_KEYS = 500  # in the first page
MAX_PAGE_KEYS = 16_000  # at which the pages of a long scan stop growing
CHECKED_KEYS = 128  # that are read by their names in one transaction; etcd's limit


@dataclass(slots=True)
class Census:
    """The wanted keys below a prefix, at one revision."""

    revision: int
    total: int  # of all keys below the prefix
    listed: list[KeyValue] = field(default_factory=list)  # without their values
    # The rest of each run, which was only counted: the number of keys, by their start and end.
    unlisted: dict[tuple[bytes, bytes], int] = field(default_factory=dict)

    @property
    def count(self) -> int:
        return len(self.listed) + sum(self.unlisted.values())


async def despite_compactions[T](read: Callable[[], Awaitable[T]]) -> T:
    """Repeat a read that begins at the current revision, if a compaction overtakes it."""
    while True:
        with suppress(Compacted):
            return await read()


async def current_items(client: BaseClient, keys: QueueKeys) -> Census:
    return await despite_compactions(partial(count_items, client, keys))


async def count_items(
    client: BaseClient, keys: QueueKeys, revision: int = 0, spare_keys: int = 0
) -> Census:
    """Count at `revision`, or now if it is 0, in pages that have `spare_keys` more keys than usual.

    The names alone leave two kinds of key in doubt, and these are read again.  A key with an item's
    form may be a lock's, which only its lease shows.  A key of another form is an item if an older
    worker has *marked* it with a claim or an attempt record.  Raises Compacted.
    """
    page_keys = COUNTED_KEYS + spare_keys
    census = await _count(client, keys, keys.items, keys.is_item, revision, page_keys)
    marks: dict[bytes, int] = {}  # the revision of the mark, by the marked key
    if census.count < census.total:
        claims = await client.get_prefix(keys.claims, revision=census.revision, keys_only=True)
        marks = marks_of(keys, claims)
    possible_locks = [kv.key for kv in census.listed if keys.may_be_lock(kv.key)]
    census.listed = [kv for kv in census.listed if not keys.may_be_lock(kv.key)]
    for kv in await read_keys(client, [*possible_locks, *marks], census.revision):
        if keys.is_item(kv, marks.get(kv.key, 0)):
            census.listed.append(kv)
    return census


async def count_letters(client: BaseClient, keys: QueueKeys, revision: int = 0) -> int:
    """Raises Compacted."""
    return (await _count(client, keys, keys.dead, keys.is_letter, revision, COUNTED_KEYS)).count


async def _count(
    client: BaseClient,
    keys: QueueKeys,
    prefix: bytes,
    is_wanted: Callable[[KeyValue], bool],
    revision: int,
    page_keys: int,
) -> Census:
    async def read(start: bytes) -> Listing:
        end = prefix_end(prefix)
        return await client.range(start, end, limit=page_keys, revision=revision, keys_only=True)

    page = await read(prefix)
    revision = revision or page.revision
    census = Census(revision, page.count)
    while True:
        wanted = list(filter(is_wanted, page))
        census.listed += wanted
        if not page.more:
            return census
        following, unread = page[-1].key + b"\0", page.count - len(page)
        run = keys.run_of(page[0].key)
        if run and len(wanted) == len(page) and page[-1].key.startswith(run):
            # A page's `count` covers all keys from its start on, so the difference is the rest.
            page = await read(prefix_end(run))
            census.unlisted[following, prefix_end(run)] = unread - page.count
        else:
            if len(wanted) < len(page) < MAX_PAGE_KEYS:  # many foreign keys may follow
                page_keys *= 2
            page = await read(keys.next_form(following) if prefix == keys.items else following)


async def read_keys(client: BaseClient, names: Sequence[bytes], revision: int) -> list[KeyValue]:
    """Read those of the keys that exist, with their leases, but usually without their values.

    etcd 3.7 omits the leases from a read with `keys_only`.  So that option is used only if the
    conditions show that no key of the batch has a lease.  Raises Compacted.
    """
    found: list[KeyValue] = []
    for start in range(0, len(names), CHECKED_KEYS):
        batch = names[start : start + CHECKED_KEYS]
        read = await client.txn(
            [key(name).lease_id == 0 for name in batch],
            [get_range(name, b"", revision=revision, keys_only=True) for name in batch],
            [get_range(name, b"", revision=revision) for name in batch],
        )
        found += (kv for listing in read.listings for kv in listing)
    return found
