"""Adds items to a queue.  A put first reads, to choose the item's key, and then writes."""

from __future__ import annotations

import random
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256
from typing import TYPE_CHECKING
from uuid import UUID

from trioetcd.client.background.durations import duration_seconds
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import NotApplied
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue.protocol.keys import (
    LOWEST,
    MICROSECONDS,
    SEQUENCE,
    QueueKeys,
    stamp,
)
from trioetcd.client.recipes.queue.protocol.memory import QueueMemory
from trioetcd.client.recipes.queue.protocol.refusals import keep_reserve
from trioetcd.client.txn import Condition, Operation, get, get_prefix, key, put, txn
from trioetcd.client.values import Data, Value, prefix_end, value_bytes
from trioetcd.wire.errors import Compacted, NoAnswer, PermissionDenied, RequestTooLarge

if TYPE_CHECKING:
    from datetime import timedelta

MAX_DELAY_YEARS = 100  # so that the due time fits into its field of the key
YEAR_SECONDS = 365 * 24 * 3600
SCANNED_KEYS = 1000  # delayed items in one page of the search for an id


@dataclass(frozen=True, slots=True)
class NewItem:
    """The validated arguments of a put."""

    value: bytes
    priority: int
    delay: float = 0.0  # seconds
    digest: bytes = b""  # of the id, if there is one


def new_item(
    value: Value, priority: int, delay: float | timedelta, id: Data | int | UUID | None
) -> NewItem:
    """Raises TypeError, ValueError."""
    if not 0 <= priority <= LOWEST or priority != int(priority):
        raise ValueError(f"`priority` must be an integer from 0 to {LOWEST}, not {priority}")
    seconds = max(duration_seconds("delay", delay), 0)
    if seconds > MAX_DELAY_YEARS * YEAR_SECONDS:
        raise ValueError(f"`delay` must not exceed {MAX_DELAY_YEARS} years, but is {delay!r}")
    return NewItem(value_bytes(value), priority, seconds, b"" if id is None else _digest(id))


def _digest(id: Data | int | UUID) -> bytes:
    if isinstance(id, bool) or not isinstance(id, str | bytes | int | UUID):
        raise TypeError(f"`id` must be text, bytes, an integer or a UUID, not {id!r}")
    if not (encoded := value_bytes(str(id) if isinstance(id, UUID) else id)):
        raise ValueError("`id` must not be empty: pass None for an item without an id")
    return sha256(encoded).hexdigest()[:32].encode()


class Producer:
    """Adds items to one queue."""

    def __init__(
        self, client: BaseClient, keys: QueueKeys, memory: QueueMemory, rng: random.Random
    ) -> None:
        self._rng = rng
        self._client = client
        self._keys = keys
        self._memory = memory

    async def put(
        self, item: NewItem, when: Sequence[Condition] = (), then: Sequence[Operation] = ()
    ) -> bool:
        """Add an item, in one transaction with these conditions and operations."""
        try:
            is_new, writes = await self._plan(item)
        except NoAnswer as error:  # of a read, whereas callers expect the errors of a write
            raise NotApplied(error.status, str(error)) from error
        guards = [put(guard, b"") for guard in self._guards(item)]
        return await self._write_with_reserve([*is_new, *when], [*writes, *guards, *then])

    async def prepare(self, item: NewItem) -> Operation:
        """Return an operation that adds the item.

        The keys that items share are written now, because a transaction may write a key only once.
        """
        guards = self._guards(item)
        with suppress(PermissionDenied):
            reads = [get_prefix(self._keys.reserve, keys_only=True), *map(get, guards)]
            if not all((await self._client.txn(then=reads)).listings):
                await self._write_with_reserve([], [put(guard, b"") for guard in guards])
        return txn(*await self._plan(item))

    def _guards(self, item: NewItem) -> list[bytes]:
        return [self._keys.guard(item.priority)] if self._keys.has_priorities else []

    async def _write_with_reserve(self, when: list[Condition], then: list[Operation]) -> bool:
        """Do without the reserve if the role may not write it, or the value fills the request."""
        may_reserve = self._memory.puts.may_reserve
        if may_reserve:
            try:
                return (await self._client.txn(when, [*then, keep_reserve(self._keys)])).succeeded
            except (PermissionDenied, RequestTooLarge) as error:
                may_reserve = not isinstance(error, PermissionDenied)
        done = await self._client.txn(when, then)
        self._memory.puts.may_reserve = may_reserve
        return done.succeeded

    async def _plan(self, item: NewItem) -> tuple[list[Condition], list[Operation]]:
        """Return the conditions that the item is new, and the writes that add it."""
        item_key = await self._new_key(item)
        self._memory.has_responded = True
        if item.delay:
            item_key = self._keys.retry_key(item_key, item.priority, 0, wall_clock() + item.delay)
        if not item.digest:
            return [], [put(item_key, item.value)]
        id_key = self._keys.ids + item.digest
        is_unused = key(id_key).mod_revision < await self._stale_revision(id_key) + 1
        name = item_key.removeprefix(self._keys.items)
        return [is_unused], [put(item_key, item.value), put(id_key, name)]

    async def _new_key(self, item: NewItem) -> bytes:
        """The store's revision orders the keys without a clock, and producers never conflict."""
        if not self._keys.has_priorities:
            revision = (await self._client.range(self._keys.items, b"")).revision
            return self._keys.items + SEQUENCE + b"%016x-%b" % (revision, self._stamp(item))
        prefix = self._keys.items + b"%05d/" % item.priority
        last = await self._client.get_prefix(prefix, limit=1, descending=True, keys_only=True)
        number = max(int(last[0].key.rpartition(b"/")[2]) + 1 if last else 0, last.revision)
        # Go's recipe and older releases continue from the number at the end of the last key.
        return prefix + b"%016d-%b/%d" % (number, self._stamp(item), number)

    def _stamp(self, item: NewItem) -> bytes:
        """The time always advances, so that the items of one transaction keep their order."""
        memory = self._memory.puts
        memory.last_stamp = max(int(wall_clock() * MICROSECONDS), memory.last_stamp + 1)
        return stamp(memory.last_stamp, self._rng.getrandbits(32), item.digest)

    async def _stale_revision(self, id_key: bytes) -> int:
        """The revision of an id's key if its item has left the queue, or else 0.

        Workers of older releases remove an item without the key of its id.
        """
        while found := await self._client.range(id_key, b""):
            with suppress(Compacted):
                is_queued = await self._is_queued(self._keys.items + found[0].value, found.revision)
                return 0 if is_queued else found[0].mod_revision
        return 0

    async def _is_queued(self, first_key: bytes, revision: int) -> bool:
        """Whether the item that was put under this key exists, perhaps under a retry's key."""
        keys, original = self._keys, self._keys.original_key(first_key)
        for item_key in dict.fromkeys([first_key, original]):
            if await self._client.range(item_key, b"", revision=revision, keys_only=True):
                return True
        start, end = keys.retries, prefix_end(keys.retries)
        while page := await self._client.range(
            start, end, limit=SCANNED_KEYS, revision=revision, keys_only=True
        ):
            if any(keys.original_key(kv.key) == original for kv in page):
                return True
            start = page[-1].key + b"\0"
        return False
