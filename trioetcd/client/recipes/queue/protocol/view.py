"""What a consumer reads before it claims: all claims, the line, and the first few item keys.

Below `__claims/NAME/` are the *claims* of running jobs, the *records* that count each item's
attempts, the *tickets* of the workers that wait in line, and the *reserve* for a full quota.  A
view has all of these.  Of the keys below `NAME/`, it has the *head* of each of three ranges:

    plain       Items of priority queues and of Go's recipe.  They share the *mixed range* with any
                keys of the program, so the client keeps a *survey* of the items in that range.
    delayed     Items that wait for a time, below `NAME/~retry-`.
    sequenced   Items of `Queue.put`, below `NAME/~seq-`.

Usually its form shows whether a key is an item.  A key of another form is an item only if it is
*marked*, which means that an older worker has written a claim or a record for it.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from trioetcd.client.recipes.queue.protocol.keys import (
    ATTEMPT,
    CLAIMS,
    Attempt,
    QueueKeys,
    attempt_key,
    claim_key,
)
from trioetcd.client.txn import Condition, Operation, get_prefix, get_range, key
from trioetcd.client.values import KeyValue, Listing, prefix_end

_WANTED = re.compile(rb"[1-9]\d?")  # the value of a ticket


class Failure(NamedTuple):
    """An attempt that has ended, and whose item has stayed under its key."""

    attempt: Attempt
    revision: int  # at which it was recorded


class Heads(NamedTuple):
    """The first items with each kind of key, in the order of their delivery."""

    plain: Sequence[KeyValue]
    sequenced: Sequence[KeyValue]
    delayed: Sequence[KeyValue]
    revision: int  # an item that was put later may be missing, so a wait has to begin here


class HeadListings(NamedTuple):
    """The first keys of each kind's range, including those that are not items."""

    plain: Listing
    delayed: Listing
    sequenced: Listing


def view_reads(keys: QueueKeys, limit: int) -> list[Operation]:
    """The operations whose results make a `View` with up to `limit` items of each kind."""
    after_retries = prefix_end(keys.retries)
    return [
        get_prefix(keys.claims),
        get_range(keys.items, keys.retries, limit=limit, keys_only=True),
        get_range(keys.retries, after_retries, limit=limit, keys_only=True),
        get_range(after_retries, prefix_end(keys.items), limit=limit, keys_only=True),
    ]


def marks_of(keys: QueueKeys, claims: Iterable[KeyValue]) -> dict[bytes, int]:
    """The keys that only a claim or a record can make items, with the revision of the latter."""
    return {
        item_key: kv.mod_revision
        for kv in claims
        if not keys.has_form(item_key := kv.key.removeprefix(CLAIMS).removesuffix(ATTEMPT))
        and not item_key.startswith(keys.unclaimable)
        and not keys.nested_queue(kv.key)
    }


class View:
    """The claims, the line and the first item keys of a queue, at one revision."""

    def __init__(self, keys: QueueKeys, listings: Sequence[Listing], revision: int) -> None:
        claims, *heads = listings
        self.heads = HeadListings(*heads)
        self.revision = revision
        self.length = sum(head.count for head in self.heads)  # including keys that are not items
        self.plain, self.delayed, self.sequenced = (
            list(filter(keys.is_item, one)) for one in heads
        )
        self.nested: set[bytes] = set()  # the prefixes of other queues' claims among this queue's
        self.held: dict[bytes, int] = {}  # the leases of the claims, by the keys of their items
        self.records: dict[bytes, KeyValue] = {}  # the attempt records, by the keys of their items
        self.line: list[KeyValue] = []  # the tickets, in the order in which they were written
        self.has_reserve = False
        self._keys = keys
        self._marks = marks_of(keys, claims)
        for kv in claims:
            if kv.key.startswith(keys.tickets):
                if kv.lease_id and _WANTED.fullmatch(kv.value):  # or no worker has written it
                    self.line.append(kv)
            elif kv.key.startswith(keys.reserve):
                self.has_reserve = True
            elif prefix := keys.nested_queue(kv.key):
                self.nested.add(prefix)
            elif kv.lease_id or not kv.key.endswith(ATTEMPT):
                self.held[kv.key.removeprefix(CLAIMS)] = kv.lease_id
            else:
                self.records[kv.key.removeprefix(CLAIMS).removesuffix(ATTEMPT)] = kv
        self.line.sort(key=attrgetter("mod_revision"))
        # The last attempts of the items that have a record and no claim.
        self.failures = {
            item_key: Failure(Attempt.decode(record), record.mod_revision)
            for item_key, record in self.records.items()
            if item_key not in self.held
        }
        # Items whose claim or record would need a key that has another meaning.
        self.unclaimable = {item_key + ATTEMPT for item_key in self.records}
        self.unclaimable.update(one[: -len(ATTEMPT)] for one in self.held if one.endswith(ATTEMPT))

    def is_item(self, kv: KeyValue) -> bool:
        return self._keys.is_item(kv, self._marks.get(kv.key, 0))

    def may_be_old_item(self, kv: KeyValue) -> bool:
        """Whether this key is left alone, although release 0.4 or earlier may have put it."""
        return self._keys.may_be_old_item(kv) and not self.is_item(kv)

    @property
    def others(self) -> list[KeyValue]:
        """The keys in the view that are not items."""
        return [kv for kv in chain(*self.heads) if not self.is_item(kv)]

    @property
    def plain_puts(self) -> list[bytes]:
        """The other keys, apart from nested queues' items and what may be items of release 0.4."""
        return [
            kv.key
            for kv in self.others
            if not self._keys.is_nested_item(kv.key) and not self.may_be_old_item(kv)
        ]

    @property
    def marked_failures(self) -> list[bytes]:
        """The free keys that only their records make items.  They can be anywhere in the queue."""
        return [item_key for item_key in self._marks if item_key in self.failures]

    @property
    def obstacles(self) -> int:
        """How many keys in the view are not items, although items may follow them.

        The keys of the mixed range do not count, because a survey deals with those.
        """
        keys = self._keys
        heads = (self.heads.delayed, keys.retries_end), (self.heads.sequenced, keys.sequence_end)
        return sum(kv.key < end and not keys.is_item(kv) for head, end in heads for kv in head)

    def shows_plain_items(self, needed: int) -> bool:
        """Whether `plain` has the first `needed` items of the mixed range, or all of them."""
        keys, head = self._keys, self.heads.plain
        if any(keys.may_be_lock(kv.key) for kv in self.plain):
            return False  # only the lease tells, which a read without values may omit
        _, mixed_end = keys.mixed
        if not head.more or head[-1].key >= mixed_end:
            return True
        # Only with priorities are the first keys also the first to be delivered.
        return keys.has_priorities and len(self.plain) >= needed

    def shows_free(self, item_key: bytes) -> bool:
        """Whether the item is among the first of the queue, and has no claim."""
        return item_key not in self.held and any(kv.key == item_key for kv in chain(*self.heads))

    def missing(self, item_keys: Iterable[bytes]) -> list[bytes]:
        """Those of the keys that have certainly left the queue."""
        if any(head.more for head in self.heads):
            return []
        present = {kv.key for kv in chain(*self.heads)}
        return [item_key for item_key in item_keys if item_key not in present]

    def crashes(self) -> dict[bytes, Failure]:
        """The records that no worker has settled, or that have outlived their items."""
        missing = set(self.missing(self.failures)) if self.failures else ()
        return {
            item_key: failure
            for item_key, failure in self.failures.items()
            if not failure.attempt.is_settled or item_key in missing
        }

    def record_revision(self, item_key: bytes) -> int:
        """When the item's record was written, or 0 if it has none."""
        record = self.records.get(item_key)
        return record.mod_revision if record else 0


def is_unclaimed(item_key: bytes, record_revision: int) -> list[Condition]:
    """The conditions that no worker has claimed the item since a view showed this record."""
    return [
        key(claim_key(item_key)).is_absent,
        key(attempt_key(item_key)).mod_revision == record_revision,
    ]
