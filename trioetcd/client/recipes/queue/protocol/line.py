"""The line in which a queue's workers wait, so that an item wakes only one of them.

Each waiting worker has a ticket, which says how many items it wants.  The first worker watches the
queue, and each of the others watches the ticket before its own.  While items pile up, no worker
waits, and the tickets divide the items instead.  If A's ticket asks for two items and B stands
behind it, B skips the first two, so their claims do not collide.  A busy worker's ticket moves to
the end.
B skips items only once its client has lost one to another consumer.  Until then, A's ticket may be
left from a crash, and skipping would break the order.  In an ordered queue, B waits instead.

All tickets share one short lease; workers that have each granted one soon agree on one of them.
While workers wait, only the first one renews it.  If that worker is dead or frozen, all tickets
expire together, and the live workers form a new line.  While items pile up, any worker behind the
first renews the lease if it sees the line advance.

The line only saves work.  If it is outdated and two workers choose the same item, the second claim
fails, because each claim requires that its item has none yet.

Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from math import inf

from trioetcd.client.lease import KEEP_ALIVES
from trioetcd.client.recipes.queue.protocol.actions import WatchQueue, WatchTicket
from trioetcd.client.recipes.queue.protocol.keys import Item
from trioetcd.client.recipes.queue.protocol.view import View
from trioetcd.client.txn import Operation, delete, put
from trioetcd.client.values import KeyValue

LINE_TTL = 2  # seconds for which dead workers can delay an item; the least that etcd grants
RENEW_SECONDS = LINE_TTL / KEEP_ALIVES
CONTENTION_SECONDS = 5.0  # after meeting other workers, in which a client lines up before it claims


@dataclass(slots=True)
class Line:
    """What the consumers of one client know about a queue's line.  The times are monotonic."""

    lease_id: int = 0  # 0 if unknown
    renewed_at: float = -inf
    checked_revision: int = 0  # the line has advanced once all its tickets are younger than this
    checked_at: float = -inf  # when that revision was seen
    contended_until: float = -inf  # until then, the consumers line up even if there are items
    has_rivals: bool = False  # another consumer has taken an item that this client wanted

    def on_granted(self, lease_id: int, now: float) -> None:
        self.lease_id, self.renewed_at = self.lease_id or lease_id, now

    def forget_lease(self) -> int:
        lease_id, self.lease_id = self.lease_id, 0
        return lease_id


class Ticket:
    """One worker's place in the line, according to the latest view."""

    def __init__(self, key: bytes, line: Line) -> None:
        self.may_exist = False  # also true if a write of the ticket got no response
        self._key = key
        self._line = line
        self._stored: KeyValue | None = None
        self._ahead: list[KeyValue] = []
        self._missed: list[bytes] = []  # the items of a failed claim, until the next view

    def on_view(self, view: View) -> None:
        self.on_removed()
        self._line.has_rivals |= not all(map(view.shows_free, self._missed))
        self._missed = []
        if view.line:
            self._line.lease_id = view.line[0].lease_id
        for position, ticket in enumerate(view.line):
            if ticket.key == self._key:
                self._stored, self._ahead, self.may_exist = ticket, view.line[:position], True

    def on_removed(self) -> None:
        self._stored, self._ahead, self.may_exist = None, [], False

    def on_race_lost(self, items: Sequence[Item], now: float) -> None:
        self._line.contended_until = now + CONTENTION_SECONDS
        self._missed = [item.key for item in items]

    def is_needed(self, now: float) -> bool:
        """Whether the worker should stand in the line even if there are items."""
        return self.may_exist or now < self._line.contended_until

    @property
    def items_ahead(self) -> int:
        """How many items the workers before this one want; 0 without a ticket."""
        return sum(int(ticket.value) for ticket in self._ahead)

    def share(self, items: list[Item], now: float, *, is_ordered: bool) -> list[Item]:
        """The available items that the workers ahead leave for this one."""
        if not (ahead := self.items_ahead):
            return items
        if is_ordered or len(items) <= ahead:
            return []
        self._line.contended_until = now + CONTENTION_SECONDS
        # A sole consumer keeps the order, even behind a ticket that a crash has left.
        return items[ahead:] if self._line.has_rivals else items

    def asks_for(self, wanted: int) -> bool:
        return self._stored is not None and int(self._stored.value) == wanted

    def is_current(self, wanted: int) -> bool:
        """Whether the ticket exists, asks for so many items, and has the first ticket's lease."""
        if self._stored is None or not self.asks_for(wanted):
            return False
        return not self._ahead or self._ahead[0].lease_id == self._stored.lease_id

    def writes(self, wanted: int) -> list[Operation]:
        """The operations that make the ticket ask for so many items, or remove it for 0."""
        if not wanted:
            return self.removal()
        if self.is_current(wanted) or not self._line.lease_id:
            return []
        self.may_exist = True
        return [put(self._key, wanted, lease_id=self._line.lease_id)]

    def removal(self) -> list[Operation]:
        return [delete(self._key)] if self.may_exist else []

    def move_to_end(self) -> list[Operation]:
        """The operations that ask for as many items again, behind all other workers."""
        if (stored := self._stored) is None:
            return []
        return [put(self._key, stored.value, lease_id=self._line.lease_id or stored.lease_id)]

    def should_renew(self, view: View, now: float) -> bool:
        """Whether to renew the lease while items pile up: all tickets were rewritten recently.

        A dead worker's ticket is not rewritten, so it stops the renewals, and expires.
        """
        if not self._ahead:
            return False
        line = self._line
        # The first ticket changes all the time, so busy workers agree on the lowest lease id.
        line.lease_id = min(ticket.lease_id for ticket in view.line)
        has_advanced = view.line[0].mod_revision > line.checked_revision
        is_recent = now < line.checked_at + LINE_TTL
        if has_advanced or not is_recent:
            line.checked_revision, line.checked_at = view.revision, now
        return has_advanced and is_recent and now >= line.renewed_at + RENEW_SECONDS

    def wait(
        self, revision: int, surveyed: int, next_due: float, until: float
    ) -> WatchTicket | WatchQueue:
        """The wait for anything after this revision that may give this worker items."""
        if self._ahead:
            return WatchTicket(self._ahead[-1].key, revision, until)
        lease_id = self._stored.lease_id if self._stored else 0
        return WatchQueue(revision, next_due, lease_id, until, surveyed)
