"""Remembers which keys of a queue's mixed range are items, so that other keys are read only once.

The items of Go's recipe and of priority queues have keys that begin with a digit.  No range
separates them from a program's own keys, such as `orders/17`, of which there may be millions.  So a
client reads that *mixed range* in the order of the keys' revisions, and remembers the items and how
far it has come.  Later reads and watches continue from there.  The range extends to the letter `f`,
so that the same reads find the keys of which `old_items.py` warns.

Invariant: each item of the range that was last written up to `revision` is in `items`.  Some of
those may have left the queue since, so a search reads them again before it uses them.

Pure.  Items are named without the queue's prefix, because the client's namespaces share a survey.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from operator import itemgetter

from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.client.values import KeyValue

REPLAYED_REVISIONS = 10_000  # at most, by a watch that continues a survey


@dataclass(slots=True)
class Survey:
    """The known items of one queue's mixed range."""

    revision: int = 0
    items: dict[bytes, int] = field(default_factory=dict)  # with their mod revisions
    has_caught_up: bool = False  # the latest read or event has reached the end of the range
    connections: frozenset[object] = frozenset()  # that the client had when the survey began

    def add(self, keys: QueueKeys, written: Iterable[KeyValue], since: int, until: int) -> None:
        """Take note of all keys that were written after revision `since`, up to `until`."""
        if since > self.revision:
            return  # the keys in between are unknown
        for kv in written:
            if kv.mod_revision > self.revision and keys.is_mixed(kv.key) and keys.is_item(kv):
                name = kv.key.removeprefix(keys.items)
                self.items[name] = max(kv.mod_revision, self.items.get(name, 0))
        self.revision = max(self.revision, until)

    def discard(self, name: bytes, mod_revision: int) -> None:
        """Forget an item that has left, unless another consumer has found its successor."""
        if self.items.get(name) == mod_revision:
            del self.items[name]

    def in_order(self, revision: int, *, has_priorities: bool) -> list[tuple[bytes, int]]:
        """The items that were written up to this revision, in the order of their delivery."""
        known = [one for one in self.items.items() if one[1] <= revision]
        return sorted(known, key=itemgetter(0 if has_priorities else 1))

    def can_be_watched(self, revision: int) -> bool:
        """Whether a watch that continues the survey would soon reach this revision."""
        return self.has_caught_up and revision - self.revision <= REPLAYED_REVISIONS
