"""history, diff: show the versions of a key, and the keys that differ between revisions."""

from __future__ import annotations

import difflib
from collections.abc import AsyncIterator
from typing import Any

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.output.answer import own_answer, safe_json_line
from trioetcd.cli.ctl.output.go_json import kv_json
from trioetcd.cli.ctl.revisions import Version, revision_at, versions
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed, Exit, Misused
from trioetcd.cli.formatting import one_line, printable
from trioetcd.cli.pflag import Flag
from trioetcd.client import KeyValue
from trioetcd.client.values import prefix_range

PAGE_KEYS = 500
SHOWN_VALUE = 120  # characters


# history


async def history(invocation: Invocation) -> None:
    """Print the versions since the last compaction or --from-rev, the oldest first."""
    key = encoded(invocation.only_argument("history needs one argument, a key"))
    limit, parsed = invocation.parsed.number("limit"), invocation.parsed
    client = await invocation.session.client()
    with invocation.session.limit():
        found = [
            version
            async for version in versions(
                client, key, parsed.number("from-rev"), parsed.number("to-rev")
            )
        ]
    if limit:
        found = found[-limit:]
    invocation.session.show(
        own_answer(
            "".join(_line(one) for one in found), lambda: [_version_json(one) for one in found]
        )
    )


def _line(one: Version) -> str:
    if one.is_delete:
        return f"{one.revision:>10}  deleted\n"
    lease = f"  lease {one.kv.lease_id:x}" if one.kv.lease_id else ""
    value = _short(one.kv.value).replace("\n", "\\n")  # each version takes one line
    return f"{one.revision:>10}  version {one.kv.version}{lease}  {value}\n"


def _version_json(one: Version) -> dict[str, Any]:
    if one.is_delete:
        return {"revision": one.revision, "type": "DELETE"}
    return {"revision": one.revision, "type": "PUT", **kv_json(one.kv)}


def _short(value: bytes) -> str:
    text = printable(value)
    return text if len(text) <= SHOWN_VALUE else f"{text[:SHOWN_VALUE]}… ({len(value)} bytes)"


# diff


async def diff(invocation: Invocation) -> None:
    """Print the differences; with --exit-code the status is 1 if there are any."""
    if len(invocation.arguments) != 3:
        raise Misused("diff needs three arguments: a prefix and two revisions")
    prefix = encoded(invocation.arguments[0])
    is_json = invocation.session.style.format == "json"
    if invocation.session.style.format not in ("simple", "json"):
        raise CommandFailed(
            f"{invocation.session.style.format} not supported as output format", Exit.BAD_FEATURE
        )
    before, after = [
        await revision_at(invocation.session, word) for word in invocation.arguments[1:]
    ]
    differs = False
    async for old, new in differences(invocation.session, prefix, before, after):
        differs = True
        invocation.session.console.print(_pair_json(old, new) if is_json else _pair(old, new))
    if differs and invocation.parsed.is_on("exit-code"):
        raise CommandFailed("", Exit.ERROR)


async def differences(
    session: Session, prefix: bytes, before: int, after: int
) -> AsyncIterator[tuple[KeyValue | None, KeyValue | None]]:
    """Keys that differ between two revisions, in order; at most two pages are in memory."""
    old, new = (_Keys(session, prefix, revision) for revision in (before, after))
    left, right = await old.next(), await new.next()
    while left is not None or right is not None:
        if right is None or (left is not None and left.key < right.key):
            yield left, None
            left = await old.next()
        elif left is None or right.key < left.key:
            yield None, right
            right = await new.next()
        else:
            if left.mod_revision != right.mod_revision:
                yield left, right
            left, right = await old.next(), await new.next()


class _Keys:
    """Reads the keys with a prefix at a revision, one after the other."""

    def __init__(self, session: Session, prefix: bytes, revision: int) -> None:
        self._session = session
        self._start, self._end = prefix_range(prefix)
        self._revision = revision
        self._page: list[KeyValue] = []
        self._more = True

    async def next(self) -> KeyValue | None:
        if not self._page and self._more:
            client = await self._session.client()
            with self._session.limit():
                found = await client.range(
                    self._start, self._end, limit=PAGE_KEYS, revision=self._revision
                )
            # The next page is read at the same revision.
            self._revision = self._revision or found.revision
            self._page, self._more = list(reversed(found.items)), found.more
            if found.items:
                self._start = found.items[-1].key + b"\0"
        return self._page.pop() if self._page else None


def _pair(old: KeyValue | None, new: KeyValue | None) -> str:
    if old is None:
        assert new is not None
        return f"+ {one_line(new.key)}\n" + _prefixed("  + ", new.value)
    if new is None:
        return f"- {one_line(old.key)}\n" + _prefixed("  - ", old.value)
    return f"~ {one_line(new.key)}\n{_changed(old.value, new.value)}"


def _changed(old: bytes, new: bytes) -> str:
    if old == new:
        return "  written again\n"
    try:
        before, after = (value.decode().splitlines() for value in (old, new))
    except UnicodeDecodeError:
        before = after = []
    lines = list(difflib.unified_diff(before, after, n=1, lineterm=""))[3:]
    if not lines:  # binary values, or only line breaks differ
        return f"  {len(old)} bytes, now {len(new)} bytes\n"
    return "".join(f"  {printable(line.encode())}\n" for line in lines)


def _prefixed(mark: str, value: bytes) -> str:
    return "".join(f"{mark}{line}\n" for line in _short(value).splitlines())


def _pair_json(old: KeyValue | None, new: KeyValue | None) -> str:
    kind = "added" if old is None else "removed" if new is None else "changed"
    sides = {"before": old, "after": new}
    return safe_json_line(
        {"type": kind, **{n: kv_json(kv) for n, kv in sides.items() if kv is not None}}
    )


COMMANDS = [
    Command(
        ("history",),
        "Shows every version of a key that is not compacted",
        history,
        "<key>",
        flags={
            "limit": Flag(0, "show at most this many of the newest versions"),
            "from-rev": Flag(0, "from this revision on"),
            "to-rev": Flag(0, "up to this revision"),
        },
    ),
    Command(
        ("diff",),
        "Shows which keys differ between two revisions",
        diff,
        "<prefix> <revision> <revision>",
        "A revision of 0 is the present one.  With trioetcd it may be a time, too, such as 5m-ago.",
        flags={"exit-code": Flag(False, "status 1 if anything differs")},
    ),
]
