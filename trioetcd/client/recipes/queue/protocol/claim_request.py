"""The transactions that take items from a view: all of the items, or none.  Pure."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

from trioetcd.client import op
from trioetcd.client.recipes.queue.protocol.claims import Claim
from trioetcd.client.recipes.queue.protocol.keys import (
    Attempt,
    Item,
    QueueKeys,
    attempt_key,
    claim_key,
)
from trioetcd.client.recipes.queue.protocol.outcomes import Withdrawal
from trioetcd.client.recipes.queue.protocol.refusals import release_reserve
from trioetcd.client.recipes.queue.protocol.selection import BATCH_BYTES
from trioetcd.client.recipes.queue.protocol.view import View, is_unclaimed
from trioetcd.client.txn import Condition, Key, Operation, Txn
from trioetcd.client.values import KeyValue, Listing, prefix_end


class ClaimRequest:
    """The items that a consumer has chosen, until it has them or has given up on them."""

    def __init__(self, keys: QueueKeys, view: View, items: Sequence[Item]) -> None:
        self.items = items
        self.claims: list[Claim] = []  # once they are sent; they have no tokens yet
        self._keys = keys
        self._view = view
        self._moved: dict[bytes, KeyValue] = {}  # the items that get their original keys back

    @property
    def has_suspect(self) -> bool:
        return any(item.is_suspect for item in self.items)

    def conditions(self, *, is_ordered: bool) -> list[Condition]:
        """The items are unchanged and unclaimed, and no more urgent item has been written.

        In an ordered queue, no claim or record has been written since the view either.
        """
        keys, view, when = self._keys, self._view, []
        for item in self.items:
            when.append(op.key(item.key).mod_revision == item.mod_revision)
            when += is_unclaimed(item.key, view.record_revision(item.key))
            if item.key in self._moved:
                original = item.original_key
                when += [op.key(original).is_absent, op.key(claim_key(original)).is_absent]
        unchanged = []
        if is_ordered:  # the claims and records, in which another job or its failure would show
            after_tickets = Key(prefix_end(keys.tickets), prefix_end(keys.claims))
            unchanged += [Key(keys.claims, keys.tickets), after_tickets]
        if priority := self.items[-1].priority:  # the more urgent items
            unchanged.append(Key(keys.items, keys.items + b"%05d" % priority))
        return when + [one.mod_revision < view.revision + 1 for one in unchanged]

    # -- Delayed items move back, because jobs may recognize earlier attempts by the key

    def fetches(self) -> list[Operation]:
        """The reads that have to precede the claim."""
        return [op.get(name) for item in self._movable() for name in (item.key, item.original_key)]

    def _movable(self) -> list[Item]:
        return [
            item
            for item in self.items
            if item.is_delayed
            and item.last_attempt is None
            and item.original_key not in self._view.held
            and not item.original_key.startswith(self._keys.unclaimable)
        ]

    def on_fetched(self, read: Txn) -> int:
        """Keep as many items as fit into one request, and return the mean size of those read."""
        found = {kv.key: kv for listing in read.listings for kv in listing}
        self._moved = {
            item.key: found[item.key]
            for item in self._movable()
            if item.key in found and item.original_key not in found
        }
        sizes, total = {name: len(kv.value) for name, kv in self._moved.items()}, 0
        for count, item in enumerate(self.items):
            total += sizes.get(item.key, 0)
            if count and total > BATCH_BYTES:
                self.items = self.items[:count]
                break
        return sum(sizes.values()) // max(len(sizes), 1)

    # -- `take` and `run_worker`

    def claim(self, lease_id: int, now: float) -> list[Operation]:
        """The operations that claim the items."""
        then: list[Operation] = []
        encode = cache(Attempt.encode)  # most items of a batch have the same record
        for item in self.items:
            if (kv := self._moved.get(item.key)) is not None:
                then += self._deletions(item)
                then.append(op.put(item.original_key, kv.value, lease_id=kv.lease_id))
            attempt = Attempt(item.attempts + 1, now, lease_id=lease_id, is_suspect=item.is_suspect)
            self.claims.append(Claim(item.original_key if kv else item.key, attempt))
            then += self.claims[-1].writes(encode(attempt))
        return then

    def reads(self) -> list[Operation]:
        """The reads of the values that are not known yet."""
        return [op.get(item.key) for item in self.items if item.key not in self._moved]

    def results(self, done: Txn) -> tuple[dict[Claim, bytes], list[Listing]]:
        """The claims with their items' values, and the results of the transaction's later reads."""
        listings, values = iter(done.listings), {}
        for item, claim in zip(self.items, self.claims, strict=True):
            kv = self._moved.get(item.key) or next(listings)[0]
            values[claim._replace(token=done.revision)] = kv.value
        return values, list(listings)

    def withdrawal(self) -> Withdrawal:
        item, (first, *others) = self.items[0], self.claims
        return Withdrawal(self._keys, first, others, item, self._view.record_revision(item.key))

    # -- `get`

    def remove(self, *, cleans_up: bool) -> list[Operation]:
        """The first result has the value.  Cleaning up needs permissions that `get` does not."""
        keys, view, [item] = self._keys, self._view, self.items
        then = self._deletions(item, previous=True)
        if cleans_up:
            then += map(op.delete, keys.id_keys(item.key))
            if view.has_reserve and view.length == 1:
                is_last = op.keys(keys.items).mod_revision == item.mod_revision
                then.append(op.txn([is_last], [release_reserve(keys)]))
        return then

    def _deletions(self, item: Item, *, previous: bool = False) -> list[Operation]:
        records = [attempt_key(item.key)] if item.key in self._view.records else []
        return [op.delete(item.key, previous=previous), *map(op.delete, records)]
