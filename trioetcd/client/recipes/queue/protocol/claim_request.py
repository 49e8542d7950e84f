"""Builds the operations with which a worker claims items of a queue, and reads their results.

An item is a key, which stays in the queue while a job works on it.  To keep other workers away, the
worker writes two more keys for each item:

- the *claim*, under the worker's lease, which disappears if the worker dies;
- the *attempt record*, without a lease, which counts the attempts even after a crash.

The worker has chosen the items (`Choice`) from a listing without values, so the same transaction
reads the values.  The exception is a delayed item, which has waited under a temporary key, and
moves back to its original key as it is claimed.  Its value was read before, into `Choice.moves`.

The caller sends one transaction, which claims all the items or none:

    If     `Choice.conditions`: the items and their attempt records are unchanged, and unclaimed
    Then   `ClaimRequest.writes`, `ClaimRequest.value_reads`, and any reads of the caller

If that succeeds, `results` has the values for the jobs.  If a condition fails, the caller chooses
again.  If no response arrives, it sends the `withdrawal`.  This module does no I/O.
"""

from functools import cache
from typing import NamedTuple

from trioetcd.client import op
from trioetcd.client.recipes.queue.protocol.choice import Choice
from trioetcd.client.recipes.queue.protocol.claims import Claim
from trioetcd.client.recipes.queue.protocol.keys import (
    Attempt,
    Item,
)
from trioetcd.client.recipes.queue.protocol.outcomes import Withdrawal
from trioetcd.client.txn import Operation, Txn
from trioetcd.client.values import Listing


class ClaimResults(NamedTuple):
    values: dict[Claim, bytes]  # the value of the item for each claim
    other_reads: list[Listing]  # the results of the caller's own reads


class ClaimRequest:
    """One try to claim the chosen items under a lease.  `now` is in seconds since 1970."""

    def __init__(self, choice: Choice, lease_id: int, now: float) -> None:
        self._choice = choice
        self.claims = [self._claim_for(item, lease_id, now) for item in choice.items]

    def _claim_for(self, item: Item, lease_id: int, now: float) -> Claim:
        final_key = item.original_key if item.key in self._choice.moves else item.key
        attempt = Attempt(
            number=item.attempts + 1,
            started=now,
            lease_id=lease_id,
            is_suspect=item.is_suspect,  # the item may have crashed an earlier worker
        )
        return Claim(final_key, attempt)

    def writes(self) -> list[Operation]:
        """Move the delayed items back, and write each item's claim and attempt record."""
        writes: list[Operation] = []
        encode = cache(Attempt.encode)  # most items of a batch have the same record
        for item, claim in zip(self._choice.items, self.claims, strict=True):
            if (moved := self._choice.moves.get(item.key)) is not None:
                writes += self._choice.deletions(item)
                writes.append(op.put(item.original_key, moved.value))
            writes += claim.writes(record=encode(claim.attempt))
        return writes + self._permission_check()

    def _permission_check(self) -> list[Operation]:
        """Have the claim refused if the role may not delete the items' ids when their jobs end.

        Otherwise a job would run although its success cannot be stored.  The key is never used.
        """
        keys = self._choice.keys
        has_id = any(keys.id_keys(item.key) for item in self._choice.items)
        return [op.delete(keys.ids)] if has_id else []

    def value_reads(self) -> list[Operation]:
        """Read the items that do not move.  These must be the transaction's first reads."""
        return [op.get(key) for key in self._keys_to_read()]

    def _keys_to_read(self) -> list[bytes]:
        return [item.key for item in self._choice.items if item.key not in self._choice.moves]

    def results(self, response: Txn) -> ClaimResults:
        """Pair the claims with the values of their items, after the transaction has succeeded.

        Each claim gets the transaction's revision as its fencing token.
        """
        listings, count = response.listings, len(self._keys_to_read())
        value_reads, other_reads = listings[:count], listings[count:]
        stored = self._choice.moves | {kv.key: kv for listing in value_reads for kv in listing}
        values = {
            claim._replace(token=response.revision): stored[item.key].value
            for item, claim in zip(self._choice.items, self.claims, strict=True)
        }
        return ClaimResults(values, list(other_reads))

    def withdrawal(self) -> Withdrawal:
        """Undo a transaction that got no response, whether it was applied or is still on its way.

        Claims that were written are released.  Otherwise the withdrawal writes the first item's
        attempt record, so that the conditions fail if the transaction arrives later.
        """
        first_item = self._choice.items[0]
        first_claim, *other_claims = self.claims
        record_revision = self._choice.view.record_revision(first_item.key)
        return Withdrawal(self._choice.keys, first_claim, other_claims, first_item, record_revision)
