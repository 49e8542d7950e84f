"""The directory of queues and schedules, by which tools find them without scanning the store.

    __directory/queues/NAME
    __directory/schedules/NAME

Like all keys of a client, these lie inside its namespace.  A recipe does not depend on its entry,
so it also works for a role that may not write here, and can then be inspected by its name.
"""

from __future__ import annotations

from math import inf
from weakref import WeakKeyDictionary

import trio

from trioetcd.client.errors import log, shown
from trioetcd.client.kv import KV
from trioetcd.client.transport.lifetime import Lifetime
from trioetcd.wire.errors import EtcdError, PermissionDenied

QUEUES = b"__directory/queues/"
SCHEDULES = b"__directory/schedules/"
RECHECK_SECONDS = 600.0  # between checks of an entry, which may have been deleted
RETRY_SECONDS = 10.0  # until the next check, after a check has failed
CHECK_SECONDS = 2.0  # for which a check may delay the recipe
MAX_REMEMBERED = 10_000  # entries whose next check a client remembers

# For each client, the Trio time of the next check of each entry, by its full key.
_next_checks = WeakKeyDictionary[Lifetime, dict[bytes, float]]()


class DirectoryEntry:
    """The entry of one recipe in a section of the directory, with a value of its choice."""

    def __init__(self, client: KV, section: bytes, name: bytes, value: bytes = b"") -> None:
        self._client = client
        self._name = name
        self._key = section + name
        self._full_key = client._endpoints.prefix + self._key
        self._value = value
        self._next_checks = _next_checks.setdefault(client._endpoints.lifetime, {})

    async def ensure(self) -> None:
        """Write the entry if it is missing.  Most calls send no request, and none raises."""
        now = trio.current_time()
        if now < self._next_checks.get(self._full_key, -inf):
            return
        if len(self._next_checks) >= MAX_REMEMBERED:
            self._next_checks.clear()
        self._next_checks[self._full_key] = now + RETRY_SECONDS
        with trio.move_on_after(CHECK_SECONDS):
            try:
                found = await self._client.get(self._key)
                if found is None or found.value != self._value:
                    await self._client.put(self._key, self._value)
            except PermissionDenied:
                log.info(
                    "%r will be missing from lists, because this user may not read and write the "
                    "key %r",
                    *(shown(self._name), shown(self._full_key)),
                )
            except EtcdError:
                return
            self._next_checks[self._full_key] = now + RECHECK_SECONDS

    async def remove(self) -> None:
        """Delete the entry.  Programs that still use the recipe will write it again."""
        self._next_checks.pop(self._full_key, None)
        await self._client.delete(self._key)


async def entries(client: KV, section: bytes) -> dict[bytes, bytes]:
    """The values of a section's entries, in the order of their names."""
    return {kv.key.removeprefix(section): kv.value for kv in await client.get_prefix(section)}
