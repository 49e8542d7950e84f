"""The directory of schedules, by which tools find them without scanning the store.

Each schedule has an empty key `__directory/schedules/NAME` inside its client's namespace.  A
schedule does not depend on its entry, so it also works for a role that may not write the key.
"""

from contextlib import suppress
from math import inf

import trio

from trioetcd.client.errors import log, shown
from trioetcd.client.kv import KV
from trioetcd.wire.errors import EtcdError, PermissionDenied

DIRECTORY = b"__directory/schedules/"
RECHECK_SECONDS = 600.0  # between checks of an entry, which may have been deleted


class DirectoryEntry:
    """Keeps the name of one schedule in the directory."""

    def __init__(self, client: KV, name: bytes) -> None:
        self._client = client
        self._name = name
        self._key = DIRECTORY + name
        self._next_check = -inf  # Trio time
        self._has_warned = False

    async def ensure(self) -> None:
        """Write the entry if it is missing.  Most calls send no request, and none raises."""
        if trio.current_time() < self._next_check:
            return
        with suppress(EtcdError):  # the next call tries again
            try:
                if await self._client.get(self._key) is None:
                    await self._client.put(self._key, b"")
            except PermissionDenied:
                self._warn_of_role()
            self._next_check = trio.current_time() + RECHECK_SECONDS

    def _warn_of_role(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning(
                "the schedule %r works, but cannot add itself to the list of schedules, because "
                "this user may not read and write the key %r",
                *(shown(self._name), shown(self._client._endpoints.prefix + self._key)),
            )


async def schedule_names(client: KV) -> list[bytes]:
    return [kv.key.removeprefix(DIRECTORY) for kv in await client.get_prefix(DIRECTORY)]
