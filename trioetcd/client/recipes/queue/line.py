"""The line in which a queue's workers wait, so that an item wakes only one of them.

Each waiting worker has a ticket, which says how many items it wants.  The first worker watches the
queue, and each of the others watches the ticket before its own.  All tickets share one short lease,
which only the first worker renews.  If that worker is dead or frozen, all tickets expire together,
and the live workers form a new line.  During a backlog no worker waits, so the lease is renewed by
any worker that sees the line advance.

The line only saves work.  A claim is safe whatever the line says.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import trio

from trioetcd.client.base import BaseClient
from trioetcd.client.lease import KEEP_ALIVES, TRY_AGAIN
from trioetcd.client.recipes.clock import MILLISECONDS, wall_clock
from trioetcd.client.recipes.queue.keys import QueueKeys
from trioetcd.client.recipes.queue.memory import QueueMemory
from trioetcd.client.recipes.queue.search import View
from trioetcd.client.txn import Operation, delete, put
from trioetcd.client.values import KeyValue, prefix_range
from trioetcd.client.watch import Watch, WatchRange
from trioetcd.wire.errors import EtcdError

LINE_TTL = 2  # seconds for which dead workers can delay an item; the least that etcd grants
RENEW_SECONDS = LINE_TTL / KEEP_ALIVES
CLOCK_CHECK_SECONDS = 60.0  # between readings of the wall clock, which may be set during a delay


class Ticket:
    """One worker's place in the line, according to the latest view."""

    def __init__(self, client: BaseClient, keys: QueueKeys, memory: QueueMemory) -> None:
        self._client = client
        self._keys = keys
        self._memory = memory
        self._key = keys.tickets + b"%016x" % client._endpoints.rng.getrandbits(64)
        self._stored: KeyValue | None = None
        self._ahead: list[KeyValue] = []
        self.may_exist = False  # also true if a write of the ticket got no response

    @property
    def items_ahead(self) -> int:
        """How many items the workers before this one want; 0 without a ticket."""
        return sum(int(ticket.value) for ticket in self._ahead)

    def observe(self, view: View) -> None:
        self.note_removal()
        if view.line:
            self._memory.line_lease = view.line[0].lease_id
        for position, ticket in enumerate(view.line):
            if ticket.key == self._key:
                self._stored, self._ahead, self.may_exist = ticket, view.line[:position], True

    def note_removal(self) -> None:
        self._stored, self._ahead, self.may_exist = None, [], False

    def asks_for(self, wanted: int) -> bool:
        return self._stored is not None and int(self._stored.value) == wanted

    def is_current(self, wanted: int) -> bool:
        """Whether the ticket exists, asks for so many items, and has the first ticket's lease."""
        if self._stored is None or not self.asks_for(wanted):
            return False
        return not self._ahead or self._ahead[0].lease_id == self._stored.lease_id

    async def find_lease(self) -> None:
        """Grant the line's lease, unless a view has shown one."""
        if not self._memory.line_lease:
            lease = await self._client.grant_lease(LINE_TTL)
            self._memory.line_lease = self._memory.line_lease or lease.id
            self._memory.line_renewed_at = trio.current_time()

    def forget_lease(self) -> None:
        self._memory.line_lease = 0

    async def revoke_lease(self) -> None:
        """Dissolve an empty line.  A worker that has just joined it starts a new one."""
        if lease_id := self._memory.line_lease:
            self.forget_lease()
            await self._client.revoke_lease(lease_id)

    def writes(self, wanted: int) -> list[Operation]:
        """The operations that make the ticket ask for so many items, or remove it for 0."""
        if not wanted:
            return [delete(self._key)] if self.may_exist else []
        if self.is_current(wanted) or not self._memory.line_lease:
            return []
        self.may_exist = True
        return [put(self._key, wanted, lease_id=self._memory.line_lease)]

    def move_to_end(self) -> list[Operation]:
        """The operations that ask for as many items again, behind all other workers."""
        if (stored := self._stored) is None:
            return []
        return [put(self._key, stored.value, lease_id=self._memory.line_lease or stored.lease_id)]

    async def renew_if_advancing(self, view: View) -> None:
        """Renew the lease if all tickets are recent, which a dead worker's ticket soon is not."""
        if not self._ahead:
            return
        memory, now = self._memory, trio.current_time()
        # The first ticket changes all the time, so workers would never agree on its lease.
        memory.line_lease = min(ticket.lease_id for ticket in view.line)
        revision, checked_at = memory.line_checked
        has_advanced, is_recent = view.line[0].mod_revision > revision, now < checked_at + LINE_TTL
        if has_advanced or not is_recent:
            memory.line_checked = view.revision, now
        if has_advanced and is_recent and now >= memory.line_renewed_at + RENEW_SECONDS:
            await self._renew(memory.line_lease)

    async def wait(self, revision: int, next_due: float) -> None:
        """Wait until something has happened after this revision that may give this worker items."""
        if self._ahead:
            await self._until_changed(WatchRange(self._ahead[-1].key), revision)
            return
        new_items = self._client.watch(
            prefix=self._keys.items, start_revision=revision + 1, deletes=False, relist=True
        )
        releases = WatchRange(*prefix_range(self._keys.claims), puts=False)
        await _first_of(
            new_items.once,
            partial(self._until_changed, releases, revision),
            partial(_sleep_until, next_due),
            self._keep_line_alive,
        )

    async def _until_changed(self, wanted: WatchRange, revision: int) -> None:
        """The watch starts one revision early, for the reason given at `until_deleted`."""
        wanted = wanted._replace(start_revision=revision, relist=True)
        async with Watch(self._client._endpoints, wanted, is_patient=True) as batches:
            async for batch in batches:
                if batch.revision > revision or batch.listing is not None:
                    return

    async def _keep_line_alive(self) -> None:
        if self._stored is None:
            await trio.sleep_forever()
        while True:
            await trio.sleep_until(self._memory.line_renewed_at + RENEW_SECONDS)
            await self._renew(self._stored.lease_id)

    async def _renew(self, lease_id: int) -> None:
        sent_at = trio.current_time()
        with trio.move_on_after(LINE_TTL), suppress(*TRY_AGAIN):
            await self._client.keep_alive_once(lease_id)
        self._memory.line_renewed_at = sent_at


async def _sleep_until(wall_time: float) -> None:
    while (seconds := wall_time - wall_clock()) > 0:
        step = min(max(seconds, 1 / MILLISECONDS), CLOCK_CHECK_SECONDS)
        await trio.sleep(step)


async def _first_of(*waits: Callable[[], Awaitable[object]]) -> None:
    """Wait until one function has ended.  A refusal is raised without an exception group."""
    refusals: list[EtcdError] = []

    async def run(wait: Callable[[], Awaitable[object]]) -> None:
        try:
            await wait()
        except EtcdError as error:
            refusals.append(error)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for wait in waits:
            nursery.start_soon(run, wait)
    if refusals:
        raise refusals[0]
