"""Streams the changes of many keys and prefixes to a page, in one response.

A watch waits through an outage in silence, so a small read tells whether the cluster still serves,
and whether another cluster has replaced it.
"""

import json
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus

import trio

from trioetcd.cli.ctl.output.go_json import kv_json
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.ui.cluster import Cluster
from trioetcd.cli.tools.ui.failures import READING, needing
from trioetcd.cli.tools.ui.keys import excerpt
from trioetcd.cli.tools.ui.protocol import (
    JSONObject,
    Query,
    Refusal,
    Send,
    key_of,
    number_of,
    refusal_of,
    text_of,
)
from trioetcd.client import Event, WatchCompacted
from trioetcd.client.values import prefix_range
from trioetcd.client.watch import RevisionWentBack, Watch
from trioetcd.wire.errors import EtcdError, PermissionDenied, UserEmpty
from trioetcd.wire.pb.etcdserverpb import RangeRequest, RangeResponse
from trioetcd.wire.support.tasks import background_tasks

MAX_WATCHES = 100  # watches of one page
MAX_EVENTS = 200  # events in one line, which the page shows in one step
PROBE_SECONDS = 2.0  # between two of those reads, and before a refused watch is tried again
PROGRESS_SECONDS = 0.5  # between two progress requests of a watch


@dataclass
class Wanted:
    """A watch of a key or prefix from a revision on (0: the next), as `prefix:100:/registry/`.

    The kind `records` is a prefix whose events also have their whole values, for a file.
    """

    number: int  # number of the watch in its page
    key: bytes
    end: bytes
    prefix: bytes | None  # None for a single key
    revision: int  # it advances with the events that were sent
    has_records: bool
    has_had_gap: bool = False  # since the last response to a probe

    @classmethod
    def parse(cls, number: int, text: str) -> Wanted:
        """Raises Refusal."""
        kind, _, rest = text.partition(":")
        revision, _, name = rest.partition(":")
        if kind not in ("key", "prefix", "records") or (kind == "key" and not name):
            raise Refusal(
                HTTPStatus.BAD_REQUEST,
                f"invalid watch {text!r}: expected key:REVISION:KEY or prefix:REVISION:PREFIX",
            )
        prefix = None if kind == "key" else key_of(name)
        start, end = (key_of(name), b"") if prefix is None else prefix_range(prefix)
        return cls(number, start, end, prefix, number_of(revision or "0"), kind == "records")


async def watch(cluster: Cluster, query: Query, send_line: Send) -> None:
    """Run all watches of a page; each line has its watch's number and the revision it has reached.

    A line without a number says why the cluster does not serve, or "" when it serves again.
    """
    wanted = [Wanted.parse(number, text) for number, text in enumerate(query.all("watch"))]
    if not 0 < len(wanted) <= MAX_WATCHES:
        raise Refusal(HTTPStatus.BAD_REQUEST, f"a request must have 1 to {MAX_WATCHES} watches")
    sending, receiving = trio.open_memory_channel[JSONObject](0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_probe, cluster, wanted, sending.send)
        for one in wanted:
            nursery.start_soon(_follow, cluster, one, sending.send)
        async for payload in receiving:
            await send_line(payload)


async def _probe(cluster: Cluster, wanted: list[Wanted], send: Send) -> None:
    request = RangeRequest(key=wanted[0].key, keys_only=True)
    outage, known_id = "", 0
    while True:
        previous, outage = outage, ""
        try:
            # A denial is a response too.
            with suppress(PermissionDenied, UserEmpty):
                found = await cluster.session.call("/etcdserverpb.KV/Range", request, RangeResponse)
                shown_id = found.header.cluster_id or known_id  # a proxy may not name it
                for one in wanted:
                    if known_id not in (0, shown_id) and not one.has_had_gap:
                        await send({"watch": one.number, "gap": one.revision})
                    one.has_had_gap = False
                known_id = shown_id
        except (EtcdError, CommandFailed) as error:
            outage = str(refusal_of(error))
        if outage or previous:
            await send({"outage": outage})
        await trio.sleep(PROBE_SECONDS)


async def _follow(cluster: Cluster, wanted: Wanted, send: Send) -> None:
    """Run one watch; compacted changes are reported as a gap, and the watch resumes after it."""
    while True:
        try:
            async with needing(cluster.session, READING, wanted.prefix):
                await _send_events(cluster, wanted, send)
        except WatchCompacted as gap:
            has_gone_back = isinstance(gap, RevisionWentBack)
            if has_gone_back or gap.compact_revision > wanted.revision:
                wanted.has_had_gap = True
                await send({"watch": wanted.number, "gap": gap.compact_revision})
                wanted.revision = gap.compact_revision + has_gone_back
        except (EtcdError, Refusal) as error:
            await send({"watch": wanted.number, "failure": refusal_of(error).payload})
            await trio.sleep(PROBE_SECONDS)


async def _send_events(cluster: Cluster, wanted: Wanted, send: Send) -> None:
    if wanted.revision:  # after a restore, the watch would wait for this revision in silence
        present = (await cluster.client.range(wanted.key, b"", keys_only=True)).revision
        if present < wanted.revision - 1:
            raise RevisionWentBack(present)
    watching = cluster.client.watch(
        wanted.key, end=wanted.end, start_revision=wanted.revision, previous=False
    )
    async with watching as batches, background_tasks(partial(_ask_progress, watching)):
        wanted.revision = batches.next_revision
        await send({"watch": wanted.number, "revision": max(wanted.revision - 1, 0)})
        report, reported_at = 0, 0.0
        async for batch in batches:
            if not batch:
                # Old releases of etcd may report progress ahead of events, or of a compaction's
                # error.  So a report counts only when a later request has got its response first.
                is_confirmed = trio.current_time() - reported_at > PROGRESS_SECONDS / 2
                if is_confirmed and report >= wanted.revision:
                    wanted.revision = report + 1
                    await send({"watch": wanted.number, "revision": report})
                report, reported_at = batch.revision, trio.current_time()
                continue
            for first in range(0, len(batch.events), MAX_EVENTS):
                last = first + MAX_EVENTS
                events = [_event_json(one, wanted.has_records) for one in batch.events[first:last]]
                payload = {"watch": wanted.number, "revision": batch.revision, "events": events}
                await send({**payload, "more": last < len(batch.events)})
            wanted.revision, report = batch.revision + 1, 0


async def _ask_progress(batches: Watch) -> None:
    """A quiet watch that resumed at its last event would take each later compaction for a gap."""
    while True:
        await trio.sleep(PROGRESS_SECONDS)
        batches.ask_progress()


def _event_json(event: Event, has_record: bool) -> JSONObject:
    payload: JSONObject = {
        "key": text_of(event.key),
        "revision": event.revision,
        "kind": event.kind,
    }
    if not event.is_delete:
        payload |= {"version": event.kv.version, "size": len(event.value)}
        payload |= {"text": excerpt(event.value)}
    if has_record:  # as text, because the ID of a lease exceeds the exact integers of JavaScript
        record = {"type": event.kind.upper(), **kv_json(event.kv)}
        payload["record"] = json.dumps(record, separators=(",", ":"))
    return payload
