"""The flags of `du`, and its result as text and as JSON."""

import os
from base64 import b64encode
from dataclasses import dataclass
from typing import Any

from trioetcd.actors.mvcc.usage import (
    DatabaseFile,
    Group,
    KeyUsage,
    Tally,
    Usage,
    freed_by_compaction,
)
from trioetcd.cli.errors import Misused
from trioetcd.cli.formatting import Table, binary_size, one_line, unsupported_format
from trioetcd.cli.pflag import Flag, Parsed

FLAGS = {
    "depth": Flag(1, "levels of prefixes to show below the given prefix"),
    "separator": Flag("/", "the text that ends a level of a key", may_be_empty=False),
    "top": Flag(5, "how many of the largest and of the most rewritten keys to show"),
}
LONG = """
Live bytes are those of the current keys and values.  The history consists of old versions and
deletions, which a compaction removes.  No key is counted in two lines.
"""
UNKNOWN = "?"


@dataclass(frozen=True)
class Measurement:
    tally: Tally
    database: DatabaseFile | None  # None if the user may not ask for it
    why_no_history: str = ""  # if the history is unknown; the tally then has none
    doubt: str = ""  # why the figures may be outdated, if the member has not shown otherwise

    @property
    def freed_by_compaction(self) -> int | None:
        return None if self.why_no_history else freed_by_compaction(self.tally, self.database)


def tally_for(prefix: str, parsed: Parsed) -> Tally:
    """Raises CommandFailed if a flag is wrong, before any work is done."""
    style = parsed.text("write-out")
    if style not in ("simple", "table", "json"):
        raise unsupported_format(style)
    separator = os.fsencode(parsed.text("separator"))
    if not separator:
        raise Misused("--separator must not be empty")
    depth, top = parsed.number("depth"), parsed.number("top")
    return Tally(os.fsencode(prefix), depth=depth, separator=separator, top=top)


# -- Text

_COLUMNS = ("keys", "live", "old revisions", "history", "prefix")


def report_text(found: Measurement) -> str:
    """Names come last in their lines, so that a long one does not shift the figures."""
    tally = found.tally
    sections = [_aligned(prefix_table(found))]
    if largest := [(binary_size(one.live_bytes), one_line(one.key)) for one in tally.largest]:
        sections.append(_aligned(Table(("live", "largest keys"), largest)))
    if rewritten := [(*_history(one), one_line(one.key)) for one in tally.most_rewritten]:
        columns = ("old revisions", "history", "most rewritten keys")
        sections.append(_aligned(Table(columns, rewritten)))
    sections.append("".join(f"{line}\n" for line in summary(found)))
    return "\n".join(sections)


def prefix_table(found: Measurement) -> Table:
    def row(name: str, usage: Usage) -> tuple[str, ...]:
        history = (UNKNOWN, UNKNOWN) if found.why_no_history else _history(usage)
        return (str(usage.keys), binary_size(usage.live_bytes), *history, name)

    rows = [row(group_name(group), usage) for group, usage in found.tally.groups]
    return Table(_COLUMNS, [*rows, row("(total)", found.tally.total)])


def _history(usage: Usage | KeyUsage) -> tuple[str, str]:
    return str(usage.history_revisions), binary_size(usage.history_bytes)


def group_name(group: Group) -> str:
    if not group.prefix:
        return "(all keys)" if group.is_whole else "(keys without a prefix)"
    return one_line(group.prefix) + ("" if group.is_whole else " (keys directly in it)")


def _aligned(table: Table) -> str:
    rows = [[title.upper() for title in table.columns], *table.rows]
    widths = [max(len(row[at]) for row in rows) for at in range(len(table.columns) - 1)]
    return "".join(
        "  ".join([*map(str.rjust, row, widths, strict=False), row[-1]]) + "\n" for row in rows
    )


def summary(found: Measurement) -> list[str]:
    """Sentences about the database's size, and about what could be freed."""
    database, compaction = found.database, found.freed_by_compaction
    lines, where = [], " under this prefix" if found.tally.prefix else ""
    if database is None:
        lines.append("The size of the database is unknown, because this user may not ask for it.")
    else:
        size, in_use = binary_size(database.size), binary_size(database.in_use)
        lines.append(f"The database has {size}, of which {in_use} are in use.")
    if compaction is None:
        lines.append(f"The history is unknown: {one_line(found.why_no_history)}.")
    elif not compaction:
        lines.append(f"A compaction would free nothing{where}.")
    else:
        lines.append(f"A compaction would free about {binary_size(compaction)}{where}.")
    if database is not None:
        after = (
            f", and about {binary_size(database.free + compaction)} after that compaction"
            if compaction
            else ""
        )
        lines.append(
            f"A defragmentation would shrink the file by {binary_size(database.free)} now{after}."
        )
    return lines


# -- JSON


def report_json(found: Measurement) -> dict[str, Any]:
    """Names are given as text for people, and exactly in base64.  Unknown figures are null."""
    tally, database, has_history = found.tally, found.database, not found.why_no_history

    def figures(usage: Usage | KeyUsage) -> dict[str, int | None]:
        return {
            "live_bytes": usage.live_bytes,
            "history_revisions": usage.history_revisions if has_history else None,
            "history_bytes": usage.history_bytes if has_history else None,
        }

    return {
        **_name("prefix", tally.prefix),
        "total": {"keys": (total := tally.total).keys, **figures(total)},
        "prefixes": [
            {**_name("prefix", prefix), "whole": is_whole, "keys": usage.keys, **figures(usage)}
            for (prefix, is_whole), usage in tally.groups
        ],
        "largest_keys": [_name("key", one.key) | figures(one) for one in tally.largest],
        "most_rewritten_keys": [
            _name("key", one.key) | figures(one) for one in tally.most_rewritten
        ],
        "history_unknown": found.why_no_history or None,
        "db_size": database and database.size,
        "db_size_in_use": database and database.in_use,
        "compaction_frees": found.freed_by_compaction,
        "defragmentation_frees": database and database.free,
    }


def _name(field: str, name: bytes) -> dict[str, Any]:
    text = name.decode(errors="backslashreplace")
    return {field: text, f"{field}_base64": b64encode(name).decode()}
