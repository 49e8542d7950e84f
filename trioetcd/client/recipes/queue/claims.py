"""The writes that begin and end a claim.

Each of them is conditional, and makes its own condition false, so it can be repeated.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from trioetcd.client.lease import Lease
from trioetcd.client.recipes.queue.keys import Attempt, QueueKeys, attempt_key, claim_key
from trioetcd.client.txn import Condition, Operation, Txn, delete, get, key, put, txn


@dataclass(frozen=True, slots=True)
class Job:
    """A queue item that this worker has claimed with `Queue.take` or `Queue.run_worker`."""

    value: bytes  # The value that was put into the queue.
    token: int  # A fencing token, which is higher for every later claim.
    key: bytes  # The key under which the item is stored.
    lease: Lease  # The lease that keeps the claim alive.  The jobs of `run_worker` share one.
    attempt: int = 1  # The number of this attempt, from 1.  Attempts of crashed workers count, too.

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()

    @property
    def is_lost(self) -> bool:
        """Whether the claim has expired or may expire soon, so that the job should stop."""
        return self.lease.is_lost


class Claim(NamedTuple):
    """A claim that a worker holds, or has asked for."""

    item_key: bytes
    attempt: Attempt

    def writes(self) -> list[Operation]:
        return [
            put(claim_key(self.item_key), b"", lease_id=self.attempt.lease_id),
            put(attempt_key(self.item_key), self.attempt.encode()),
        ]


@dataclass(eq=False, slots=True)
class Acknowledgement:
    """Removes the item of a finished job, if the job still has its claim."""

    keys: QueueKeys
    job: Job

    def condition(self) -> Condition:
        return key(claim_key(self.job.key)).create_revision == self.job.token

    def removals(self, *, is_minimal: bool = False) -> list[Operation]:
        """The minimal form needs no permission for the key of the item's id."""
        item_key = self.job.key
        ids = [] if is_minimal else self.keys.id_keys(item_key)
        return [delete(one) for one in (item_key, claim_key(item_key), attempt_key(item_key), *ids)]

    def operation(self, *, is_minimal: bool = False) -> Operation:
        return txn([self.condition()], self.removals(is_minimal=is_minimal), [get(self.job.key)])

    def succeeded(self, result: Txn, was_in_doubt: bool) -> bool:
        """After an unanswered copy, the evidence is that the item is gone."""
        if result.succeeded or not was_in_doubt:
            return result.succeeded
        item = result.get(self.job.key)
        return item is None or item.create_revision > self.job.token


@dataclass(eq=False, slots=True)
class HandBack:
    """Takes back the count of an attempt, and releases the claim unless `keeps_claim`."""

    claim: Claim
    keeps_claim: bool = False

    def operation(self, *, is_minimal: bool = False) -> Operation:
        """The minimal form only deletes, so a full database accepts it.

        It keeps a record that also counts earlier attempts, so the attempt then looks like a crash.
        """
        item_key, attempt = self.claim
        claim, record = claim_key(item_key), attempt_key(item_key)
        # The record stays even after a first attempt, so that a late copy of the claim fails.
        previous = Attempt(attempt.number - 1, attempt.started, is_settled=True)
        undo: list[Operation] = [put(record, previous.encode())]
        if is_minimal:
            undo = [] if previous.number else [delete(record)]
        uncount = txn([key(record).value == attempt.encode()], undo)
        release = txn([key(claim).lease_id == attempt.lease_id], [delete(claim)])
        return uncount if self.keeps_claim else txn(then=[uncount, release])
