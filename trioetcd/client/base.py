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
    """`nursery` holds the tasks that run in the background, such as keep-alives."""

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

        It starts at `start_revision`, or when the block is entered.  With `relist` the first batch
        is a listing of the current keys, and so is a later batch if events were lost to compaction;
        without `relist` that loss raises `WatchCompacted`.

        `previous`: events include the previous value.  `progress`: periodic batches without events
        report the store's revision; `Watch.ask_progress` requests one.  `puts=False` and
        `deletes=False` filter out those events.
        """
        first, last = range_of(key, prefix, end)
        wanted = WatchRange(first, last, start_revision, previous, progress, relist, puts, deletes)
        return Watch(self._endpoints, wanted)

    def watch_responses(self, wanted: WatchRange) -> WatchResponses:
        """The same as `watch`, but the items are the server's messages."""
        return WatchResponses(self._endpoints, wanted)
