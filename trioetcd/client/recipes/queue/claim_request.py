"""The transaction that claims items: all of them, or none."""

from __future__ import annotations

from collections.abc import Sequence

import trio

from trioetcd.client.kv import KV
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.claims import Claim, Job
from trioetcd.client.recipes.queue.keys import Attempt, Item, claim_key
from trioetcd.client.recipes.queue.search import View
from trioetcd.client.recipes.settle import leaves_doubt, settle
from trioetcd.client.txn import Condition, Operation, Txn, delete, get, key, put
from trioetcd.client.values import KeyValue, Listing
from trioetcd.wire.errors import EtcdError

DOUBT_SECONDS = 5.0  # to learn the fate of an unanswered claim, even after the caller's deadline


class ClaimRequest:
    """The caller may append to `when`, `then` and `reads`.  `moved` is the result of `movable`."""

    def __init__(
        self,
        items: Sequence[Item],
        moved: dict[bytes, KeyValue],
        lease: Lease,
        when: list[Condition],
    ) -> None:
        self.when = when
        self.then: list[Operation] = []
        self.claims: list[Claim] = []
        self.may_arrive_late = False  # `send` has not succeeded, but an unanswered copy still may
        self._lease = lease
        now = wall_clock()
        for item in items:
            item_key = self._move_back(item, moved[item.key]) if item.key in moved else item.key
            claim = Claim(item_key, Attempt(item.attempts + 1, now, lease_id=lease.id))
            self.claims.append(claim)
            self.then += claim.writes()
        self._first_claim = claim_key(self.claims[0].item_key)
        self.reads = [get(self._first_claim), *(get(claim.item_key) for claim in self.claims)]

    def _move_back(self, item: Item, kv: KeyValue) -> bytes:
        original = item.original_key
        self.when += [key(original).is_absent, key(claim_key(original)).is_absent]
        self.then += [delete(item.key), put(original, kv.value, lease_id=kv.lease_id)]
        return original

    async def send(self, client: KV, deadline: float) -> Txn:
        """If any copy of the transaction has succeeded, the result is true and has the `reads`."""
        deadline = max(deadline, trio.current_time() + DOUBT_SECONDS)
        then = self.then + self.reads
        try:
            done, was_in_doubt = await settle(client, self.when, then, deadline=deadline)
        except EtcdError as error:
            self.may_arrive_late = leaves_doubt(error)
            raise
        if not done.succeeded and was_in_doubt:
            is_ours = key(self._first_claim).lease_id == self._lease.id
            done, _ = await settle(client, [is_ours], self.reads, deadline=deadline)
            self.may_arrive_late = not done.succeeded
        return done

    def jobs(self, done: Txn) -> list[tuple[Claim, Job]]:
        [first_claim], *items = done.listings
        token, lease = first_claim.create_revision, self._lease
        return [
            (claim, Job(kv.value, token, kv.key, lease, claim.attempt.number))
            for claim, found in zip(self.claims, items, strict=False)
            for kv in found
        ]

    def other_listings(self, done: Txn) -> Sequence[Listing]:
        """The results of the reads that the caller has appended."""
        return done.listings[1 + len(self.claims) :]


async def movable(client: KV, items: Sequence[Item], view: View) -> dict[bytes, KeyValue]:
    """Read the delayed items that can get their original keys back, by their present keys.

    Jobs may recognize earlier attempts by the key.
    """
    delayed = [
        item
        for item in items
        if item.original_key != item.key
        and item.key not in view.records
        and item.original_key not in view.held
    ]
    if not delayed:
        return {}
    names = [name for item in delayed for name in (item.key, item.original_key)]
    read = await client.txn(then=[get(name) for name in names])
    found = {kv.key: kv for listing in read.listings for kv in listing}
    return {
        item.key: found[item.key]
        for item in delayed
        if item.key in found and item.original_key not in found
    }
