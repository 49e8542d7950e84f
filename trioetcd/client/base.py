"""Base class of the client: keys, watches and leases, on which locks, queues and caches build."""

from trioetcd.client.background.lasting import LastingBlocks
from trioetcd.client.background.work import BackgroundJobs
from trioetcd.client.kv import KV
from trioetcd.client.lease import Leases
from trioetcd.client.transport.calls import Calls
from trioetcd.client.transport.endpoints import WRITE, Endpoints
from trioetcd.client.transport.nursery import IsolatingNursery
from trioetcd.client.values import Data, range_of
from trioetcd.client.watch import Watch, WatchRange, WatchResponses
from trioetcd.wire.pb import etcdserverpb

_COMPACT = "/etcdserverpb.KV/Compact"


class BaseClient(KV, Leases, Calls):
    """`nursery` holds the tasks that run in the background, such as keep-alives."""

    def __init__(self, endpoints: Endpoints, nursery: IsolatingNursery) -> None:
        endpoints.nursery = nursery
        KV.__init__(self, endpoints)
        Leases.__init__(self, endpoints, nursery)
        self._jobs = BackgroundJobs(nursery, endpoints.lifetime)
        self._lasting = LastingBlocks(nursery, endpoints.lifetime)

    async def compact(self, revision: int, *, physical: bool = False) -> None:
        """Discard the history before `revision`, so that it can no longer be read or watched.

        With `physical=True`, the call waits until the old revisions have been removed from the
        database.
        """
        request = etcdserverpb.CompactionRequest(revision=revision, physical=physical)
        await self._endpoints.call(
            _COMPACT, request.SerializeToString(), etcdserverpb.CompactionResponse, WRITE
        )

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
        """Watch a single key, the keys from `key` up to `end`, or all keys with a prefix.

            async with client.watch(prefix="config/") as batches:
                async for batch in batches:
                    for event in batch:
                        print(event.kind, event.key, event.text)

        The watch reports the changes from `start_revision` on.  By default it starts when the block
        is entered.  It resumes after a lost connection without missing or repeating an event.

        If events that the watch has not delivered yet are compacted, it raises `WatchCompacted`.
        It does the same if the store's revision has gone back behind the watch.  With
        `relist=True`, it delivers a listing of the current keys instead, and continues from there.
        A watch with `relist=True` also begins with such a listing, unless you give
        `start_revision`.

        With `previous=True`, each event includes the key's previous value.  With `progress=True`,
        the watch periodically delivers a batch without events that reports the store's revision;
        `Watch.ask_progress` requests such a batch at any time.  `puts=False` and `deletes=False`
        filter out events of that kind.
        """
        first, last = range_of(key, prefix, end)
        wanted = WatchRange(first, last, start_revision, previous, progress, relist, puts, deletes)
        return Watch(self._endpoints, wanted)

    def _watch_responses(self, wanted: WatchRange) -> WatchResponses:
        """The same as `watch`, but the items are the server's messages."""
        return WatchResponses(self._endpoints, wanted)
