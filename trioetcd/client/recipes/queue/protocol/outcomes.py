"""The ways in which a claim ends, each as a write that can be repeated.

A worker *claims* an item with two keys: the claim itself, under the worker's lease, and a *record*
without a lease, which counts the item's attempts.  The claim's *token* is the revision at which
both were written.  A record that outlives its claim without being *settled* stands for a crash.

Pure.  Every write compares a revision that it also changes, so at most one copy takes effect,
however late another arrives.  An outcome has several *forms*, from the preferred one to the one
that a full quota or a full database is most likely to accept.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from trioetcd.client.errors import shown
from trioetcd.client.recipes.queue.protocol.claims import Claim
from trioetcd.client.recipes.queue.protocol.keys import (
    Attempt,
    Item,
    QueueKeys,
    attempt_key,
    claim_key,
)
from trioetcd.client.txn import Condition, Operation, Txn, delete, get, key, put, txn
from trioetcd.wire.errors import EtcdError


class Reserve(Enum):
    """What a transaction does with the two keys that keep space for a claim under a full quota."""

    RESTORE = auto()  # writes them if they are missing
    IGNORE = auto()
    SPEND = auto()  # deletes them, to make space for this write


class Notice(NamedTuple):
    """A warning for the log."""

    text: str
    cause: EtcdError | None = None


@dataclass(slots=True)
class Effects:
    """What follows from the result of an outcome."""

    outcomes: Sequence[Outcome] = ()  # to be written next
    notice: Notice | None = None
    error: EtcdError | None = None  # for the program


@dataclass(eq=False)
class Outcome(ABC):
    """Something that a consumer has to write about a claim."""

    keys: QueueKeys
    claim: Claim
    is_own: bool = field(default=True, kw_only=True)  # false for the claim of a crashed worker
    # It stores the job's own `RetryLater` or `DoNotRetry`, which no other worker could repeat.
    is_requested: bool = field(default=False, kw_only=True)
    form: int = field(default=0, kw_only=True)  # how many forms the server has refused
    is_in_doubt: bool = field(default=False, kw_only=True)  # a copy has got no response

    @property
    def reserves(self) -> Sequence[Reserve]:
        """One entry for each form."""
        return Reserve.RESTORE, Reserve.IGNORE

    @property
    def size(self) -> int:
        """The bytes of items' values that the write carries."""
        return 0

    @abstractmethod
    def operation(self) -> Operation:
        """A nested transaction in the current form."""

    def checks(self) -> list[Operation]:
        """Operations without an effect, which the outer transaction needs once."""
        return []

    def effects(self, result: Txn) -> Effects:
        return Effects()

    def shrink(self, refusal: EtcdError, now: float) -> bool:
        """Go on to the next form.  Returns False, and starts over, if there is none."""
        self.form = (self.form + 1) % len(self.reserves)
        return self.form > 0


@dataclass(eq=False)
class Acknowledgement(Outcome):
    """Removes the item of a job that has succeeded, if the job still has its claim."""

    def conditions(self) -> list[Condition]:
        return [self.claim.is_held()]

    def removals(self) -> list[Operation]:
        item_key = self.claim.item_key
        ids = self.keys.id_keys(item_key)
        return [delete(one) for one in (item_key, claim_key(item_key), attempt_key(item_key), *ids)]

    def operation(self) -> Operation:
        return txn(self.conditions(), self.removals(), [get(self.claim.item_key)])

    def has_succeeded(self, result: Txn) -> bool:
        """After an unanswered copy, the evidence is that the item is gone."""
        if result.succeeded or not self.is_in_doubt:
            return result.succeeded
        item = result.get(self.claim.item_key)
        return item is None or item.create_revision > self.claim.token

    def effects(self, result: Txn) -> Effects:
        if self.has_succeeded(result):
            return Effects()
        return Effects([LateAcknowledgement(self.keys, self.claim)])


class LateAcknowledgement(Acknowledgement):
    """Removes the item although the claim has expired, if no worker has noticed that yet."""

    def conditions(self) -> list[Condition]:
        item_key, _, token = self.claim
        is_unchanged = key(item_key).mod_revision < token + 1
        return [self.claim.is_recorded(), key(claim_key(item_key)).is_absent, is_unchanged]

    def effects(self, result: Txn) -> Effects:
        if self.has_succeeded(result):
            return Effects()
        item = shown(self.claim.item_key)
        text = f"the job of the item {item!r} has finished without its claim, so it may run again"
        return Effects(notice=Notice(text))


@dataclass(eq=False)
class HandBack(Outcome):
    """Takes back the count of an attempt, and releases the claim unless `keeps_claim`."""

    keeps_claim: bool = False

    @property
    def reserves(self) -> Sequence[Reserve]:
        return Reserve.RESTORE, Reserve.IGNORE, Reserve.IGNORE

    @property
    def is_minimal(self) -> bool:
        return self.form == len(self.reserves) - 1

    def operation(self) -> Operation:
        """The minimal form only deletes, so a full database accepts it.

        It keeps a record that also counts earlier attempts, or without which the key would not be
        an item.  The attempt then looks like a crash.
        """
        item_key, attempt, _ = self.claim
        # The record stays even after a first attempt, so that a withdrawn claim remains void.
        previous = attempt._replace(number=attempt.number - 1, is_settled=True, lease_id=0)
        undo = [put(attempt_key(item_key), previous.encode())]
        if self.is_minimal:
            is_needed = previous.number or self.keeps_claim or not self.keys.has_form(item_key)
            undo = [] if is_needed else [delete(attempt_key(item_key))]
        uncount = txn([self.claim.is_recorded()], undo)
        release = txn([self.claim.is_held()], [delete(claim_key(item_key))])
        return uncount if self.keeps_claim else txn(then=[uncount, release])


@dataclass(eq=False)
class Withdrawal(Outcome):
    """Decides the fate of a claiming transaction that has got no response.

    That transaction may arrive at any later time, and would then hold items for which no job runs.
    It requires that the record of its first item is unchanged, so writing that record again, with
    the same meaning, makes it void.  If it has arrived already, its claims are handed back.
    """

    others: Sequence[Claim]  # of the same transaction
    item: Item  # the first, as the view has shown it
    record_revision: int
    only_reads: bool = False  # enough if the lease is about to end, which also voids the claim

    @property
    def reserves(self) -> Sequence[Reserve]:
        return Reserve.IGNORE, Reserve.SPEND

    def operation(self) -> Operation:
        item, record = self.item, attempt_key(self.item.key)
        may_arrive = [
            key(item.key).mod_revision == item.mod_revision,
            key(record).mod_revision == self.record_revision,
        ]
        same = item.last_attempt or Attempt.neutral(item.attempts)
        reads = [get(attempt_key(claim.item_key)) for claim in (self.claim, *self.others)]
        return txn(may_arrive, [] if self.only_reads else [put(record, same.encode())], reads)

    def effects(self, result: Txn) -> Effects:
        arrived = [
            claim._replace(token=record.mod_revision)
            for claim, found in zip((self.claim, *self.others), result.listings, strict=False)
            for record in found
            if Attempt.decode(record) == claim.attempt
        ]
        return Effects([HandBack(self.keys, claim) for claim in arrived])
