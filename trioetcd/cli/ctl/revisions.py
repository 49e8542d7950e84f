"""Looks into history: the versions of a key, and the revision at a time.

    1234               a revision, on any server
    5m-ago, 1h30m-ago  a duration before the present, by the member's clock
    2026-01-02T03:04:05Z

Only members of trioetcd know times, since their last start.
"""

from __future__ import annotations

import datetime
import json
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass

from trioetcd.cli.ctl.arguments import BadNumber, parse_signed
from trioetcd.cli.ctl.member_http import fetch_page
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.client import Client, KeyValue
from trioetcd.wire.errors import Compacted
from trioetcd.wire.go import BadValue, parse_duration

AGO = "-ago"


async def revision_at(session: Session, moment: str) -> int:
    """Parse a revision or a time; the revision of a time is printed on standard error.

    Raises:
        CommandFailed: it is neither a revision nor a time, or no member knows the time.
    """
    with suppress(BadNumber):
        if (revision := parse_signed(moment)) >= 0:
            return revision
    answer = await _asked(session, _query(moment))
    if "revision" not in answer:
        since = _shown(answer["known_since"])
        raise CommandFailed(f"{moment}: revisions are not known before {since}")
    at, revision = _shown(answer["at"]), int(answer["revision"])
    session.console.complain(f"at {at} the store was at revision {revision}")
    return revision


def _query(moment: str) -> str:
    """Raises CommandFailed."""
    try:
        if moment.endswith(AGO):
            return f"ago={parse_duration(moment.removesuffix(AGO)):f}"
        when = datetime.datetime.fromisoformat(moment)
    except (BadValue, ValueError) as error:
        raise Misused(
            f"{moment!r} is no revision, no time such as 2026-01-02T03:04:05Z, and not 5m-ago"
        ) from error
    if when.tzinfo is None:
        raise Misused(f"{moment}: a time needs its zone, as in {when.isoformat()}Z")
    return f"at={when.timestamp():.0f}"


async def _asked(session: Session, query: str) -> dict[str, int]:
    """Ask the first endpoint.  Raises CommandFailed."""
    endpoint = session.endpoints[0]
    found = await fetch_page(session, endpoint, f"/debug/revisions?{query}")
    if found.status == 404:
        raise CommandFailed(
            f"{endpoint} does not know when it was at which revision: it is not trioetcd; "
            "give a revision"
        )
    if found.status != 200:
        raise CommandFailed(f"{endpoint}/debug/revisions: HTTP {found.status}")
    answer: dict[str, int] = json.loads(found.body)
    return answer


def _shown(seconds: int) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


# Versions of a key


@dataclass(frozen=True)
class Version:
    """One change of a key."""

    revision: int
    kv: KeyValue
    is_delete: bool


async def versions(client: Client, key: bytes, first: int, last: int) -> AsyncIterator[Version]:
    """Changes of a key from revision `first` to `last`, as far as they are not compacted.

    0 means the first revision for `first`, and the current one for `last`.
    """
    present = (await client.range(key, b"", limit=1)).revision
    end = min(last or present, present)
    start = first or 1
    readable = await _first_readable(client, key, start, present)
    if readable > start:  # a compaction keeps the key's version at that revision
        kv = await client.get(key, revision=readable)
        if kv is not None and kv.mod_revision <= end:
            yield Version(kv.mod_revision, kv, False)
        start = readable + 1
    if start > end:
        return
    at_end = await client.get(key, revision=end)
    if at_end is None:  # the key has no last version: watch all keys to see when `end` is reached
        watch, until = client.watch(prefix="", start_revision=start), end
    else:
        watch, until = client.watch(key, start_revision=start), at_end.mod_revision
    if until < start:
        return
    async with watch as batches:
        async for batch in batches:
            for event in batch.events:
                if event.key == key and event.revision <= end:
                    yield Version(event.revision, event.kv, event.is_delete)
            if batch.revision >= until:
                return


async def _first_readable(client: Client, key: bytes, low: int, high: int) -> int:
    """The first revision from `low` on that is not compacted, by bisection; `high` is readable."""
    while low < high:
        middle = (low + high) // 2
        try:
            await client.range(key, b"", revision=middle, keys_only=True)
            high = middle
        except Compacted:
            low = middle + 1
    return low
