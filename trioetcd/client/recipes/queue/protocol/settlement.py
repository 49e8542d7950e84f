"""The outcome of a failed attempt: the item waits for a retry, or becomes a dead letter.

A worker writes a *record* of its attempt together with its claim.  If the job fails, the worker
*settles* the attempt itself.  If the worker crashes, the record outlives the claim, and the next
worker does it.  A `Settlement` reads the item, and a `Placement` then writes it where it belongs.

A failure must count once, and must not lose the item.  Suppose that two workers both find the
record of a crashed attempt at "a".  Each sends a transaction that puts the value under a retry key,
and deletes "a" and its record, provided that both are unchanged.  The first transaction makes that
condition false, so the second one, like any late or repeated copy, does nothing.

A full quota may refuse the move.  So a placement has several *forms*, which need less and less
space, and each refusal leads to the next one.  A form also says whether to restore the *reserve*,
the space that is kept for one claim.  In the last forms, only this client remembers the failure.
Other workers may then retry the item too early or too often, but the item stays.

The error of a retried item is kept in a record, for people to read.  It is the first thing that a
refusal removes, so it never decides where an item is placed.

Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple
from zlib import crc32

from trioetcd.client.errors import shown
from trioetcd.client.recipes.queue.protocol.dead_letters import encode_letter, shortened
from trioetcd.client.recipes.queue.protocol.keys import CLAIMS, Attempt, attempt_key, claim_key
from trioetcd.client.recipes.queue.protocol.outcomes import Effects, Notice, Outcome, Reserve
from trioetcd.client.recipes.queue.protocol.refusals import is_too_large
from trioetcd.client.recipes.queue.protocol.selection import BATCH_BYTES
from trioetcd.client.recipes.queue.protocol.view import Failure, is_unclaimed
from trioetcd.client.txn import Condition, Operation, Txn, delete, get, get_prefix, key, put, txn
from trioetcd.client.values import KeyValue
from trioetcd.wire.errors import EtcdError, NoSpace, PermissionDenied

REFUSED_LETTER_SECONDS = 1.0  # at least, until a refused dead letter is written again
OVERSIZED_LETTER_SECONDS = 60.0  # the same if it was too large, since each try sends the value
READ_BATCH = 16  # failed items in one response; each may have more than a megabyte
KEPT_ERRORS = 20  # of delayed items, beyond which no error is added; every view has to read them


class Place(Enum):
    """Where a failure is stored."""

    DEAD_LETTER = auto()
    RETRY_KEY = auto()
    RECORD = auto()  # the item stays under its key
    MEMORY = auto()  # the same, but only this client knows of the failure
    LATER = auto()  # only the claim ends, so the attempt is settled later like a crash
    NOWHERE = auto()  # another program, such as etcdctl, has removed the item, or it is none


class Form(NamedTuple):
    """One way to write a placement."""

    place: Place
    reserve: Reserve


@dataclass(eq=False)
class Settlement(Outcome):
    """Reads a failed item.

    A crashed worker's claim is gone, so `claim.token` is then the revision of its record.
    """

    ended: Attempt
    time: float  # for a dead letter, in seconds since 1970
    is_ordered: bool
    unrecorded: dict[bytes, Failure]  # for `Place.MEMORY`

    @property
    def reserves(self) -> Sequence[Reserve]:
        return [Reserve.IGNORE]

    @property
    def size(self) -> int:
        return BATCH_BYTES // READ_BATCH

    def conditions(self) -> list[Condition]:
        claim = self.claim
        return [claim.is_held()] if self.is_own else is_unclaimed(claim.item_key, claim.token)

    def operation(self) -> Operation:
        errors = get_prefix(CLAIMS + self.keys.retries, limit=1, keys_only=True)
        return txn(self.conditions(), [get(self.claim.item_key), errors])

    def effects(self, result: Txn) -> Effects:
        if not result.succeeded:
            return Effects()
        item_key, kept_errors = self.claim.item_key, result.listings[-1].count
        kv = result.get(item_key) or _absent(item_key)
        forms, ended = self._forms(kv), self.ended
        if forms[0].place is Place.RETRY_KEY and kept_errors >= KEPT_ERRORS:
            ended = ended._replace(error="")
        failure = Failure(ended, result.revision)
        placement = Placement(
            self.keys,
            self.claim,
            self,
            kv,
            failure,
            forms,
            is_own=self.is_own,
            is_requested=self.is_requested,
        )
        return Effects([placement])

    def _forms(self, kv: KeyValue) -> list[Form]:
        """The forms for this item, from the preferred one to the last resort."""
        is_gone, was_replaced = not kv.create_revision, 0 < self.claim.token < kv.create_revision
        if is_gone or was_replaced or not self.keys.is_item(kv, self.claim.token):
            return [Form(Place.NOWHERE, Reserve.IGNORE)]
        forms = [Form(Place.RECORD, Reserve.RESTORE)]
        if self.ended.fatal_error:
            forms.insert(0, Form(Place.DEAD_LETTER, Reserve.RESTORE))
        elif self.is_ordered:  # it is the next to be claimed, so its record may use up the reserve
            forms.append(Form(Place.RECORD, Reserve.IGNORE))
        elif not self.ended.is_suspect:  # only a record can store that its worker has died
            forms.insert(0, Form(Place.RETRY_KEY, Reserve.RESTORE))
        if not self.keys.has_form(kv.key):  # without its record, the key would not be an item
            return [*forms, Form(Place.RECORD, Reserve.IGNORE)]
        return [*forms, Form(Place.MEMORY, Reserve.RESTORE), Form(Place.MEMORY, Reserve.IGNORE)]


def _absent(name: bytes) -> KeyValue:
    """A missing key, as the conditions of a transaction see it."""
    return KeyValue(name, b"", create_revision=0, mod_revision=0, version=0, lease_id=0)


@dataclass(eq=False)
class Placement(Outcome):
    """Stores a failure and releases the item, unless the item has changed since it was read."""

    settlement: Settlement
    kv: KeyValue
    failure: Failure
    forms: list[Form]  # the inherited `form` is the index of the one to try next
    refusal: EtcdError | None = None  # of the item's move

    @property
    def reserves(self) -> Sequence[Reserve]:
        return [form.reserve for form in self.forms]

    @property
    def size(self) -> int:
        return len(self.kv.value) + len(self.failure.attempt.error)

    @property
    def _place(self) -> Place:
        return self.forms[self.form].place

    @property
    def _letter_key(self) -> bytes:
        """Several jobs can fail at the same revision."""
        return self.keys.dead + b"%016x-%08x" % (self.failure.revision, crc32(self.kv.key))

    def operation(self) -> Operation:
        is_unchanged = key(self.kv.key).mod_revision == self.kv.mod_revision
        when = [*self.settlement.conditions(), is_unchanged]
        if self._place is Place.DEAD_LETTER:
            when.append(key(self._letter_key).is_absent)
        return txn(when, [delete(claim_key(self.kv.key)), *self._writes()])

    def checks(self) -> list[Operation]:
        """Go's etcd 3.4.23 and 3.5.1 check no permissions in a nested transaction.

        So the outer transaction deletes an unused key next to the dead letter, which forces the
        check.  Otherwise a role could move items to keys that it has no permission for.
        """
        return [delete(self._letter_key + b"~")] if self._place is Place.DEAD_LETTER else []

    def _writes(self) -> list[Operation]:
        keys, kv, attempt = self.keys, self.kv, self.failure.attempt
        item, record, ids = keys.parse(kv), attempt_key(kv.key), keys.id_keys(kv.key)
        match self._place:
            case Place.DEAD_LETTER:
                letter = encode_letter(kv.value, item.priority, attempt, self.settlement.time)
                return [put(self._letter_key, letter), *map(delete, (kv.key, record, *ids))]
            case Place.RETRY_KEY:
                new = keys.retry_key(item.original_key, item.priority, attempt.number, attempt.due)
                move = [put(new, kv.value), delete(kv.key), delete(record)]
                move += [put(one, new.removeprefix(keys.items)) for one in ids]
                if attempt.error:
                    note = Attempt.neutral(attempt.number)._replace(error=attempt.error)
                    move.append(put(attempt_key(new), note.encode()))
                return move
            case Place.RECORD:
                return [put(record, attempt.encode())]
            case Place.MEMORY | Place.NOWHERE:
                return [delete(record)]
            case Place.LATER:
                return []

    def shrink(self, refusal: EtcdError, now: float) -> bool:
        """Make the write smaller after a refusal, and return whether there is anything to try.

        A full database leaves only `Place.LATER`.  Otherwise the error's text is dropped or
        shortened first, and only then does the next form follow.
        """
        if isinstance(refusal, NoSpace):  # no worker can claim, so dropping the record helps none
            is_new = self._place is not Place.LATER
            self.forms, self.form = [Form(Place.LATER, Reserve.IGNORE)], 0
            return is_new and self.is_own
        if (attempt := self.failure.attempt).error:
            self.failure = self.failure._replace(attempt=attempt._replace(error=""))
            return True
        if (
            is_too_large(refusal)
            and (error := shortened(attempt.fatal_error)) != attempt.fatal_error
        ):
            self.failure = self.failure._replace(attempt=attempt._replace(fatal_error=error))
            return True
        refused, has_next = self._place, super().shrink(refusal, now)
        if refused is not Place.RECORD and self._place is Place.RECORD:
            self._stay_after(refusal, now)
        if self._place is Place.MEMORY:
            self.settlement.unrecorded[self.kv.key.removeprefix(self.keys.items)] = self.failure
        return has_next

    def _stay_after(self, refusal: EtcdError, now: float) -> None:
        """The item stays under its key.  If it is dead, delay the next try of its letter."""
        attempt, self.refusal = self.failure.attempt, refusal
        if attempt.fatal_error:
            seconds = OVERSIZED_LETTER_SECONDS if is_too_large(refusal) else REFUSED_LETTER_SECONDS
            attempt = attempt._replace(due=max(attempt.due, now + seconds))
        self.failure = self.failure._replace(attempt=attempt)

    def effects(self, result: Txn) -> Effects:
        if not result.succeeded:
            return Effects([self.settlement])
        is_lasting = isinstance(self.refusal, PermissionDenied)  # draining the queue does not help
        return Effects(notice=self._notice(), error=self.refusal if is_lasting else None)

    def _notice(self) -> Notice | None:
        attempt, item = self.failure.attempt, shown(self.kv.key)
        if self._place is Place.DEAD_LETTER:
            how = "permanently" if attempt.is_final else f"{attempt.number} times"
            return Notice(
                f"an item of the queue {shown(self.keys.name)!r} has failed {how}, "
                f"and was moved to the dead letter key {shown(self._letter_key)!r}: "
                f"{attempt.fatal_error}"
            )
        if self.refusal and is_too_large(self.refusal) and attempt.fatal_error:
            return Notice(
                f"the failed item {item!r} is too large to become a dead letter, and stays queued "
                "without running again.  Raise --max-request-bytes, or delete that key"
            )
        if self.refusal and is_too_large(self.refusal):
            return Notice(f"the failed item {item!r} is too large to move, and stays queued")
        if self.refusal and attempt.fatal_error:
            text = f"the item {item!r} stays queued until its dead letter can be written"
            return Notice(text, self.refusal)
        return None
