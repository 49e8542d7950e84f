"""Finds and cancels items by their ids.

The key of an id names the key of its item, and a worker that delays a failed item updates it.  The
item is therefore under that key, or has moved back to its original key.  Workers of older releases
may move or remove an item without updating the id, and only then are the delayed items searched.
"""

from hashlib import sha256
from typing import NamedTuple
from uuid import UUID

from trioetcd.client.kv import KV
from trioetcd.client.recipes.queue.census import despite_compactions
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys, attempt_key, claim_key
from trioetcd.client.recipes.queue.protocol.refusals import before_write
from trioetcd.client.txn import delete, get, key
from trioetcd.client.values import Data, KeyValue, prefix_end, value_bytes

SCANNED_KEYS = 1000  # delayed items in one page of the search for an id


class Lookup(NamedTuple):
    """What an id stands for."""

    item: KeyValue | None  # without its value; None if it has left the queue
    revision: int  # at which the id's key was written, or 0 if there is none


def digest_of(id: Data | int | UUID) -> bytes:
    """Raises TypeError, ValueError."""
    if isinstance(id, bool) or not isinstance(id, str | bytes | int | UUID):
        raise TypeError(f"`id` must be text, bytes, an integer or a UUID, not {id!r}")
    if not (encoded := value_bytes(str(id) if isinstance(id, UUID) else id)):
        raise ValueError("`id` must not be empty: pass None for an item without an id")
    return sha256(encoded).hexdigest()[:32].encode()


async def cancel_item(client: KV, keys: QueueKeys, digest: bytes) -> bool:
    """See `Queue.cancel`.  A claim compares the item too, so only one of the two can succeed."""
    while True:
        with before_write():
            item, _ = await look_up(client, keys, digest)
        if item is None:
            return False
        claim = claim_key(item.key)
        done = await client.txn(
            [key(item.key).mod_revision == item.mod_revision, key(claim).is_absent],
            [delete(item.key), delete(attempt_key(item.key)), delete(keys.ids + digest)],
            [get(claim)],
        )
        if done.succeeded or done.get(claim):
            return done.succeeded


async def look_up(client: KV, keys: QueueKeys, digest: bytes) -> Lookup:
    async def read() -> Lookup:
        if not (found := await client.range(keys.ids + digest, b"")):
            return Lookup(None, 0)
        [kv], named = found, keys.items + found[0].value
        if kv.key not in keys.id_keys(named):  # no producer has written it
            return Lookup(None, kv.mod_revision)
        return Lookup(await _find(client, keys, named, found.revision), kv.mod_revision)

    return await despite_compactions(read)


async def _find(client: KV, keys: QueueKeys, named: bytes, revision: int) -> KeyValue | None:
    original = keys.original_key(named)
    for item_key in dict.fromkeys([named, original]):
        if found := await client.range(item_key, b"", revision=revision, keys_only=True):
            return found[0]
    start, end = keys.retries, prefix_end(keys.retries)
    while page := await client.range(
        start, end, limit=SCANNED_KEYS, revision=revision, keys_only=True
    ):
        for kv in page:
            if keys.original_key(kv.key) == original:
                return kv
        start = page[-1].key + b"\0"
    return None
