"""top: shows the members of a cluster, their progress and their latencies."""

from dataclasses import asdict
from typing import Any

import trio

from trioetcd.cli.console import Colours, until_quit
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.output.answer import safe_json_line
from trioetcd.cli.ctl.prometheus import Samples
from trioetcd.cli.errors import CommandFailed, Exit, Misused
from trioetcd.cli.formatting import Table, binary_size, one_line, unsupported_format
from trioetcd.cli.pflag import Flag
from trioetcd.cli.tools.monitor.cluster_facts import ClusterFacts
from trioetcd.cli.tools.monitor.gathering import gather_facts
from trioetcd.cli.tools.monitor.member_stats import (
    MemberStats,
    heaviest_clients,
    stats_of,
    with_leases,
)

ROWS = ("fsync", "commit", "rtt")
COLUMNS = (
    *("member", "role", "term", "index", "behind", "db", "in use", "puts/s", "reads/s"),
    *("fsync p99", "commit p99", "rtt p99", "read", "watchers", "leases", "version"),
)
CLIENT_COLUMNS = ("member", "user", "address", "calls", "bytes", "used", "waited", "refused")
_DROPPED_FIRST = (
    *("version", "in use", "leases", "watchers", "index", "read", "term", "rtt p99", "commit p99"),
    *("reads/s", "db", "fsync p99"),
)


async def top(invocation: Invocation) -> None:
    invocation.no_arguments("top takes no arguments")
    session, console = invocation.session, invocation.session.console
    if session.style.format not in ("simple", "json"):
        raise unsupported_format(session.style.format)
    interval = invocation.parsed.seconds("interval")
    if interval <= 0:
        raise Misused("--interval must be more than 0")
    if invocation.parsed.is_on("once"):
        await _refresh(invocation, interval)
        return
    await session.open()
    async with until_quit(console):
        await _refresh(invocation, interval)


async def _refresh(invocation: Invocation, interval: float) -> None:
    session, console = invocation.session, invocation.session.console
    lists_clients = invocation.parsed.is_on("clients")
    before: dict[str, Samples] = {}
    looked = trio.current_time()
    while True:
        facts = await gather_facts(session)
        now = trio.current_time()
        rows = await with_leases(session, facts, stats_of(facts, before, now - looked))
        asked = (*facts.members, *facts.replicas)
        before = {one.endpoint: one.metrics for one in asked if one.metrics is not None}
        looked = now
        if session.style.format == "json":
            payload = {"members": [_json(row) for row in rows], "alarms": _alarms(facts)}
            if lists_clients:
                payload["clients"] = heaviest_clients(facts)
            console.print(safe_json_line(payload))
        else:
            if lists_clients:
                shown = _clients_screen(facts)
            else:
                shown = _screen(facts, rows, Colours(console), console.width)
            draw = console.print if invocation.parsed.is_on("once") else console.redraw
            draw(shown)
        if invocation.parsed.is_on("once"):
            if not any(one.status for one in facts.members):
                raise CommandFailed("no endpoint answers", Exit.BAD_CONNECTION)
            return
        await trio.sleep(interval)


def _screen(facts: ClusterFacts, rows: list[MemberStats], colours: Colours, width: int) -> str:
    living = sum(row.role not in ("silent", "not started") for row in rows)
    lines = [f"{living} of {len(rows)} members answer"]
    for alarm in _alarms(facts):
        lines.append(colours.paint(f"alarm {alarm['alarm']} of {alarm['member']}", "red"))
    table = fitting(
        [dict(zip(COLUMNS, map(one_line, _cells(row)), strict=True)) for row in rows], width
    )
    lines += [one_line(f"{row.name}: {row.error}") for row in rows if row.error]
    return table + "\n".join(lines) + "\n"


def _clients_screen(facts: ClusterFacts) -> str:
    rows = [
        [
            *(one_line(one[name]) or "-" for name in ("member", "user", "address")),
            *(str(one["calls"]), binary_size(one["bytes"])),
            *(f"{one['used_seconds']:.3f} s", f"{one['waited_seconds']:.3f} s"),
            str(one["refused"]),
        ]
        for one in heaviest_clients(facts)
    ]
    errors = [
        one_line(f"{one.name or one.endpoint}: {one.error or one.clients_error}") + "\n"
        for one in facts.members
        if one.error or one.clients_error
    ]
    return Table(list(CLIENT_COLUMNS), rows).draw() + "".join(errors)


def fitting(rows: list[dict[str, str]], width: int) -> str:
    """A table that fits the width; the least important columns are left out first."""
    columns = list(COLUMNS)
    for lesser in ("", *_DROPPED_FIRST):
        columns = [column for column in columns if column != lesser]
        drawn = Table(columns, [[row[column] for column in columns] for row in rows]).draw()
        if drawn.index("\n") <= width:
            break
    return drawn


def _cells(row: MemberStats) -> tuple[str, ...]:
    if row.role in ("silent", "not started"):
        return (row.name, row.role, *[""] * (len(COLUMNS) - 2))
    p99 = row.p99 or {}
    return (
        *(row.name, row.role, str(row.term), str(row.index), str(row.behind)),
        *(binary_size(row.db_bytes), binary_size(row.used_bytes)),
        *(_whole(row.puts), _whole(row.reads)),
        *(_ms(p99.get(key)) for key in ROWS),
        *(_ms(row.probe), _whole(row.watchers), _whole(row.leases), row.version),
    )


def _whole(value: float | None) -> str:
    return "-" if value is None else f"{value:.0f}"


def _ms(seconds: float | None) -> str:
    return "-" if seconds is None else f"{seconds * 1000:.1f} ms"


def _alarms(facts: ClusterFacts) -> list[dict[str, str]]:
    return [{"member": f"{member:x}", "alarm": kind} for member, kind in facts.alarms]


def _json(row: MemberStats) -> dict[str, Any]:
    return {name: value for name, value in asdict(row).items() if value not in (None, "")}


COMMANDS = [
    Command(
        ("top",),
        "Shows the members of the cluster, their progress and latencies; q quits",
        top,
        flags={
            "clients": Flag(False, "list the heaviest clients instead of the members"),
            "interval": Flag(2.0, "refresh interval"),
            "once": Flag(False, "print once, and exit"),
        },
    )
]
