"""Waits until a queue is empty.

An item has a key below `NAME/` until it is finished or dead, and moves between keys in one
transaction, so a single read shows whether work is left.  The queue cannot be empty while any key
of that read exists.  It is therefore enough to watch one key, and to read again when it is gone.
The last key usually goes last, so a backlog of any length takes only a few requests.
"""

from __future__ import annotations

from functools import partial

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.recipes.leased_keys import until_deleted
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.transport.calls import retry_forever


async def until_empty(
    client: BaseClient, keys: QueueKeys, memory: QueueMemory, seconds: float
) -> bool:
    """Return whether a read has found the queue empty in time."""
    if not seconds:
        return not await client.count_prefix(keys.items)
    endpoints = client._endpoints
    read = partial(client.get_prefix, keys.items, limit=1, descending=True, keys_only=True)
    with trio.move_on_after(seconds):
        while True:
            # A client that has never reached the queue may have a wrong address.
            last = await (retry_forever(endpoints, read) if memory.has_responded else read())
            memory.has_responded = True
            if not last:
                return True
            await until_deleted(endpoints, last[0].key, last[0].create_revision, last.revision)
    return False
