"""Settles failed attempts: the item waits for a retry, or becomes a dead letter.

A worker records its attempt together with its claim.  If the job fails, the worker settles the
attempt itself.  If the worker crashes, the record outlives the claim, and the next worker does it.
"""

from __future__ import annotations

import json
from collections import Counter
from dataclasses import dataclass
from datetime import timedelta

from trioetcd.client.background.durations import duration_seconds
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import log, shown
from trioetcd.client.recipes.causes import CRASHED, describe_failure
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.keys import (
    Attempt,
    Item,
    QueueKeys,
    attempt_key,
    claim_key,
)
from trioetcd.client.recipes.queue.memory import Failure, QueueMemory
from trioetcd.client.recipes.queue.refusals import (
    asks_too_much,
    explanation,
    is_too_large,
    keep_reserve,
    settle_first_accepted,
)
from trioetcd.client.recipes.queue.search import View
from trioetcd.client.recipes.settle import settle
from trioetcd.client.txn import Condition, Operation, delete, get, key, put
from trioetcd.client.values import KeyValue
from trioetcd.wire.errors import EtcdError, NoSpace, PermissionDenied

MAX_DOUBLINGS = 64  # of the delay, so that the number cannot overflow
REFUSED_LETTER_SECONDS = 1.0  # at least, until a refused dead letter is written again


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
        is_ordered: bool = False,
    ) -> None:
        if max_attempts is not None and (type(max_attempts) is not int or max_attempts < 1):
            raise ValueError(f"`max_attempts` must be None, or 1 or more, not {max_attempts!r}")
        self.is_ordered = is_ordered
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

    def stagger(self, attempts: int, position: int) -> float:
        """Seconds that keep apart the last attempts of items whose worker has crashed.

        Otherwise an item that kills its process would take the same others with it every time.
        """
        is_last = attempts + 1 == self._max_attempts
        return min(position * self.delay(attempts), self._longest) if is_last else 0.0


class Failures:
    """Applies a retry policy to the items of one queue.

    Unanswered writes are repeated until `deadline`, in Trio's clock.
    """

    def __init__(
        self,
        client: BaseClient,
        keys: QueueKeys,
        memory: QueueMemory,
        policy: RetryPolicy,
        deadline: float,
    ) -> None:
        self._client = client
        self._keys = keys
        self._memory = memory
        self._policy = policy
        self._deadline = deadline

    async def settle_own(
        self, item_key: bytes, token: int, attempt: Attempt, error: BaseException
    ) -> None:
        """Settle the attempt of a job that has raised, unless its claim is lost."""
        failure = Failure(self._ended(attempt, wall_clock(), describe_failure(error)), token)
        is_ours = key(claim_key(item_key)).create_revision == token
        try:
            await self._settle(item_key, failure, [is_ours])
        except NoSpace:  # the record stays, and the attempt is settled later like a crash
            await self._write([is_ours], [delete(claim_key(item_key))])

    async def settle_abandoned(self, view: View) -> bool:
        """Settle the attempts of crashed workers, and return whether the view is outdated."""
        is_outdated, missing = False, set(view.missing(view.failures))
        remaining = Counter(attempt.lease_id for attempt, _ in view.failures.values())
        # From the end, so that workers which settle concurrently find the same positions.
        for item_key, (attempt, revision) in reversed(view.failures.items()):
            remaining[attempt.lease_id] -= 1
            if not attempt.is_settled or item_key in missing:
                failure = Failure(self._crashed(attempt, remaining[attempt.lease_id]), revision)
                await self._settle(item_key, failure, is_unclaimed(item_key, view))
                is_outdated = True
        return is_outdated

    def _crashed(self, attempt: Attempt, position: int) -> Attempt:
        """The wait for the lease to expire counts towards the delay."""
        ended = self._ended(attempt, attempt.started, CRASHED)
        if attempt.lease_id and (stagger := self._policy.stagger(attempt.number, position)):
            return ended._replace(due=max(ended.due, wall_clock()) + stagger)
        return ended

    async def settle_dead(self, item: Item, view: View) -> None:
        """Try again to write a dead letter that the server has refused."""
        now = wall_clock()
        attempt = self._ended(Attempt(item.attempts, now), now, item.fatal_error)
        await self._settle(item.key, Failure(attempt, view.revision), is_unclaimed(item.key, view))

    def _ended(self, attempt: Attempt, at: float, error: str) -> Attempt:
        return attempt._replace(
            is_settled=True,
            lease_id=0,
            due=at + self._policy.delay(attempt.number),
            fatal_error=error if self._policy.is_exhausted(attempt.number) else "",
        )

    async def _settle(self, item_key: bytes, failure: Failure, when: list[Condition]) -> None:
        """Release the item, if and as long as the conditions hold."""
        is_done = False
        while not is_done:
            read, _ = await settle(self._client, when, [get(item_key)], deadline=self._deadline)
            if not read.succeeded:
                return
            kv = read.get(item_key)
            unchanged = [*when, key(item_key).mod_revision == (kv.mod_revision if kv else 0)]
            if kv is None or kv.create_revision > failure.revision:
                # A program that knows no attempt records has removed the item.
                is_done = await self._write(unchanged, _release(item_key))
            else:
                is_done = await self._place(kv, Failure(failure.attempt, read.revision), unchanged)

    async def _place(self, kv: KeyValue, failure: Failure, when: list[Condition]) -> bool:
        """Move the item out of the way, unless it keeps its place or the server refuses."""
        attempt = failure.attempt
        if self._policy.is_ordered and not attempt.fatal_error:
            return await self._leave_in_place(kv.key, failure, when)
        try:
            move = self._move_to_dead_letters if attempt.fatal_error else self._move_to_retries
            return await move(kv, failure, when)
        except EtcdError as error:
            if not asks_too_much(error):
                raise
            failure = failure._replace(attempt=self._after_refusal(kv.key, attempt, error))
            is_done = await self._leave_in_place(kv.key, failure, when)
            if isinstance(error, PermissionDenied):  # which does not pass as the queue drains
                raise
            return is_done

    def _after_refusal(self, item_key: bytes, attempt: Attempt, error: EtcdError) -> Attempt:
        if is_too_large(error):  # its value fitted into a put, but only just
            log.warning(
                "the failed item %r is too large to move, and stays queued", shown(item_key)
            )
            return attempt._replace(fatal_error="")
        if not attempt.fatal_error:
            return attempt
        log.warning(
            "the item %r stays queued until its dead letter can be written: %s",
            *(shown(item_key), explanation(error, self._keys, self._client._endpoints.prefix)),
        )
        return attempt._replace(due=max(attempt.due, wall_clock() + REFUSED_LETTER_SECONDS))

    async def _move_to_retries(self, kv: KeyValue, failure: Failure, when: list[Condition]) -> bool:
        item, attempt = self._keys.parse(kv), failure.attempt
        target = self._keys.retry_key(item.original_key, item.priority, attempt.number, attempt.due)
        move = [put(target, kv.value, lease_id=kv.lease_id), delete(kv.key)]
        return await self._write(when, [*move, *_release(kv.key), keep_reserve(self._keys)])

    async def _move_to_dead_letters(
        self, kv: KeyValue, failure: Failure, when: list[Condition]
    ) -> bool:
        keys, attempts, error = self._keys, failure.attempt.number, failure.attempt.fatal_error
        header = {"attempts": attempts, "error": error, "priority": keys.parse(kv).priority}
        # Several jobs can fail at the same revision.
        random = self._client._endpoints.rng.getrandbits(32)
        target = keys.dead + b"%016x-%08x" % (failure.revision, random)
        letter = put(target, json.dumps(header).encode() + b"\n" + kv.value)
        removals = [*map(delete, (kv.key, *keys.id_keys(kv.key))), *_release(kv.key)]
        is_moved = await self._write(
            [*when, key(target).is_absent], [letter, *removals, keep_reserve(keys)]
        )
        if is_moved:
            log.warning(
                "an item of the queue %r has failed %d times, and was moved to the dead letter "
                "key %r: %s",
                *(shown(keys.name), attempts, shown(target), error),
            )
        return is_moved

    async def _leave_in_place(
        self, item_key: bytes, failure: Failure, when: list[Condition]
    ) -> bool:
        """Note the failure in the item's record or, if even that is refused, only in memory."""
        reserve = keep_reserve(self._keys)
        record = [delete(claim_key(item_key)), put(attempt_key(item_key), failure.attempt.encode())]
        # The record may use up the reserve only if its item is the next one to be claimed.
        is_next = self._policy.is_ordered and not failure.attempt.fatal_error
        choices = [[*record, reserve], record] if is_next else [[*record, reserve]]
        try:
            return await self._write(when, *choices)
        except EtcdError as error:
            # In a full database no worker can claim, so dropping the record would help nobody.
            if not asks_too_much(error) or isinstance(error, NoSpace):
                raise
        self._memory.unrecorded[item_key.removeprefix(self._keys.items)] = failure
        return await self._write(when, [*_release(item_key), reserve], _release(item_key))

    async def _write(self, when: list[Condition], *choices: list[Operation]) -> bool:
        done, _ = await settle_first_accepted(self._client, when, choices, self._deadline)
        return done.succeeded


def is_unclaimed(item_key: bytes, view: View) -> list[Condition]:
    """The conditions that no worker has claimed the item since the view was read."""
    record = view.records.get(item_key)
    return [
        key(claim_key(item_key)).is_absent,
        key(attempt_key(item_key)).mod_revision == (record.mod_revision if record else 0),
    ]


def _release(item_key: bytes) -> list[Operation]:
    return [delete(claim_key(item_key)), delete(attempt_key(item_key))]
