"""Looks into history: the revision at a time, the keys at a revision, the versions of a key.

Only members of trioetcd know times, since their last start.
"""

from __future__ import annotations

import json
import math
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Any, NamedTuple

import trio

from trioetcd.actors.mvcc.revision_times import (
    AGREE_SECONDS,
    AmbiguousTime,
    Bounds,
    Known,
    UnknownTime,
)
from trioetcd.cli.ctl.arguments import BadNumber, parse_signed
from trioetcd.cli.ctl.member_http import fetch_page
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.moments import Ago, At, ambiguous, format_time, in_the_future, parse_time
from trioetcd.client import Client, Event, KeyValue
from trioetcd.client.values import ALL
from trioetcd.wire.errors import Compacted, PermissionDenied
from trioetcd.wire.support.fan_out import ask_all

QUIET_SECONDS = 1.0  # etcd sends past events every 0.1 s
FIRST_PAGE_KEYS, PAGE_KEYS = 16, 500
PAGE_BYTES = 8 << 20  # that a page has if its values are as large as the largest of the one before


class TimeNotRecorded(CommandFailed):
    """No member knows the revision at a time, as when the time is before their startup."""


def parse_moment(text: str) -> int | At | Ago:
    """A revision or a time; `now` is revision 0, the current one.  Raises Misused."""
    if text.strip().lower() == "now":
        return 0
    with suppress(BadNumber):
        if (revision := parse_signed(text)) >= 0:
            return revision
    return parse_time(text, takes_revisions=True)


async def revision_at(session: Session, moment: str) -> int:
    """Parse a revision or a time; the revision of a time is printed on standard error.

    Raises:
        CommandFailed: it is neither a revision nor a time, or no member knows the time.
    """
    when = parse_moment(moment)
    if isinstance(when, int):
        return when
    try:
        answer = await _look_up(session, when)
        if isinstance(when, At) and "now" in answer:
            await _compare_with_own_clock(session, when, answer)
    except UnknownTime as error:
        raise _unknown(moment, error.bounds) from error
    except AmbiguousTime as error:
        raise ambiguous(moment, error, takes_durations=isinstance(when, At)) from error
    at, revision = format_time(answer["at"]), int(answer["revision"])
    session.console.complain(f"at {at} the store was at revision {revision}")
    return revision


def _unknown(moment: str, bounds: Bounds) -> TimeNotRecorded:
    before, after, _ = bounds
    since = after and format_time(after.unix_seconds + 1)  # the first whole second that is known
    if before is None:
        which = f" (revision {after.revision})" if after and after.revision else ""
        return TimeNotRecorded(
            f"{moment}: the times of revisions are not known before {since}{which}"
        )
    end = f"and revision {after.revision} ({since})" if after else "and now"
    return TimeNotRecorded(
        f"{moment}: the revision at that time is unknown, because every endpoint was down or "
        f"lagging between revision {before.revision} ({format_time(before.unix_seconds)}) {end}; "
        "ask another member, or give a revision"
    )


async def _look_up(session: Session, when: At | Ago) -> dict[str, Any]:
    """Raises UnknownTime, AmbiguousTime, CommandFailed."""
    query = f"at={when.unix_seconds:f}" if isinstance(when, At) else f"ago={when.seconds:f}"
    answer = await _ask(session, query)
    now = answer.get("now", time.time())
    asked = when.unix_seconds if isinstance(when, At) else now - when.seconds
    if asked > now:
        raise in_the_future(asked, now)
    if "revision" in answer and "now" not in answer:  # an earlier release: the end of the second
        answer = await _ask(session, f"at={answer['at'] - 1}")
    if "revisions" in answer:
        raise AmbiguousTime(answer["revisions"], answer["clocks_differ"])
    if "revision" not in answer:
        raise UnknownTime(_bounds(answer))
    return answer


def _bounds(refusal: dict[str, Any]) -> Bounds:
    if "before" not in refusal:  # an earlier release
        return Bounds(None, Known(refusal["known_since"], 0, 0))
    before, after = (refusal[side] and Known(**refusal[side]) for side in ("before", "after"))
    return Bounds(before, after)


async def _compare_with_own_clock(session: Session, when: At, answer: dict[str, Any]) -> None:
    """Raise AmbiguousTime if this machine's clock leads to another revision than the member's."""
    now = time.time()
    apart = abs(now - answer["now"])
    if apart <= AGREE_SECONDS:
        return
    session.console.complain(f"the member's clock differs from this machine's by {apart:.0f} s")
    if when.unix_seconds > now:
        raise in_the_future(when.unix_seconds, now)
    try:
        other = (await _look_up(session, Ago(now - when.unix_seconds)))["revision"]
    except UnknownTime as error:
        raise AmbiguousTime([answer["revision"]], apart) from error
    if other != answer["revision"]:
        raise AmbiguousTime(sorted([other, answer["revision"]]), apart)


async def members_agree(session: Session) -> bool | None:
    """Whether a member's clock agrees with this machine's; None if no member tells its time."""
    with suppress(CommandFailed, KeyError):
        now: float = (await _ask(session, "ago=0"))["now"]
        return abs(time.time() - now) <= AGREE_SECONDS
    return None


async def _ask(session: Session, query: str) -> dict[str, Any]:
    """Ask the endpoints until one knows the time.  Raises CommandFailed."""
    failures: list[CommandFailed] = []
    refusals: list[dict[str, Any]] = []
    for endpoint in session.endpoints:
        try:
            answer = await _ask_member(session, endpoint, query)
        except CommandFailed as failure:
            failures.append(failure)
            continue
        if "revision" in answer or "revisions" in answer:
            return answer
        refusals.append(answer)
    if not refusals:
        raise failures[0]
    return min(refusals, key=lambda answer: (not answer.get("before"), answer["known_since"]))


async def _ask_member(session: Session, endpoint: str, query: str) -> dict[str, Any]:
    found = await fetch_page(session, endpoint, f"/debug/revisions?{query}")
    if found.status == HTTPStatus.NOT_FOUND:
        raise CommandFailed(
            f"{endpoint} cannot look up a revision by time, because it is not trioetcd; give a "
            "revision"
        )
    if found.status not in (HTTPStatus.OK, HTTPStatus.CONFLICT):
        raise CommandFailed(f"{endpoint}/debug/revisions: HTTP {found.status}")
    answer: dict[str, Any] = json.loads(found.body)
    return answer


async def own_histories(session: Session) -> set[str]:
    """The names of the backup histories that the endpoints know to be their cluster's."""
    ask = partial(_listed_at, session, "/debug/backup-histories")
    found = await ask_all(session.endpoints, ask, ignoring=(CommandFailed, ValueError))
    return {name for names in found.values() for name in names}


class ReusedLeases(NamedTuple):
    ids: set[int]  # of leases that ended after a revision and were granted again
    silent: list[str]  # endpoints that could not be asked; they may know further ones


async def reused_leases(session: Session, revision: int) -> ReusedLeases:
    """Ask all endpoints, since each remembers only what it has seen since its startup."""
    ask = partial(_reused_at, session, revision)
    found = await ask_all(session.endpoints, ask, ignoring=(CommandFailed, ValueError, TypeError))
    silent = [endpoint for endpoint in session.endpoints if endpoint not in found]
    return ReusedLeases({lease_id for ids in found.values() for lease_id in ids}, silent)


async def _reused_at(session: Session, revision: int, endpoint: str) -> list[int]:
    listed = await _listed_at(session, f"/debug/reused-leases?after={revision}", endpoint)
    return [int(lease_id, 16) for lease_id in listed]


async def _listed_at(session: Session, target: str, endpoint: str) -> list[str]:
    """The JSON list at an HTTP endpoint.  Raises CommandFailed or ValueError."""
    page = await fetch_page(session, endpoint, target)
    if page.status == HTTPStatus.NOT_FOUND:  # Go's etcd keeps no such records
        return []
    if page.status != HTTPStatus.OK:
        raise CommandFailed(f"{endpoint}{target}: HTTP {page.status}")
    listed: list[str] = json.loads(page.body)
    return listed


# Keys at a revision


async def keys_at(
    session: Session, start: bytes, end: bytes, revision: int
) -> AsyncIterator[KeyValue]:
    """The keys of a range in order, all at one revision; 0: the present one."""
    client = await session.client()
    limit = FIRST_PAGE_KEYS
    while True:
        with session.limit():
            page = await client.range(start, end, limit=limit, revision=revision)
        for kv in page.items:
            yield kv
        if not page.more:
            return
        revision, start = revision or page.revision, page.items[-1].key + b"\0"
        largest = max(len(kv.key) + len(kv.value) for kv in page.items)
        limit = min(4 * limit, PAGE_KEYS, PAGE_BYTES // largest + 1)


async def paired(
    lefts: AsyncIterator[KeyValue], rights: AsyncIterator[KeyValue]
) -> AsyncIterator[tuple[KeyValue | None, KeyValue | None]]:
    """Each key of two ordered listings, as the one has it and as the other has it."""
    left, right = await anext(lefts, None), await anext(rights, None)
    while left is not None or right is not None:
        if right is None or (left is not None and left.key < right.key):
            yield left, None
            left = await anext(lefts, None)
        elif left is None or right.key < left.key:
            yield None, right
            right = await anext(rights, None)
        else:
            yield left, right
            left, right = await anext(lefts, None), await anext(rights, None)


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
    readable = await first_readable(client, key, start, present)
    if readable > start:  # a compaction keeps the key's version at that revision
        kv = await client.get(key, revision=readable)
        if kv is not None and kv.mod_revision <= end:
            yield Version(kv.mod_revision, kv, False)
        start = readable + 1
    if start > end:
        return
    at_end = await client.get(key, revision=end)
    if at_end is None and not await _may_read_all(client):
        async for event in past_events(client, key, b"", start, end):
            yield Version(event.revision, event.kv, event.is_delete)
        return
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


async def _may_read_all(client: Client) -> bool:
    try:
        await client.range(ALL, ALL, limit=1, revision=1, keys_only=True)  # no key is that old
    except PermissionDenied:
        return False
    except Compacted:
        pass
    return True


async def past_events(
    client: Client, key: bytes, end: bytes, first: int, last: int
) -> AsyncIterator[Event]:
    """The changes of a range from revision `first` to `last`, for a user who may read only that.

    A watch has caught up when it answers a progress request.  etcd before 3.4.31 and 3.5.13 answers
    ahead of the events, so the watch also has to stay quiet for a while.

    Raises:
        WatchCompacted: `first` has been compacted.
    """
    async with client.watch(key, end=end, start_revision=first) as batches:
        batches.ask_progress()
        patience = math.inf
        while True:
            with trio.move_on_after(patience) as waiting:
                batch = await anext(batches)
            if waiting.cancelled_caught or (batch.events and batch.revision > last):
                return
            for event in batch.events:
                yield event
            if not batch.events:
                patience = QUIET_SECONDS
            elif batch.revision == last:
                return


async def first_readable(client: Client, key: bytes, low: int, high: int) -> int:
    """The first revision from `low` on that is not compacted, by bisection; `high` is readable."""
    while low < high:
        middle = (low + high) // 2
        try:
            await client.range(key, b"", revision=middle, keys_only=True)
            high = middle
        except Compacted:
            low = middle + 1
    return low
