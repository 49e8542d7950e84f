"""Base class of the client: keys, watches and leases, on which locks, queues and caches build."""

from __future__ import annotations

import trio

from trioetcd.client.kv import KV
from trioetcd.client.lease import Leases
from trioetcd.client.transport.calls import Calls
from trioetcd.client.transport.endpoints import Endpoints
from trioetcd.client.values import Data, range_of
from trioetcd.client.watch import Watch, WatchRange, WatchResponses


class BaseClient(KV, Leases, Calls):
    """`nursery` holds the tasks that work for blocks of the program."""

    def __init__(self, endpoints: Endpoints, nursery: trio.Nursery) -> None:
        KV.__init__(self, endpoints)
        Leases.__init__(self, endpoints, nursery)

    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        end: Data = b"",
        start_revision: int = 0,
        previous: bool = False,
        progress: bool = False,
        relist: bool = False,
        puts: bool = True,
        deletes: bool = True,
    ) -> Watch:
        """Watch a key, the keys from `key` up to `end`, or all with a prefix.

            async with client.watch(prefix="config/") as batches:
                async for batch in batches:
                    for event in batch:
                        print(event.kind, event.key, event.text)

        It begins at `start_revision`, or when the block begins.  With `relist` the first batch is a
        listing of what is there, and so is a later one if events were lost to compaction; without
        it the watch raises `WatchCompacted`.

        `previous`: events have the key as it was before.  `progress`: from time to time a batch
        without events tells the revision of the store; `Watch.ask_progress` asks for one.
        `puts=False` and `deletes=False` leave out such events.
        """
        first, last = range_of(key, prefix, end)
        wanted = WatchRange(first, last, start_revision, previous, progress, relist, puts, deletes)
        return Watch(self._endpoints, wanted)

    def watch_responses(self, wanted: WatchRange) -> WatchResponses:
        """The same as `watch`, but the items are the server's messages."""
        return WatchResponses(self._endpoints, wanted)
