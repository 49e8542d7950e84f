"""Measures what fills the database for the page, as `ctl du` does."""

from dataclasses import asdict

import trio

from trioetcd.actors.mvcc.usage import Tally, Usage
from trioetcd.cli.du.report import Measurement
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.du.measure import measure
from trioetcd.cli.tools.ui.cluster import Cluster
from trioetcd.cli.tools.ui.failures import READING, needing
from trioetcd.cli.tools.ui.protocol import JSONObject, Query, Refusal, Send, text_of
from trioetcd.wire.errors import EtcdError

SHOWN_GROUPS, SHOWN_KEYS = 100, 10
PROGRESS_SECONDS = 0.25


async def space(cluster: Cluster, query: Query, send_line: Send) -> None:
    """Send the progress at times, and then the result."""
    prefix, separator = query.key("prefix"), query.key("separator") or b"/"
    tally = Tally(prefix, separator=separator, top=SHOWN_KEYS)
    progress: JSONObject = {}
    has_ended = trio.Event()

    def note_progress(unit: str, done: int, total: int) -> None:
        progress.update(done=done, total=total)

    async def send_progress() -> None:
        while not has_ended.is_set():
            await send_line({"progress": progress})
            with trio.move_on_after(PROGRESS_SECONDS):
                await has_ended.wait()

    failure: EtcdError | CommandFailed | Refusal | None = None
    async with trio.open_nursery() as nursery:  # not cancelled, which could cut a line
        nursery.start_soon(send_progress)
        try:
            async with needing(cluster.session, READING, prefix):
                found = await measure(cluster.session, tally, note_progress)
        except (EtcdError, CommandFailed, Refusal) as error:
            failure = error
        has_ended.set()
    if failure is not None:
        raise failure
    await send_line(_result(found))


def _result(found: Measurement) -> JSONObject:
    tally = found.tally
    groups, rest = tally.groups, Usage()
    for _, usage in groups[SHOWN_GROUPS:]:
        rest.add(usage)
    return {
        "total": asdict(tally.total),
        "groups": [
            {"prefix": text_of(prefix), "whole": is_whole, **asdict(usage)}
            for (prefix, is_whole), usage in groups[:SHOWN_GROUPS]
        ],
        "rest": {"groups": len(groups[SHOWN_GROUPS:]), **asdict(rest)},
        "largest": [one._asdict() | {"key": text_of(one.key)} for one in tally.largest],
        "rewritten": [one._asdict() | {"key": text_of(one.key)} for one in tally.most_rewritten],
        "why_no_history": found.why_no_history,
        "database": found.database and {**found.database._asdict(), "free": found.database.free},
        "compaction": found.freed_by_compaction,
    }
