"""Waits until a queue is empty.

An item has a key below `NAME/` until it is finished or dead, and moves between keys in one
transaction, so a single read shows whether work is left.  The queue cannot be empty while any item
of that read exists.  It is therefore enough to watch one item, and to read again when it is gone.
The last item usually goes last, so a backlog of any length takes only a few requests.
"""

from functools import partial

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.leased_keys import until_deleted
from trioetcd.client.recipes.queue.census import current_items
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.transport.calls import retry_forever
from trioetcd.client.values import KeyValue


async def until_empty(
    client: BaseClient, keys: QueueKeys, memory: QueueMemory, seconds: float
) -> bool:
    """Return whether a read has found the queue empty in time."""
    endpoints, read = client._endpoints, partial(_last_item, client, keys)
    if not seconds:
        return await read() is None
    with trio.move_on_after(seconds):
        while True:
            # A client that has never reached the queue may have a wrong address.
            found = await (retry_forever(endpoints, read) if memory.has_responded else read())
            memory.has_responded = True
            if found is None:
                return True
            last, revision = found
            await until_deleted(endpoints, last.key, last.create_revision, revision)
    return False


async def _last_item(client: BaseClient, keys: QueueKeys) -> tuple[KeyValue, int] | None:
    """One of the last items, and the revision of the read."""
    last = await client.get_prefix(keys.items, limit=1, descending=True, keys_only=True)
    if not last:
        return None
    if keys.is_item(last[0]) and not keys.may_be_lock(last[0].key):
        return last[0], last.revision
    census = await current_items(client, keys)
    return (max(census.listed), census.revision) if census.listed else None
