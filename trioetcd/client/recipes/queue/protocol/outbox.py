"""The writes that a queue's consumer still owes to the store, such as "this job has succeeded".

A worker *claims* an item before it runs the job.  Each claim ends with an *outcome*: a write that
removes the item, records a failure, or gives the item back.  To save requests, outcomes wait here
for the consumer's next transaction.  A `send_…` method chooses them, and an `on_…` method reports
what has become of that transaction:

    applied       The outcomes leave the outbox.  Their results may call for further outcomes.
    not applied   They stay, and are sent again.
    no response   They stay, and are sent again.  That is safe, because at most one copy applies.
    refused       The server wants less, as when a quota is full.  The consumer then sends one
                  outcome at a time, which tries its smaller *forms* until the server accepts one.

The *reserve* is a pair of keys that only occupy space in a quota.  Deleting them makes space for a
write that a full quota would refuse.  Outcomes that free space write the reserve again.

Pure.
"""

from collections.abc import Iterator

from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.recipes.queue.protocol.outcomes import (
    Acknowledgement,
    Effects,
    Outcome,
    Reserve,
    Withdrawal,
)
from trioetcd.client.recipes.queue.protocol.refusals import keep_reserve, release_reserve
from trioetcd.client.recipes.queue.protocol.selection import BATCH_BYTES
from trioetcd.client.recipes.queue.protocol.settlement import Placement, Settlement
from trioetcd.client.txn import Operation, Txn
from trioetcd.wire.errors import EtcdError, NoSpace

OUTCOME_BATCH = 100  # in one transaction, of the 128 operations that etcd allows


class Outbox:
    """An outcome stays here until a server has responded to it, through errors and cancellation."""

    def __init__(self, keys: QueueKeys) -> None:
        # The consumer sets this if the reserve is missing, and the next batch should write it.
        self.restores_reserve = False
        # An outcome was applied since the consumer last checked whether the queue is empty, in
        # which case it deletes the queue's auxiliary keys.  The consumer clears this.
        self.has_written = False
        self._keys = keys
        self._pending: list[Outcome] = []
        self._sent: list[Outcome] = []  # those of them that are in the outstanding transaction

    def __len__(self) -> int:
        return len(self._pending)

    def __iter__(self) -> Iterator[Outcome]:
        return iter(self._pending)

    def add(self, outcome: Outcome) -> None:
        self._pending.append(outcome)

    def remove(self, outcome: Outcome) -> None:
        self._pending.remove(outcome)

    @property
    def acknowledgements(self) -> list[Acknowledgement]:
        """The successes of jobs whose claims are still held, which can go with the next claim."""
        return [one for one in self._pending if type(one) is Acknowledgement]

    @property
    def failed_jobs(self) -> int:
        """How many of this consumer's own jobs have failed, and are not yet stored as failed.

        That takes two outcomes in turn: a `Settlement` reads the item, and a `Placement` stores it.
        """
        return sum(one.is_own and type(one) in (Settlement, Placement) for one in self._pending)

    @property
    def fits_one_batch(self) -> bool:
        return len(self._batch()) == len(self._pending)

    def _batch(self) -> list[Outcome]:
        """The oldest outcomes that fit into one transaction; at least one, however large."""
        size = 0
        for count, outcome in enumerate(self._pending):
            size += outcome.size
            if count == OUTCOME_BATCH or (count and size > BATCH_BYTES):
                return self._pending[:count]
        return self._pending.copy()

    # -- Sending

    def send_batch(self) -> list[Operation]:
        """Send as many outcomes as fit.  The transaction has to begin with these operations."""
        self._sent = self._batch()
        then = self._operations()
        if any(
            one.reserves[one.form] is Reserve.RESTORE
            and (self.restores_reserve or isinstance(one, Placement))
            for one in self._sent
        ):
            then.append(keep_reserve(self._keys))
        return then

    def send_first(self) -> list[Operation]:
        """Send only the oldest outcome, as a whole transaction, so that a refusal is due to it."""
        [outcome] = self._sent = self._pending[:1]
        match outcome.reserves[outcome.form]:
            case Reserve.RESTORE:
                return [*self._operations(), keep_reserve(self._keys)]
            case Reserve.SPEND:
                return [*self._operations(), release_reserve(self._keys)]
            case Reserve.IGNORE:
                return self._operations()

    def _operations(self) -> list[Operation]:
        """One nested transaction for each outcome that is being sent, and then their checks."""
        checks = next(filter(None, (outcome.checks() for outcome in self._sent)), [])
        return [*(outcome.operation() for outcome in self._sent), *checks]

    def send_with_claim(self, limit: int) -> list[Acknowledgement]:
        """Send up to `limit` successes, which the caller merges into a claim of further items."""
        batch = self.acknowledgements[:limit]
        self._sent = list(batch)
        return batch

    # -- What has become of the transaction

    def on_result(self, done: Txn) -> list[Effects]:
        """Like `on_applied`, but also queue the outcomes that the results call for, in front."""
        effects = [one.effects(result) for one, result in zip(self._sent, done.txns, strict=False)]
        self.on_applied()
        self._pending[:0] = [outcome for one in effects for outcome in one.outcomes]
        return effects

    def on_applied(self) -> None:
        self.has_written |= bool(self._sent)
        self._pending = [one for one in self._pending if one not in self._sent]
        self._sent = []

    def on_not_applied(self) -> None:
        self._sent = []

    def on_silence(self) -> None:
        """There was no response, so the outcomes may have been applied, or may still be."""
        for outcome in self._sent:
            outcome.is_in_doubt = True
        self._sent = []

    def on_first_refused(self, refusal: EtcdError, now: float, kept_lease: int) -> bool:
        """Handle a refusal of `send_first`, and return whether there is a smaller form to try.

        If there is none, the consumer's own outcome goes to the end of the outbox.  An outcome that
        records another worker's crash is dropped.

        A full database accepts no form that stores a job's request.  So while the claim lasts, the
        request waits for space behind all other outcomes, and no other worker can run the item.

        `kept_lease` is the lease that the consumer will go on using, or 0.
        """
        outcome = self._pending[0]
        keeps_claim = outcome.claim.attempt.lease_id == kept_lease
        if isinstance(refusal, NoSpace) and outcome.is_requested and keeps_claim:
            self._pending.sort(key=lambda one: one.is_requested)
            return False
        if outcome.shrink(refusal, now):
            return True
        # A withdrawal voids an unanswered claim.  If the claim's lease ends, that voids it too.
        if isinstance(outcome, Withdrawal) and not keeps_claim and not outcome.only_reads:
            outcome.only_reads = True
            return True
        del self._pending[0]
        if outcome.is_own:  # another worker's crash will be in the next view again
            self._pending.append(outcome)
        return False
