"""Finds out whether the compacted revision may have lost a deletion in a range of keys.

A watch may begin at the revision at which the store was compacted, but older releases of etcd drop
the deletions of that revision.  The running version proves nothing, because its data may come from
such a release, by an upgrade, a migration or a restore.  So the revision itself is examined.

Every revision changes some key, so a revision without any change has lost a deletion.  The
exception is the revision to which a restore has bumped the store, if the restore has noted it in
the database.  A transaction that also wrote a key cannot be told from a complete revision.

Members compact separately, so one of them may have a deletion that another has dropped.  An answer
therefore covers both sides of the range, and the answer that is the least reassuring counts.
"""

import json
from contextlib import suppress
from enum import Enum, auto
from http import HTTPStatus

import trio

from trioetcd.cli.ctl.member_http import UserPages
from trioetcd.cli.ctl.reliable_watches import has_reliable_watches
from trioetcd.cli.ctl.replay import Replay, is_in_range
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.client.values import ALL
from trioetcd.wire.errors import Compacted, EtcdError, PermissionDenied
from trioetcd.wire.support.fan_out import ask_all


class Changed(Enum):
    """Which keys the compacted revision is seen to have changed."""

    OUTSIDE = auto()  # only keys outside of the range, if any; so the range lacks nothing
    INSIDE = auto()
    NOTHING = auto()
    UNKNOWN = auto()  # no server has shown the revision, or the server may drop deletions


async def changed_at(session: Session, key: bytes, end: bytes, revision: int) -> Changed:
    """Examine `revision`, at which the store is compacted, for a key or the keys up to `end`.

    A member of trioetcd tells any user who may read the range.  With other servers, the user has to
    watch all keys.  Raises CommandFailed or EtcdError.
    """
    # A silent endpoint must leave a caller with a deadline the time to use the other answers.
    seconds = max(trio.current_effective_deadline() - trio.current_time(), 0) / 2

    async def ask(endpoint: str) -> Changed:
        with trio.move_on_after(seconds):
            return await _ask_member(session, key, end, revision, endpoint)
        return Changed.UNKNOWN

    answers = await ask_all(session.endpoints, ask, ignoring=(CommandFailed, EtcdError))
    for changed in (Changed.INSIDE, Changed.NOTHING, Changed.OUTSIDE):
        if changed in answers.values():
            return changed
    if await has_reliable_watches(session):
        return await _watch(session, key, end, revision)
    return Changed.UNKNOWN


async def _ask_member(
    session: Session, key: bytes, end: bytes, revision: int, endpoint: str
) -> Changed:
    page = await UserPages(session, endpoint).fetch(
        f"/debug/compacted?key={key.hex()}&end={end.hex()}"
    )
    with suppress(ValueError, KeyError, TypeError):  # a proxy may respond with any page
        told = json.loads(page.body)
        if page.status == HTTPStatus.OK and told["revision"] == revision:
            return _of(told["inside"], told["outside"] or told["bumped"])
    return Changed.UNKNOWN


async def _watch(session: Session, key: bytes, end: bytes, revision: int) -> Changed:
    replay = Replay(session, ALL, ALL, revision, revision)
    try:
        sides = {is_in_range(event.key, key, end) async for event in replay.events()}
    except Compacted, PermissionDenied:
        return Changed.UNKNOWN
    return _of(True in sides, False in sides)


def _of(inside: bool, outside: bool) -> Changed:
    if inside:
        return Changed.INSIDE
    return Changed.OUTSIDE if outside else Changed.NOTHING
