"""Key interests: which watchers receive the changes of which keys.

Watchers with the same keys and options share one Interest.  A change is matched, and its event
encoded, once for all of them, so a thousand watchers of one range cost as much as one.
Source: etcd server/storage/mvcc/watcher_group.go.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from trioetcd.actors.mvcc.change_feed import Event
from trioetcd.actors.mvcc.rows import is_created_at
from trioetcd.actors.watch.encoding import encode_event
from trioetcd.actors.watch.intervals import IntervalTree
from trioetcd.actors.watch.watcher import NO_DELETIONS, NO_PUTS, WITH_PREVIOUS, Watcher

type Previous = Callable[[bytes, int], bytes | None]  # (key, revision) -> the KeyValue before it

MANY_CHANGES = 50  # of a batch, for which it pays to check whether one search serves them all

# Shared by the interests that have no events, and never changed.  Two lists for each idle watch
# would be a quarter of its objects, which the garbage collector has to examine.
_NOTHING: list[Any] = []


class Interest:
    """The watchers that have the same keys and options.

    `events` and `revisions` are what the present batch of changes has for them.
    """

    __slots__ = (
        "events",
        "revisions",
        "skips_deletions",
        "skips_puts",
        "watchers",
        "with_previous",
    )

    def __init__(self, options: int) -> None:
        self.skips_puts = bool(options & NO_PUTS)
        self.skips_deletions = bool(options & NO_DELETIONS)
        self.with_previous = bool(options & WITH_PREVIOUS)
        self.watchers: dict[Watcher, None] = {}
        self.events: list[bytes] = _NOTHING
        self.revisions: list[int] = _NOTHING

    def gather(self, changes: Iterable[Event], previous: Previous) -> None:
        """Add the events of changes, all of which are of this interest's keys."""
        _gather(changes, lambda _: (self,), previous)

    def clear(self) -> None:
        """Forget the events of a batch that was sent."""
        self.events = self.revisions = _NOTHING


type _Interests = dict[int, Interest]  # options -> interest, for one key or range


class Interests:
    """The interests of many watchers, by key and range.

    Invariant: every watcher is in exactly one interest, and no interest is without watchers.
    """

    def __init__(self) -> None:
        self._by_key: dict[bytes, _Interests] = {}
        self._ranges: IntervalTree[_Interests] = IntervalTree()
        self._size = 0

    def __len__(self) -> int:
        """Return the number of watchers."""
        return self._size

    def __iter__(self) -> Iterator[Watcher]:
        for interests in (*self._by_key.values(), *self._ranges.values()):
            for interest in interests.values():
                yield from interest.watchers

    def add(self, watcher: Watcher) -> None:
        interests = self._at(watcher)
        if interests is None:
            interests = {}
            if watcher.end == b"":
                self._by_key[watcher.key] = interests
            else:
                self._ranges.add(watcher.key, watcher.end, interests)
        interest = interests.get(watcher.options)
        if interest is None:
            interest = interests[watcher.options] = Interest(watcher.options)
        interest.watchers[watcher] = None
        self._size += 1

    def remove(self, watcher: Watcher) -> None:
        interests = self._at(watcher)
        assert interests is not None
        interest = interests[watcher.options]
        del interest.watchers[watcher]
        self._size -= 1
        if interest.watchers:
            return
        del interests[watcher.options]
        if interests:
            return
        if watcher.end == b"":
            del self._by_key[watcher.key]
        else:
            self._ranges.remove(watcher.key, watcher.end)

    def _at(self, watcher: Watcher) -> _Interests | None:
        if watcher.end == b"":
            return self._by_key.get(watcher.key)
        return self._ranges.get(watcher.key, watcher.end)

    def of(self, key: bytes) -> list[Interest]:
        """Return the interests that include `key`."""
        at_key = self._by_key.get(key)
        found = [] if at_key is None else list(at_key.values())
        if self._ranges:
            for interests in self._ranges.containing(key):
                found += interests.values()
        return found

    def gather(self, changes: Sequence[Event], previous: Previous) -> list[Interest]:
        """Add the events of a batch to the interests that include their keys.

        Returns those interests.
        """
        if len(changes) >= MANY_CHANGES and not self._by_key:
            keys = [change.key for change in changes]
            shared = self.of(min(keys))
            has_all = sum([len(interest.watchers) for interest in shared]) == self._size
            if has_all and shared == self.of(max(keys)):  # so every range includes every key
                return _gather(changes, lambda _: shared, previous)
        return _gather(changes, self.of, previous)


def _gather(
    changes: Iterable[Event],
    interests_of: Callable[[bytes], Iterable[Interest]],
    previous: Previous,
) -> list[Interest]:
    """Add each change to the interests of its key, and return those that had no events before.

    An event is encoded once, or twice if only some watchers want the previous value.
    """
    matched = []
    for main, _, key, keyvalue, is_deletion in changes:
        plain = full = b""
        for interest in interests_of(key):
            if interest.skips_deletions if is_deletion else interest.skips_puts:
                continue
            if not interest.events:
                matched.append(interest)
                interest.events, interest.revisions = [], []
            if not interest.with_previous:
                plain = plain or encode_event(main, keyvalue, is_deletion)
                interest.events.append(plain)
            else:
                full = full or _with_previous(main, key, keyvalue, is_deletion, previous)
                interest.events.append(full)
            interest.revisions.append(main)
    return matched


def _with_previous(
    main: int, key: bytes, keyvalue: bytes, is_deletion: bool, previous: Previous
) -> bytes:
    """Return an event with the key's previous value, unless it created the key.

    A key that one transaction deletes and puts again existed before, but counts as created.
    """
    is_creation = not is_deletion and is_created_at(keyvalue, key, main)
    return encode_event(main, keyvalue, is_deletion, None if is_creation else previous(key, main))
