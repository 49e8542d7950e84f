"""Streams the changes of many keys and prefixes to a page, in one response."""

from __future__ import annotations

from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from http import HTTPStatus

import trio

from trioetcd.cli.ctl.output.go_json import kv_json
from trioetcd.cli.tools.ui.cluster import Cluster
from trioetcd.cli.tools.ui.keys import excerpt
from trioetcd.cli.tools.ui.protocol import (
    JSONObject,
    Query,
    Refusal,
    Send,
    key_of,
    number_of,
    text_of,
)
from trioetcd.client import Event, WatchCompacted
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import EtcdError

MAX_WATCHES = 100  # watches of one page
MAX_EVENTS = 200  # events in one line, which the page shows in one step


@dataclass(frozen=True)
class Wanted:
    """A watch of a key or prefix from a revision on (0: the next), as `prefix:100:/registry/`."""

    number: int  # number of the watch in its page
    key: bytes
    end: bytes
    revision: int

    @classmethod
    def parse(cls, number: int, text: str) -> Wanted:
        """Raises Refusal."""
        kind, _, rest = text.partition(":")
        revision, _, name = rest.partition(":")
        if kind not in ("key", "prefix") or (kind == "key" and not name):
            raise Refusal(
                HTTPStatus.BAD_REQUEST,
                f"invalid watch {text!r}: expected key:REVISION:KEY or prefix:REVISION:PREFIX",
            )
        start, end = prefix_range(key_of(name)) if kind == "prefix" else (key_of(name), b"")
        return cls(number, start, end, number_of(revision or "0"))


async def watch(cluster: Cluster, query: Query, send_line: Send) -> None:
    """Run all watches of a page; each line has its watch's number and the revision it has reached.

    Raises:
        EtcdError: one of the watches is not allowed.
    """
    wanted = [Wanted.parse(number, text) for number, text in enumerate(query.all("watch"))]
    if not 0 < len(wanted) <= MAX_WATCHES:
        raise Refusal(HTTPStatus.BAD_REQUEST, f"a request must have 1 to {MAX_WATCHES} watches")
    sending, receiving = trio.open_memory_channel[JSONObject | EtcdError](0)
    failure: EtcdError | None = None
    async with trio.open_nursery() as nursery:
        for one in wanted:
            nursery.start_soon(_follow, cluster, one, sending.clone())
        sending.close()
        async for payload in receiving:
            if isinstance(payload, EtcdError):
                failure = payload
                nursery.cancel_scope.cancel()
                break
            await send_line(payload)
    if failure is not None:
        raise failure


async def _follow(
    cluster: Cluster, wanted: Wanted, sending: trio.MemorySendChannel[JSONObject | EtcdError]
) -> None:
    """Run one watch; compacted changes are reported as a gap, and the watch resumes after it."""
    async with sending:
        while True:
            try:
                await _send_events(cluster, wanted, sending)
            except WatchCompacted as gap:
                await sending.send({"watch": wanted.number, "gap": gap.compact_revision})
                wanted = replace(wanted, revision=gap.compact_revision)
            except EtcdError as error:
                await sending.send(error)
                return


async def _send_events(
    cluster: Cluster, wanted: Wanted, sending: trio.MemorySendChannel[JSONObject | EtcdError]
) -> None:
    watching = cluster.client.watch(
        wanted.key, end=wanted.end, start_revision=wanted.revision, previous=False
    )
    async with watching as batches:
        started = {"watch": wanted.number, "revision": max(batches.next_revision - 1, 0)}
        await sending.send(started)
        async for batch in batches:
            for first in range(0, len(batch.events), MAX_EVENTS):
                last = first + MAX_EVENTS
                payload: JSONObject = {"watch": wanted.number, "revision": batch.revision}
                payload |= {"events": [_event_json(event) for event in batch.events[first:last]]}
                await sending.send({**payload, "more": last < len(batch.events)})


def _event_json(event: Event) -> JSONObject:
    payload: JSONObject = {
        "key": text_of(event.key),
        "revision": event.revision,
        "kind": event.kind,
    }
    if not event.is_delete:
        payload |= {"version": event.kv.version, "size": len(event.value)}
        payload |= {"text": excerpt(event.value)}
    return payload


async def save(cluster: Cluster, query: Query, send_line: Send) -> None:
    """Send the changes of a prefix between two revisions, with whole values.

    `to` must be a revision that changed the prefix.  With `text`, only keys that contain it are
    sent.
    """
    start, end = prefix_range(query.key("prefix"))
    last, wanted = query.number("to"), query.key("text").lower()
    if not 0 < query.number("from") <= last:
        raise Refusal(
            HTTPStatus.BAD_REQUEST,
            "`from` and `to` must be revisions, and `from` must not be after `to`",
        )
    watching = cluster.client.watch(start, end=end, start_revision=query.number("from"))
    async with AsyncExitStack() as stack:
        with cluster.session.limit():
            batches = await stack.enter_async_context(watching)
        async for batch in cluster.session.each(batches):
            for event in batch.events:
                if event.revision <= last and wanted in event.key.lower():
                    await send_line({"type": event.kind.upper(), **kv_json(event.kv)})
            if batch.revision >= last:
                return
