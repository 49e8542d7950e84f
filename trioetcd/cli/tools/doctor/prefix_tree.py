"""Finds the prefixes that hold most of a store's live bytes, at whatever depth they are.

Pure.  The user has named neither a prefix nor a separator, so both are guessed.

The keys are cut into *parts*, which form a tree of prefixes.  The choice descends from the root for
as long as a prefix's largest parts tell more than the prefix itself: `/registry/pods/` is a better
answer than `/registry/`, but one of a million small keys is no better than their folder.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from trioetcd.actors.mvcc.usage import KeyUsage, Tally

SHOWN_PREFIXES = 3
MAX_LEVELS = 12
KUBERNETES = b"/registry/"  # the default of kube-apiserver's --etcd-prefix
# A prefix with this share of all bytes is as good as the whole store, so its parts are named,
# unless even the largest has less than the second share.
WHOLE_SHARE, PART_SHARE = 0.9, 0.1
# A part ends at a separator, or else before the first number: `/registry/pods/a`, `user:7`,
# `key17`.
_PART = re.compile(rb"/*[^/:.]*[/:.]|\D*", re.DOTALL)


@dataclass(slots=True)
class Prefix:
    name: bytes
    keys: int = 0
    live_bytes: int = 0
    loose_bytes: int = 0  # of the keys that share no part with another key
    parts: list[Prefix] = field(default_factory=list)  # the largest ones, in that order


class PrefixTree(Tally):
    """A tally of all keys, which arrive in order.  Of each prefix it keeps the largest parts."""

    def __init__(self) -> None:
        super().__init__(depth=0)

    def clear(self) -> None:
        super().clear()
        self._path = [Prefix(b"")]  # the prefixes of the last key, the shortest first

    def add(self, keys: Iterable[KeyUsage]) -> None:
        keys = list(keys)
        super().add(keys)
        for one in keys:
            if one.live_bytes:
                prefix = self._descend_to(one.key)
                prefix.keys += 1
                prefix.live_bytes += one.live_bytes
                prefix.loose_bytes += one.live_bytes

    def largest_prefixes(self) -> list[Prefix]:
        """Call it after the last key.  No key is in two of them."""
        root = self._descend_to(b"")
        found = _largest(_best_prefixes(root, root.live_bytes)) if root.keys else []
        return [_shortened(one, root) for one in found]

    def _descend_to(self, key: bytes) -> Prefix:
        """Return the key's longest prefix.

        Keys arrive in order, so a prefix that this key lacks is complete.  Only then are its sums
        added to its parent's.
        """
        path = self._path
        while not key.startswith(path[-1].name):
            done = path.pop()
            path[-1].keys += done.keys
            path[-1].live_bytes += done.live_bytes
            path[-1].loose_bytes += done.live_bytes if done.keys == 1 else 0
            path[-1].parts = _largest([*path[-1].parts, done])
        while (
            len(path) <= MAX_LEVELS and (part := _PART.match(key, len(path[-1].name))) and part[0]
        ):
            path.append(Prefix(key[: part.end()]))
        return path[-1]


def _largest(prefixes: Iterable[Prefix]) -> list[Prefix]:
    return sorted(prefixes, key=lambda one: -one.live_bytes)[:SHOWN_PREFIXES]


def _shortened(prefix: Prefix, root: Prefix) -> Prefix:
    """The top-level prefix instead, if it has the same keys and is not the whole store."""
    for top in root.parts:
        is_same = prefix.name.startswith(top.name) and top.keys == prefix.keys
        if is_same and 1 < top.keys < root.keys and top.name != KUBERNETES:
            return top
    return prefix


def _best_prefixes(prefix: Prefix, total_bytes: int) -> Iterator[Prefix]:
    if _is_told_by_parts(prefix, total_bytes):
        for part in prefix.parts:
            yield from _best_prefixes(part, total_bytes)
    else:
        yield prefix


def _is_told_by_parts(prefix: Prefix, total_bytes: int) -> bool:
    """Whether the largest parts say better than the prefix itself where its bytes are."""
    if not prefix.parts:
        return False
    part = prefix.parts[0]
    share = part.live_bytes / prefix.live_bytes
    if prefix.name == KUBERNETES:
        return True
    if not prefix.name:  # the root says nothing, so even a small part is better
        return share >= PART_SHARE / 10
    if part.keys == prefix.keys and not part.parts and not part.name.endswith((b"/", b":")):
        return False  # `app/` is a better name than `app/key`
    is_whole = prefix.live_bytes >= WHOLE_SHARE * total_bytes
    return share > 0.5 or (
        is_whole and share >= PART_SHARE and part.live_bytes > prefix.loose_bytes
    )
