"""Warns of keys that may be items of release 0.4 or earlier, which no consumer takes.

Such an item is `NAME/` followed by 16 hexadecimal digits.  Programs name their records like that
too, so only a person can tell which it is.  A client warns once for each queue.
"""

from collections.abc import Iterable
from itertools import islice

from trioetcd.client.base import BaseClient
from trioetcd.client.errors import log, shown
from trioetcd.client.recipes.queue.census import read_keys
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.recipes.queue.protocol.view import View
from trioetcd.client.values import KeyValue

CONFIRMED_KEYS = 16  # of one listing, at most, whose leases are looked up


def warn_of_old_items(keys: QueueKeys, memory: QueueMemory, found: Iterable[KeyValue]) -> None:
    """Warn if any of these keys, whose leases are known, may be such an item."""
    if memory.experience.has_warned_of_old_items:
        return
    if old := next(filter(keys.may_be_old_item, found), None):
        memory.experience.has_warned_of_old_items = True
        log.warning(
            "the queue %r leaves alone keys such as %r, although releases up to 0.4 stored items "
            'under such keys.  If they are items, follow "Queue items of 0.4 and earlier" in the '
            "upgrade guide.  If they are your own records, nothing needs to be done",
            *(shown(keys.name), shown(old.key)),
        )


async def check_listing(
    client: BaseClient, keys: QueueKeys, memory: QueueMemory, view: View, listed: Iterable[KeyValue]
) -> None:
    """Like `warn_of_old_items`, for a read with `keys_only` at the revision of the view.

    A lock's key has the same form, and such a read may omit its lease.  Raises Compacted.
    """
    if not memory.experience.has_warned_of_old_items:
        names = (kv.key for kv in listed if view.may_be_old_item(kv))
        found = await read_keys(client, list(islice(names, CONFIRMED_KEYS)), view.revision)
        warn_of_old_items(keys, memory, found)
