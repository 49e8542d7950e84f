"""Replays the past changes of a key or a range, with a watch of only those keys.

A watch does not end, so the difficulty is to know that it has caught up.  Silence is no evidence,
since a server may read its history for any length of time.  Recent servers say so in response to a
progress request, and older members of etcd reveal it to a `SentinelWatch`.  Elsewhere, as through
etcd's gRPC proxy, reads find the last change first, and the watch ends with that change.
"""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial

import trio

from trioetcd.actors.cluster.versions import parse_version
from trioetcd.cli.ctl.batches import exceeds_limit
from trioetcd.cli.ctl.long_work import long_work
from trioetcd.cli.ctl.member_http import fetch_page
from trioetcd.cli.ctl.paged_watch import PagedWatch, SentinelWatch
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.progress import Progress
from trioetcd.client import Event
from trioetcd.client.values import ALL
from trioetcd.client.watch import Batch, Watch, WatchRange
from trioetcd.wire.errors import Compacted, EtcdError, PermissionDenied
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.fan_out import ask_all

QUIET_SECONDS = 0.5  # before the wait for a batch counts as long work
COUNTED_KEYS = 1000  # a larger range takes too long to count at each revision
COUNTS_PER_CALL = 128  # the default of --max-txn-ops
WORK = "reading the history"


class EndUnknown(CommandFailed):
    """There is no way to tell whether a replay would be complete."""


class _Reports(Enum):
    """When the endpoints respond to a progress request."""

    NEVER = auto()  # or it is unknown, or they differ
    EARLY = auto()  # and they are members of etcd, without a proxy
    AFTER_EVENTS = auto()


@dataclass
class Replay:
    """The changes from revision `first` to `last` of a key, or of the keys from it up to `end`."""

    session: Session
    key: bytes
    end: bytes
    first: int
    last: int
    ends_with_change: bool = False  # `last` is known to have changed one of the keys
    needs_puts: bool = True  # if not, recent servers leave them out

    async def events(self) -> AsyncGenerator[Event, None]:
        """Raises WatchCompacted if `first` has been compacted, CommandFailed, or EtcdError."""
        reports = await _reports_of(self.session)
        watch, last = await self._plan(reports)
        if last < self.first:
            return
        async with AsyncExitStack() as stack:
            async with long_work(self.session, WORK):
                await stack.enter_async_context(watch)
            progress = stack.enter_context(Progress(self.session.console))
            asks = reports is _Reports.AFTER_EVENTS
            if asks:
                watch.ask_progress()
            while True:
                batch = await self._next(watch, asks=asks)
                for event in batch.events:
                    if event.revision <= last and self._has(event.key):
                        yield event
                if batch.revision >= last:
                    return
                progress.reach(WORK, batch.revision - self.first, last - self.first)

    def _has(self, key: bytes) -> bool:
        return key == self.key or (key > self.key and (self.end == ALL or key < self.end))

    async def _plan(self, reports: _Reports) -> tuple[Watch, int]:
        """A watch, and a revision that it is sure to report, after which nothing is missing."""
        client = await self.session.client()
        endpoints, wanted = client._endpoints, WatchRange(self.key, self.end, self.first)
        if reports is _Reports.AFTER_EVENTS:
            return Watch(endpoints, wanted._replace(puts=self.needs_puts)), self.last
        if reports is _Reports.EARLY:
            kind = Watch if self.ends_with_change else SentinelWatch
            return kind(endpoints, wanted), self.last
        with suppress(Compacted):  # a watch can begin one revision earlier than a read
            if (last := await self._last_change()) is not None:
                return PagedWatch(endpoints, wanted), last
        try:
            with suppress(Compacted), self.session.limit():
                await client.range(ALL, ALL, limit=1, revision=1)  # no key is that old
        except PermissionDenied as error:
            raise EndUnknown(
                "these endpoints cannot tell when the history is complete: give one member's own "
                "address in --endpoints, or log in as a user who may read all keys"
            ) from error
        # Every revision changes some key.
        return PagedWatch(endpoints, WatchRange(ALL, ALL, self.first)), self.last

    async def _next(self, watch: Watch, *, asks: bool) -> Batch:
        with trio.move_on_after(QUIET_SECONDS):
            return await anext(watch)
        if asks:
            watch.ask_progress()  # the last response may have come from a lagging member
        async with long_work(self.session, WORK):
            return await anext(watch)

    async def _last_change(self) -> int | None:
        """The revision of the last change, or one before `first`; None for a large range.

        That change has either written a key that still exists, or lowered the number of keys.
        """
        if self.ends_with_change:
            return self.last
        client = await self.session.client()
        async with long_work(self.session, WORK):
            kept = await client.range(
                self.key, self.end, revision=self.last, limit=COUNTED_KEYS, keys_only=True
            )
            if kept.more:
                return None
            written = max((kv.mod_revision for kv in kept), default=0)
            earlier = range(self.last - 1, max(written, self.first - 1, 1) - 1, -1)
            size = COUNTS_PER_CALL
            while revisions := earlier[:size]:
                try:
                    counts = await self._counts(revisions)
                except EtcdError as error:
                    if size == 1 or not (exceeds_limit(error) or isinstance(error, Compacted)):
                        raise
                    size //= 2
                    continue
                for revision, count in zip(revisions, counts, strict=True):
                    if count != len(kept.items):
                        return revision + 1
                earlier = earlier[size:]
        return written

    async def _counts(self, revisions: Sequence[int]) -> list[int]:
        read = partial(etcdserverpb.RangeRequest, key=self.key, range_end=self.end, count_only=True)
        request, client = etcdserverpb.TxnRequest(), await self.session.client()
        for revision in revisions:
            request.success.add(request_range=read(revision=revision))
        found = await client.call("/etcdserverpb.KV/Txn", request, etcdserverpb.TxnResponse)
        return [one.response_range.count for one in found.responses]


async def _reports_of(session: Session) -> _Reports:
    """What all endpoints do, since the watch may go to any that responds."""
    ask = partial(_reports_at, session)
    found = set((await ask_all(session.endpoints, ask, ignoring=(CommandFailed,))).values())
    return found.pop() if len(found) == 1 else _Reports.NEVER


async def _reports_at(session: Session, endpoint: str) -> _Reports:
    fetch = partial(fetch_page, session, endpoint, seconds=session.parsed.seconds("dial-timeout"))
    page = await fetch("/version")
    with suppress(ValueError, KeyError, TypeError):  # a proxy has no such page
        is_early = _is_early(json.loads(page.body)["etcdserver"])
        return _Reports.EARLY if is_early else _Reports.AFTER_EVENTS
    # Only trioetcd's proxy forwards progress requests.
    if b"trioetcd_grpc_proxy" in (await fetch("/proxy/metrics")).body:
        request, kind = etcdserverpb.StatusRequest(), etcdserverpb.StatusResponse
        with suppress(EtcdError, ValueError):
            path = "/etcdserverpb.Maintenance/Status"
            if not _is_early((await session.call_at(endpoint, path, request, kind)).version):
                return _Reports.AFTER_EVENTS
    return _Reports.NEVER


def _is_early(release: str) -> bool:
    version = parse_version(release)
    return version < (3, 4, 31) or (3, 5, 0) <= version < (3, 5, 13)
