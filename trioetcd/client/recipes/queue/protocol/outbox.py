"""The outcomes that a consumer has yet to write.  They travel with its next transaction."""

from __future__ import annotations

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
from trioetcd.wire.errors import EtcdError

OUTCOME_BATCH = 100  # in one transaction, of the 128 operations that etcd allows


class Outbox:
    """An outcome stays here until a server has responded to it, through errors and cancellation."""

    def __init__(self, keys: QueueKeys) -> None:
        self.restores_reserve = False  # from the space that the outcomes free
        self.has_written = False  # which may have left the queue unused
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
        """Those that can be part of a claiming transaction."""
        return [one for one in self._pending if type(one) is Acknowledgement]

    @property
    def failed_jobs(self) -> int:
        return sum(one.is_own and type(one) in (Settlement, Placement) for one in self._pending)

    @property
    def fits_one_batch(self) -> bool:
        return len(self._batch()) == len(self._pending)

    def _batch(self) -> list[Outcome]:
        size = 0
        for count, outcome in enumerate(self._pending):
            size += outcome.size
            if count == OUTCOME_BATCH or (count and size > BATCH_BYTES):
                return self._pending[:count]
        return self._pending.copy()

    # -- Sending

    def send_batch(self) -> list[Operation]:
        """The operations with which a transaction has to begin."""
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
        """The operations of a whole transaction, whose refusal is then due to this one outcome."""
        [outcome] = self._sent = self._pending[:1]
        match outcome.reserves[outcome.form]:
            case Reserve.RESTORE:
                return [*self._operations(), keep_reserve(self._keys)]
            case Reserve.SPEND:
                return [*self._operations(), release_reserve(self._keys)]
            case Reserve.IGNORE:
                return self._operations()

    def _operations(self) -> list[Operation]:
        checks = next(filter(None, (outcome.checks() for outcome in self._sent)), [])
        return [*(outcome.operation() for outcome in self._sent), *checks]

    def send_with_claim(self, limit: int) -> list[Acknowledgement]:
        batch = self.acknowledgements[:limit]
        self._sent = list(batch)
        return batch

    # -- What has become of the transaction

    def on_result(self, done: Txn) -> list[Effects]:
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
        for outcome in self._sent:
            outcome.is_in_doubt = True
        self._sent = []

    def on_first_refused(self, refusal: EtcdError, now: float, kept_lease: int) -> bool:
        """Return whether there is something smaller to try at once.

        `kept_lease` is the lease that the consumer will go on using, or 0.
        """
        outcome = self._pending[0]
        if outcome.shrink(refusal, now):
            return True
        if (
            isinstance(outcome, Withdrawal)
            and outcome.claim.attempt.lease_id != kept_lease
            and not outcome.only_reads
        ):
            outcome.only_reads = True
            return True
        del self._pending[0]
        if outcome.is_own:  # another worker's crash will be in the next view again
            self._pending.append(outcome)
        return False
