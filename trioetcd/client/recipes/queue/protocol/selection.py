"""Decides which items of a view may start, and in which order.

A *view* is one read of a queue's claims and first items.  It includes each item's *record*, which
counts its attempts.  Besides its own claim or delay, three rules hold an item back:

- In an ordered queue, nothing overtakes an item that will run again.  If "create" has failed, then
  "update" waits for its retry.  The same holds if the worker of "create" is known to have given up,
  although the claim has not expired yet.
- A serial queue is an ordered queue in which nothing starts while any worker has a claim.
- A client runs one *suspect* at a time.  If four items are running when one of them kills the
  process, nothing tells which it was.  All four become suspects, so the three healthy items never
  run in one client with the culprit again, however long they take.

The view may be outdated by the time of the claim.  That is safe, because a claim in an ordered
queue fails if any claim or record has been written since its view.

Pure: callers pass the time.
"""

from collections import deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from heapq import merge
from itertools import takewhile
from math import inf
from operator import attrgetter
from typing import NamedTuple

from trioetcd.client.recipes.queue.protocol.keys import Attempt, Item, QueueKeys
from trioetcd.client.recipes.queue.protocol.policy import RetryPolicy
from trioetcd.client.recipes.queue.protocol.view import Failure, Heads, View, view_reads
from trioetcd.client.txn import Operation

SPARE_KEYS = 4  # read beyond what the previous choice needed, in case more items are claimed now
LOST_LEASES = 64  # that a client remembers for one queue
SUSPECT_SECONDS = 1.0  # between views while a suspect waits, since no watch event may wake it
BATCH_BYTES = 256 * 1024  # of the values that one transaction writes, unless it has only one
_ORDER = attrgetter("priority", "place")


@dataclass(slots=True)
class Experience:
    """What the consumers of one client know about a queue, and no view shows."""

    head_keys: int = 1  # how many keys at the head of the queue the latest choice needed
    delayed_bytes: int = 0  # the mean size of the delayed items that were claimed last
    runs_suspect: bool = False  # a suspect is being claimed, or its job is running
    has_warned_of_old_items: bool = False  # see `old_items.py`
    lost_leases: deque[int] = field(default_factory=lambda: deque(maxlen=LOST_LEASES))
    # Failures for whose records the store had no space, by the item's key without the prefix.
    unrecorded: dict[bytes, Failure] = field(default_factory=dict)


class Available(NamedTuple):
    """The items that may start."""

    items: list[Item]  # in the order of their delivery
    next_due: float  # when another item becomes available, in seconds since 1970


class Selection:
    """Applies the rules to the views of one queue."""

    def __init__(self, keys: QueueKeys, policy: RetryPolicy, experience: Experience) -> None:
        self._keys = keys
        self._policy = policy
        self._experience = experience

    def reads(self) -> list[Operation]:
        """The operations whose results make a `View`."""
        return view_reads(self._keys, self._experience.head_keys + SPARE_KEYS)

    def keys_needed(self, view: View, count: int) -> int:
        """How many keys of each kind hold `count` free items.  Later views read that many.

        Claimed and failed items may precede them, and so may *obstacles*: keys that are no items.
        """
        before = self._experience.head_keys
        # Obstacles count twice, so that a few views get past any number of them.
        needed = len(view.held) + len(self._failures(view)) + 2 * view.obstacles + count
        self._experience.head_keys = max(needed, before - 1)  # it grows at once, and shrinks slowly
        return needed

    def heads(self, view: View, count: int) -> Heads | None:
        """The view's items, or None if it takes a search to find the first `count` free ones."""
        has_priorities = self._keys.has_priorities
        if view.marked_failures or (has_priorities and view.heads.delayed.more):
            return None  # items that are due may lie beyond the keys of the view
        may_warn = not self._experience.has_warned_of_old_items
        if may_warn and any(map(view.may_be_old_item, view.heads.plain)):
            return None  # the search finds out whether the key is a lock's, and warns otherwise
        if not view.shows_plain_items(len(view.held) + len(self._failures(view)) + count):
            return None
        plain = view.plain if has_priorities else sorted(view.plain, key=attrgetter("mod_revision"))
        return Heads(plain, view.sequenced, view.delayed, view.revision)

    def available(
        self, view: View, heads: Heads, finished: Collection[bytes], now: float
    ) -> Available:
        """The `finished` items will be acknowledged by the transaction that claims the result."""
        if self._policy.is_ordered and any(
            self._blocks(view, item_key) for item_key in view.held if item_key not in finished
        ):
            return Available([], inf)
        failures = self._failures(view)
        items = self._in_order(view, heads, failures, now)
        next_due = min((item.due for item in items if item.due > now), default=inf)
        if self._policy.is_ordered:
            retried = {name for name, one in failures.items() if not one.attempt.fatal_error}
            items = list(takewhile(lambda item: item.due <= now or item.key not in retried, items))
        return Available([item for item in items if item.due <= now], next_due)

    def batch(self, items: Iterable[Item]) -> list[Item]:
        """The first of these items that one transaction can claim."""
        batch: list[Item] = []
        suspects = size = 0
        for item in items:
            suspects += item.is_suspect
            size += self._experience.delayed_bytes if item.is_delayed else 0
            if batch and (suspects > 1 or size > BATCH_BYTES):
                break
            batch.append(item)
        return batch

    def _blocks(self, view: View, item_key: bytes) -> bool:
        """Whether this claim keeps all items of an ordered queue from starting."""
        lease_id, record = view.held[item_key], view.records.get(item_key)
        if not lease_id or record is None:  # no worker has written it, so it may never end
            return False
        is_given_up = lease_id in self._experience.lost_leases or Attempt.decode(record).is_settled
        return self._policy.is_serial or is_given_up

    def _failures(self, view: View) -> dict[bytes, Failure]:
        """The last attempts of unclaimed items, from their records or from this client's memory."""
        prefix, unrecorded = self._keys.items, self._experience.unrecorded
        recorded = {
            name: one
            for name, one in view.failures.items()
            if not self._keys.only_keeps_error(name, one.attempt)
        }
        if not unrecorded:
            return recorded
        for item_key in view.missing(prefix + name for name in unrecorded):
            del unrecorded[item_key.removeprefix(prefix)]
        return {prefix + name: failure for name, failure in unrecorded.items()} | recorded

    def _in_order(
        self, view: View, heads: Heads, failures: dict[bytes, Failure], now: float
    ) -> list[Item]:
        """Merge the unclaimed items.  Items under a key that is not due come last.

        A failed item follows the items that were waiting when it failed, unless the queue is
        ordered.  Thus neither retries nor new items can keep the others from being taken.
        """
        ready: list[list[Item]] = []  # one ordered list for each kind of key
        failed, later = [], []
        # A sequenced item was put after the revision of its place, so it loses a tie.
        for run in heads.plain, heads.delayed, heads.sequenced:
            ready.append([])
            for kv in run:
                if kv.key in view.held or kv.key in view.unclaimable:
                    continue
                item, failure = self._keys.parse(kv), failures.get(kv.key)
                # A failure does not count if it is an earlier item's with the same key, or if its
                # record says no more than the key does.
                if (
                    failure is not None
                    and kv.create_revision <= failure.revision
                    and failure.attempt != Attempt.neutral(item.attempts)
                ):
                    failed.append(self._after(failure, item, now))
                elif item.due > now:
                    later.append(item)
                else:
                    ready[-1].append(item)
        return [*merge(sorted(failed, key=_ORDER), *ready, key=_ORDER), *later]

    def _after(self, failure: Failure, item: Item, now: float) -> Item:
        """The item as its last attempt has left it.  Place 0 is the front of its priority."""
        attempt = failure.attempt
        keeps_place = self._policy.is_ordered or not attempt.due  # a hand-back sets no due time
        must_wait = attempt.is_suspect and self._experience.runs_suspect
        return item._replace(
            place=0 if keeps_place else failure.revision,
            attempts=attempt.number,
            due=max(attempt.due, now + SUSPECT_SECONDS) if must_wait else attempt.due,
            last_attempt=attempt,
        )
