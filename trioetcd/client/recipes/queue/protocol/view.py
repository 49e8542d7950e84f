"""What a consumer reads before it claims: all claims, the line, and the first few item keys."""

from __future__ import annotations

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


class HeadListings(NamedTuple):
    """The first items with each kind of key, in the order of their keys."""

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


class View:
    """The claims, the line and the first item keys of a queue, at one revision."""

    def __init__(self, keys: QueueKeys, listings: Sequence[Listing], revision: int) -> None:
        claims, *heads = listings
        self.heads = HeadListings(*heads)
        self.revision = revision
        self.length = sum(head.count for head in self.heads)
        self.held: dict[bytes, int] = {}  # the leases of the claims, by the keys of their items
        self.records: dict[bytes, KeyValue] = {}  # the attempt records, by the keys of their items
        self.line: list[KeyValue] = []  # the tickets, in the order in which they were written
        self.has_reserve = False
        for kv in claims:
            if kv.key.startswith(keys.tickets):
                if kv.lease_id and _WANTED.fullmatch(kv.value):  # or no worker has written it
                    self.line.append(kv)
            elif kv.key.startswith(keys.reserve):
                self.has_reserve = True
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
        # Foreign items whose claim or record would need a key that has another meaning.
        taken = {item_key + ATTEMPT for item_key in self.records}
        taken.update(one.removesuffix(ATTEMPT) for one in self.held if one.endswith(ATTEMPT))
        self.unclaimable = {
            kv.key
            for kv in chain(*self.heads)
            if kv.key in taken or kv.key.startswith(keys.unclaimable)
        }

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
