"""What fills a database, as `du` measures it: the share of its history, and its largest parts."""

from __future__ import annotations

import json
import re
from contextlib import suppress

import trio

from trioetcd.actors.mvcc.usage import Tally, Usage
from trioetcd.cli.ctl.doctor.disk_space import is_filled_by_keys, is_space_short
from trioetcd.cli.ctl.doctor.findings import answering_members, format_mib
from trioetcd.cli.ctl.du.measure import measure
from trioetcd.cli.ctl.member_http import fetch_page
from trioetcd.cli.ctl.monitor.cluster_facts import ClusterFacts
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.client.values import ALL, prefix_end
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.go import go_quote

READ_SECONDS = 120.0  # for reading all rows
SHOWN_PREFIXES = 3
MORE = "trioetcd ctl du shows all prefixes, and the largest keys"


async def add_contents(session: Session, facts: ClusterFacts) -> None:
    """Find out what fills the database, if space is short."""
    if is_space_short(facts):
        found = await add_history(session, facts)
        if is_filled_by_keys(facts):
            facts.largest_prefixes = _lines(found or await _measure(session))


async def add_history(session: Session, facts: ClusterFacts) -> _PartTally | None:
    """Ask the most advanced member for the share, which it keeps for `--auto-reclaim`.

    etcd and releases before 0.4 cannot tell it.  If space is short, they are measured instead, and
    the measurement is returned.
    """
    for one, _ in sorted(answering_members(facts), key=lambda pair: -pair[1].raftAppliedIndex):
        with suppress(CommandFailed, ValueError, KeyError):  # the next member may respond
            page = await fetch_page(session, one.endpoint, "/debug/history", seconds=READ_SECONDS)
            if page.status == 200:
                facts.history_share = float(json.loads(page.text)["share"])
                return None
    found = await _measure(session) if is_space_short(facts) else None
    if found is not None and found.has_history:
        facts.history_share = found.total.history_share
    return found


async def largest_lines(session: Session) -> list[str]:
    """A line for each of the largest prefixes, if they can be read, and one that names `du`."""
    return _lines(await _measure(session))


def _lines(found: _PartTally | None) -> list[str]:
    lines = [
        f"{go_quote(prefix)}: {usage.keys} keys, about {format_mib(usage.live_bytes)}"
        for prefix, usage in (_largest(found) if found else ())
    ]
    return [*lines, MORE]


def _largest(tally: _PartTally) -> list[tuple[bytes, Usage]]:
    """The prefixes with the most live bytes; the common one if it has no parts worth naming."""
    parts = [(group.prefix, usage) for group, usage in tally.groups if usage.keys]
    if not 1 < len(parts) <= MAX_PARTS and tally.common:
        return [(tally.common, tally.total)]
    return sorted(parts, key=lambda part: -part[1].live_bytes)[:SHOWN_PREFIXES]


# The user has named neither a prefix nor a separator, so both are guessed

MAX_PARTS = 1000
COMMON_LEVELS = 2
# A part ends at a separator, or else before the first number: `/registry/pods/a`, `user:7`,
# `key17`.
_PART = re.compile(rb"/*[^/:.]*[/:.]|\D*", re.DOTALL)


def _with_next_part(key: bytes, prefix: bytes) -> bytes:
    part = _PART.match(key, len(prefix))
    return key[: part.end()] if part else key


class _PartTally(Tally):
    """Groups keys by the part after the live keys' common prefix, in up to MAX_PARTS groups."""

    def __init__(self, common: bytes) -> None:
        super().__init__()  # deleted keys may have any prefix
        self.common = common
        self.has_history = False

    def group_of(self, key: bytes) -> tuple[bytes, bool]:
        group = _with_next_part(key, self.common), True
        has_room = len(self._groups) < MAX_PARTS or group in self._groups
        return group if has_room and key.startswith(self.common) else (self.common, False)


async def _measure(session: Session) -> _PartTally | None:
    """None if the keys cannot be read, or not in time."""
    with suppress(EtcdError, CommandFailed):
        await session.client()  # it has to be opened outside of any cancel scope
        with trio.move_on_after(READ_SECONDS):
            tally = _PartTally(await _common_prefix(session))
            tally.has_history = not (await measure(session, tally)).why_no_history
            return tally
    return None


async def _common_prefix(session: Session) -> bytes:
    """The first parts that all keys have."""
    client, prefix = await session.client(), b""

    async def first_key(start: bytes) -> bytes:
        with session.limit():
            found = await client.range(start, ALL, limit=1, keys_only=True, serializable=True)
        return found[0].key if found else b""

    key = await first_key(ALL)
    for _ in range(COMMON_LEVELS):
        longer = _with_next_part(key, prefix)
        if longer in (prefix, key) or await first_key(prefix_end(longer)):
            break
        prefix = longer
    return prefix
