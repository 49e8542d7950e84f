"""Replays the past changes of a key or a range, with a watch of only those keys.

A watch does not end, so the difficulty is to know that it has caught up.  Recent servers say so in
response to a progress request.  etcd before 3.4.31 and 3.5.13 responds ahead of the events, and
etcd's gRPC proxy does not support the request.  There, the watch has to stay quiet.
Source: etcd server/storage/mvcc/watchable_store.go (syncWatchersLoop).
"""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from enum import IntEnum
from functools import partial

import trio

from trioetcd.actors.cluster.versions import parse_version
from trioetcd.cli.ctl.long_work import long_work
from trioetcd.cli.ctl.member_http import fetch_page
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.progress import Progress
from trioetcd.client import Event
from trioetcd.client.watch import Batch, Watch
from trioetcd.wire.errors import Compacted
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.fan_out import ask_all

QUIET_SECONDS = 0.5  # etcd begins to read past events every 0.1 s
WORK = "reading the history"


class _Reports(IntEnum):
    """When a server responds to a progress request."""

    NEVER = 0
    EARLY = 1
    AFTER_EVENTS = 2


@dataclass
class Replay:
    """The changes from revision `first` to `last` of a key, or of the keys from it up to `end`."""

    session: Session
    key: bytes
    end: bytes
    first: int
    last: int
    ends_with_change: bool = False  # `last` is known to have changed one of the keys
    puts: bool = True  # without them, a quiet watch may end before the last deletion
    checks_keys: bool = True  # before a quiet watch ends, for which the server reads all its keys

    def __post_init__(self) -> None:
        self._reports = _Reports.NEVER
        self._has_reported = False
        self._reached = self.first - 1

    async def events(self) -> AsyncGenerator[Event, None]:
        """Raises WatchCompacted if `first` has been compacted, CommandFailed, or EtcdError."""
        session, client = self.session, await self.session.client()
        if not self.ends_with_change:
            self._reports = await _reports_of(session)
        watch = client.watch(self.key, end=self.end, start_revision=self.first, puts=self.puts)
        async with AsyncExitStack() as stack:
            async with long_work(session, WORK):
                await stack.enter_async_context(watch)
            if self._reports:
                watch.ask_progress()
            progress = stack.enter_context(Progress(session.console))
            while self._reached < self.last and (batch := await self._next(watch)):
                if batch.events or self._reports is _Reports.AFTER_EVENTS:
                    self._reached = batch.revision
                    progress.reach(WORK, self._reached - self.first, self.last - self.first)
                if not batch.events:
                    self._has_reported = batch.revision >= self.last
                elif batch.revision <= self.last:
                    for event in batch.events:
                        yield event

    async def _next(self, watch: Watch) -> Batch | None:
        """None once a quiet watch has caught up."""
        if batch := await _unless_quiet(watch):
            return batch
        async with long_work(self.session, WORK):
            while True:
                if self._reports and not self._has_reported:
                    watch.ask_progress()  # the last response may have come from a lagging member
                may_end = not self.ends_with_change and (self._has_reported or not self._reports)
                if may_end:
                    await self._wait_for_scan()
                if batch := await _unless_quiet(watch):
                    return batch
                if may_end and not await self._lacks_changes():
                    return None

    async def _wait_for_scan(self) -> None:
        """etcd confirms no watch while it reads past events, which can take seconds."""
        async with (await self.session.client()).watch(self.key):
            pass

    async def _lacks_changes(self) -> bool:
        """Whether the keys at `last` differ from the keys at the revision that was reached."""
        if not (self.checks_keys and self.puts):
            return False
        client, reached = await self.session.client(), max(self._reached, 1)
        read = partial(client.call, "/etcdserverpb.KV/Range", kind=etcdserverpb.RangeResponse)
        request = partial(
            etcdserverpb.RangeRequest, key=self.key, range_end=self.end, limit=1, keys_only=True
        )
        newer = await read(request(revision=self.last, min_mod_revision=reached + 1))
        with suppress(Compacted):  # a watch can begin one revision earlier than a read
            if newer.count != (await read(request(revision=reached))).count:
                return True
        return bool(newer.kvs)


async def _unless_quiet(watch: Watch) -> Batch | None:
    with trio.move_on_after(QUIET_SECONDS):
        return await anext(watch)
    return None


async def _reports_of(session: Session) -> _Reports:
    """The least that an endpoint does, since the watch may go to any that responds."""

    async def ask(endpoint: str) -> _Reports:
        page = await fetch_page(
            session, endpoint, "/version", seconds=session.parsed.seconds("dial-timeout")
        )
        try:
            version = parse_version(json.loads(page.body)["etcdserver"])
        except (ValueError, KeyError, TypeError):  # a proxy
            return _Reports.NEVER
        is_early = version < (3, 4, 31) or (3, 5, 0) <= version < (3, 5, 13)
        return _Reports.EARLY if is_early else _Reports.AFTER_EVENTS

    found = await ask_all(session.endpoints, ask, ignoring=(CommandFailed,))
    return min(found.values(), default=_Reports.NEVER)
