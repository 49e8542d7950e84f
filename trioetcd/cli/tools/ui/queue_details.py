"""What the page shows of one queue besides its counts: whether it is in use, and its retries."""

from __future__ import annotations

from trioetcd.cli.tools.ui.protocol import JSONObject, text_of
from trioetcd.client import Client, QueueStatus
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.view import View, view_reads

SHOWN_ITEMS = 20


async def queue_details(client: Client, name: bytes, status: QueueStatus) -> JSONObject:
    """`delayed` has the first items that were put with a delay, or that wait after a failure.

    A failure is stored in the item's key, or else in its attempt record.  Neither has the error,
    unless the item is dead and its letter could not be written.
    """
    keys = QueueKeys(name, has_priorities=status.has_priorities)
    read = await client.txn(then=view_reads(keys, SHOWN_ITEMS))
    view = View(keys, read.listings, read.revision)
    delayed = {
        item.key: {"attempts": item.attempts, "due": item.due, "error": ""}
        for item in map(keys.parse, view.delayed)
        if item.key not in view.held
    }
    for key, (attempt, _) in view.failures.items():
        if attempt.due or attempt.fatal_error:
            failure = {"attempts": attempt.number, "due": attempt.due}
            delayed[key] = {**failure, "error": attempt.fatal_error}
    first = [{"key": text_of(key), **item} for key, item in delayed.items()][:SHOWN_ITEMS]
    has_items = status.waiting or status.running or status.delayed or status.dead
    return {
        "is_in_use": bool(has_items or view.line or view.has_reserve),
        "delayed": first,
        "has_more_delayed": view.heads.delayed.more or len(delayed) > SHOWN_ITEMS,
    }
