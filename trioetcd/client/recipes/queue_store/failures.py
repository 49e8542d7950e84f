"""Moves a queue's failed items out of the way: to wait for a retry, or to the dead letters.

A worker records its attempt together with its claim.  If the job fails, the worker moves the item
itself.  If the worker crashes, the record outlives the claim, and the next worker moves the item.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import timedelta
from traceback import format_exception_only
from typing import NamedTuple

from trioetcd.client.base import BaseClient
from trioetcd.client.errors import log, shown
from trioetcd.client.recipes.clock import duration_seconds, wall_clock
from trioetcd.client.recipes.queue_store.keys import QueueKeys, attempt_key, claim_key
from trioetcd.client.recipes.queue_store.search import Claims
from trioetcd.client.txn import Condition, delete, get, key, put
from trioetcd.client.values import KeyValue
from trioetcd.wire.errors import RequestTooLarge

ERROR_CHARACTERS = 500  # of an exception's text that a dead letter keeps
MAX_DOUBLINGS = 64  # of the delay, so that the number cannot overflow
CRASHED = "the worker crashed or lost its lease"
CANCELLED = "the job was cancelled"


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """An item that was removed from its queue because all of its `max_attempts` failed."""

    id: str  # The letter's id, for `requeue` and `discard`.
    value: bytes  # The value that was put into the queue.
    attempts: int  # The number of failed attempts.
    error: str  # Why the last attempt failed, such as "ValueError: no such image".
    priority: int  # The item's priority.  It is 0 unless the queue is a priority queue.

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


def dead_letter_of(kv: KeyValue) -> DeadLetter:
    """Parse a stored dead letter: one line of JSON, followed by the item's value."""
    header, _, value = kv.value.partition(b"\n")
    fields = json.loads(header)
    letter_id = kv.key.rpartition(b"/")[2].decode()
    return DeadLetter(letter_id, value, fields["attempts"], fields["error"], fields["priority"])


class RetryPolicy:
    """How often and when a failed item is tried again.  Raises ValueError for wrong arguments."""

    def __init__(
        self,
        max_attempts: int | None = None,
        retry_delay: float | timedelta = 1.0,
        max_retry_delay: float | timedelta = 300.0,
    ) -> None:
        if max_attempts is not None and (type(max_attempts) is not int or max_attempts < 1):
            raise ValueError(f"`max_attempts` must be None, or 1 or more, not {max_attempts!r}")
        self._max_attempts = max_attempts
        self._first = duration_seconds("retry_delay", retry_delay, 0)
        self._longest = duration_seconds("max_retry_delay", max_retry_delay, 0)
        if self._longest < self._first:
            raise ValueError(
                f"`retry_delay` is {self._first:g} s, which exceeds the `max_retry_delay` of "
                f"{self._longest:g} s: pass both arguments"
            )

    def is_exhausted(self, attempts: int) -> bool:
        return self._max_attempts is not None and attempts >= self._max_attempts

    def delay(self, attempts: int) -> float:
        """Seconds to wait after so many attempts have failed."""
        return min(self._first * 2.0 ** min(attempts - 1, MAX_DOUBLINGS), self._longest)


class Attempt(NamedTuple):
    """The value of an attempt record."""

    number: int
    started: float  # seconds since 1970
    is_settled: bool = False  # the attempt has failed, and the item has stayed under its key

    def encode(self) -> str:
        return json.dumps(self._asdict())

    @classmethod
    def decode(cls, kv: KeyValue) -> Attempt:
        fields = json.loads(kv.value)
        return cls(fields["number"], fields["started"], fields["is_settled"])


class Failures:
    """Applies a retry policy to the items of one queue."""

    def __init__(self, client: BaseClient, keys: QueueKeys, policy: RetryPolicy) -> None:
        self._client = client
        self._keys = keys
        self._policy = policy

    async def settle_own(self, item_key: bytes, token: int, error: BaseException) -> None:
        """Move the item of a job that has raised, unless its claim is lost."""
        text = "".join(format_exception_only(error)) if isinstance(error, Exception) else CANCELLED
        await self._settle(item_key, token, text.strip()[:ERROR_CHARACTERS])

    async def settle_abandoned(self, claims: Claims) -> bool:
        """Move the items whose workers have crashed, and return whether there were any."""
        abandoned = [
            item_key
            for item_key, record in claims.attempts.items()
            if item_key not in claims.held and not Attempt.decode(record).is_settled
        ]
        for item_key in abandoned:
            await self._settle(item_key, 0, CRASHED)
        return bool(abandoned)

    async def _settle(self, item_key: bytes, token: int, error: str) -> None:
        """`token` is the revision of the caller's claim, or 0 if the item must have no claim."""
        read = await self._client.txn(then=[get(item_key), get(attempt_key(item_key))])
        kv, record = read.get(item_key), read.get(attempt_key(item_key))
        if record is None:
            return
        unchanged = [
            key(claim_key(item_key)).create_revision == token,
            key(record.key).mod_revision == record.mod_revision,
            key(item_key).mod_revision == (kv.mod_revision if kv else 0),
        ]
        if kv is None or kv.create_revision > record.mod_revision:
            # A program that knows no attempt records has removed the item.
            await self._client.txn(when=unchanged, then=[delete(record.key)])
            return
        attempt = Attempt.decode(record)
        # After a crash, the wait for the lease to expire counts towards the delay.
        due = (wall_clock() if token else attempt.started) + self._policy.delay(attempt.number)
        try:
            await self._move(kv, record, due, error, unchanged)
        except RequestTooLarge:
            await self._delay_in_place(item_key, attempt, unchanged)

    async def _move(
        self, kv: KeyValue, record: KeyValue, due: float, error: str, when: list[Condition]
    ) -> None:
        item, attempts = self._keys.parse(kv), Attempt.decode(record).number
        is_dead = self._policy.is_exhausted(attempts)
        if is_dead:
            header = json.dumps({"attempts": attempts, "error": error, "priority": item.priority})
            target = self._keys.dead + b"%016x" % record.mod_revision
            write = put(target, header.encode() + b"\n" + kv.value)
        else:
            target = self._keys.retry_key(item, attempts, due)
            write = put(target, kv.value, lease_id=kv.lease_id)
        removals = map(delete, (kv.key, record.key, claim_key(kv.key)))
        moved = await self._client.txn(when=when, then=[write, *removals])
        if moved and is_dead:
            log.warning(
                "an item of the queue %r has failed %d times, and was moved to the dead letter "
                "key %r: %s",
                *(shown(self._keys.name), attempts, shown(target), error),
            )

    async def _delay_in_place(
        self, item_key: bytes, attempt: Attempt, when: list[Condition]
    ) -> None:
        """Delay an item by a claim that expires.  Its value fitted into a put, but only just."""
        log.warning("the failed item %r is too large to move, and stays queued", shown(item_key))
        await self._client.txn(
            when=when,
            then=[
                put(claim_key(item_key), b"", ttl=max(self._policy.delay(attempt.number), 1)),
                put(attempt_key(item_key), attempt._replace(is_settled=True).encode()),
            ],
        )
