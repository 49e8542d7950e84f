"""What the page shows of one queue besides its counts: whether it is in use, and its retries."""

from trioetcd.cli.tools.ui.protocol import JSONObject, text_of
from trioetcd.client import Client, QueueStatus
from trioetcd.client.recipes.queue.census import read_keys
from trioetcd.client.recipes.queue.protocol.keys import Attempt, QueueKeys
from trioetcd.client.recipes.queue.protocol.view import View, view_reads

SHOWN_ITEMS = 20


async def queue_details(client: Client, name: bytes, status: QueueStatus) -> JSONObject:
    """`delayed` has some of the items that were put with a delay, or that have failed before.

    Those whose errors are stored come first, because a queue keeps only a few errors.
    """
    keys = QueueKeys(name, has_priorities=status.has_priorities)
    read = await client.txn(then=view_reads(keys, SHOWN_ITEMS))
    view = View(keys, read.listings, read.revision)
    # An item that is retried at once is running nearly all the time.
    running = {key: Attempt.decode(kv) for key, kv in view.records.items() if key in view.held}
    retried = {key: attempt.number - 1 for key, attempt in running.items() if attempt.number > 1}
    # A record outlives an item that another program has deleted.
    recorded = await read_keys(client, [*view.failures, *list(retried)[: SHOWN_ITEMS + 1]], 0)
    delayed = []
    for key, kv in {kv.key: kv for kv in (*view.delayed, *recorded)}.items():
        item = keys.parse(kv)
        last = view.failures[key].attempt if key in view.failures else Attempt.neutral(0)
        due, error = last.due or item.due, last.fatal_error or last.error
        if key in retried:
            delayed.append(
                {
                    "key": text_of(key),
                    "attempts": retried[key],
                    "due": 0,
                    "error": "",
                    "is_running": True,
                }
            )
        elif key not in view.held and (item.is_delayed or due or error):
            attempts = max(item.attempts, last.number)
            delayed.append({"key": text_of(key), "attempts": attempts, "due": due, "error": error})
    first = sorted(delayed, key=lambda one: (not one["error"], one["due"]))[:SHOWN_ITEMS]
    has_items = status.waiting or status.running or status.delayed or status.dead
    return {
        "is_in_use": bool(has_items or view.line or view.has_reserve),
        "delayed": first,
        "has_more_delayed": view.heads.delayed.more or len(delayed) > SHOWN_ITEMS,
    }
