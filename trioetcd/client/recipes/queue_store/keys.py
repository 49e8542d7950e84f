"""The keys of a queue.

    NAME/~seq-REVISION-RANDOM              an item of `Queue.put`
    NAME/PRIORITY/NUMBER                   an item of `PriorityQueue.put`
    NAME/ANYTHING                          an item of release 0.4, Go's recipe, or a plain put
    NAME/~retry-PRIORITY-DUE-ATTEMPTS-ID   the item NAME/ID, while it waits for its next attempt
    __claims/NAME/ID                       a worker's claim, under the worker's lease
    __claims/NAME/ID~attempt               the claim's attempt number, which outlives a crash
    __NAME/dead/REVISION                   a dead letter

Every key below `NAME/` is an item with its unchanged value, so Go's recipe and release 0.4 find all
items, and nothing else.  The keys with `~` are in the order in which workers need them, so that
the server reads only the first few, however long the queue is.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from trioetcd.client.recipes.clock import MILLISECONDS
from trioetcd.client.values import KeyValue

CLAIMS = b"__claims/"
ATTEMPT = b"~attempt"
SEQUENCE = b"~seq-"
_RETRY = re.compile(rb"~retry-\d{5}-(\d+)-(\d+)-(.*)", re.DOTALL)
_PRIORITY = re.compile(rb"(\d{5})/")


class Item(NamedTuple):
    """What the key of an item says about it."""

    key: bytes
    mod_revision: int
    original_key: bytes  # differs from `key` while the item waits for a retry
    priority: int
    attempts: int  # that have failed
    due: float  # the earliest time of the next attempt, in seconds since 1970
    lease_id: int


class QueueKeys:
    """Builds and parses the keys of one queue."""

    def __init__(self, name: bytes, *, has_priorities: bool) -> None:
        self.name = name
        self.has_priorities = has_priorities
        self.items = name + b"/"
        self.retries = self.items + b"~retry-"
        self.claims = CLAIMS + self.items
        self.dead = b"__" + name + b"/dead/"

    def parse(self, kv: KeyValue) -> Item:
        item_id, attempts, due = kv.key.removeprefix(self.items), 0, 0.0
        if retry := _RETRY.fullmatch(item_id):
            item_id, attempts, due = retry[3], int(retry[2]), int(retry[1]) / MILLISECONDS
        found = _PRIORITY.match(item_id) if self.has_priorities else None
        priority = int(found[1]) if found else 0
        return Item(
            kv.key, kv.mod_revision, self.items + item_id, priority, attempts, due, kv.lease_id
        )

    def retries_of(self, priority: int) -> bytes:
        """The prefix of the items with this priority that wait for a retry."""
        return self.retries + b"%05d-" % priority

    def retry_key(self, item: Item, attempts: int, due: float) -> bytes:
        fields = int(due * MILLISECONDS), attempts, item.original_key.removeprefix(self.items)
        return self.retries_of(item.priority) + b"%014d-%d-%b" % fields


def claim_key(item_key: bytes) -> bytes:
    return CLAIMS + item_key


def attempt_key(item_key: bytes) -> bytes:
    return CLAIMS + item_key + ATTEMPT
