"""Lists one level of the tree of keys: the keys and the folders directly under a prefix.

etcd has no folders, and one may have millions of keys.  So if a read ends inside a folder, the next
read starts after the folder's last possible key.  Each response counts all keys from its start to
the end of the prefix, so the difference of two counts is the number of keys in the folder.
"""

import re
from dataclasses import dataclass

import trio

from trioetcd.client import Client, Listing
from trioetcd.client.values import prefix_end, prefix_range

PAGE_ENTRIES = 100
# Keys in one read; the number adapts to how many of them are shown.  Without folders, one read is
# a page.
FIRST_KEYS, LEAST_KEYS, MAX_KEYS = PAGE_ENTRIES, 4, 200
# Slow reads make a page shorter; the first page has the smaller budget, since it shows first.
BUDGET_SECONDS, LATER_BUDGET_SECONDS = 0.1, 0.5
_FOLDER = re.compile(rb"/*[^/]+/")  # slashes at the beginning of a key make no level


@dataclass
class Entry:
    path: bytes  # the whole key or prefix
    is_folder: bool
    keys: int = 1  # number of keys in a folder


@dataclass(frozen=True)
class Level:
    entries: list[Entry]
    rest: bytes  # start of the next page; empty at the end
    revision: int


async def level(client: Client, prefix: bytes, start: bytes = b"", revision: int = 0) -> Level:
    """A page of the entries under a prefix from `start` on, at `revision`.  Raises EtcdError."""
    entries: list[Entry] = []
    first, end = prefix_range(prefix)
    at, limit = start or first, FIRST_KEYS
    deadline = trio.current_time() + (LATER_BUDGET_SECONDS if start else BUDGET_SECONDS)
    # The folder in which the last read has ended, and the count of all keys from its first one on.
    open_folder: tuple[Entry, int] | None = None
    while True:
        found = await client.range(at, end, limit=limit, revision=revision, keys_only=True)
        revision = revision or found.revision
        if open_folder is not None:
            folder, count = open_folder
            folder.keys, open_folder = count - found.count, None
        before_last = _add_entries(found, prefix, entries)
        if not found.more:
            return Level(entries, b"", revision)
        last = entries[-1]
        if last.is_folder:  # it may continue in the next read
            open_folder = last, found.count - before_last
            at = prefix_end(last.path)
        else:
            at = last.path + b"\0"
        if len(entries) >= PAGE_ENTRIES or trio.current_time() > deadline:
            if open_folder is not None:  # no further read will count its keys
                rest = await client.range(at, end, limit=1, revision=revision, keys_only=True)
                last.keys = found.count - before_last - rest.count
                at = at if rest.items else b""
            return Level(entries, at, revision)
        is_one_folder = last.is_folder and before_last == 0
        limit = max(limit // 4, LEAST_KEYS) if is_one_folder else min(limit * 2, MAX_KEYS)


def _add_entries(found: Listing, prefix: bytes, entries: list[Entry]) -> int:
    """Add the entries of some keys; returns how many keys came before the last entry's first."""
    before_last = 0
    for number, kv in enumerate(found.items):
        folder = _FOLDER.match(kv.key, len(prefix))
        path = kv.key[: folder.end()] if folder else kv.key
        if folder and entries and entries[-1].path == path:
            entries[-1].keys += 1
            continue
        entries.append(Entry(path, folder is not None))
        before_last = number
    return before_last
