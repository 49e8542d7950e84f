"""Tells which members run etcd and which run trioetcd, during a migration.

etcd's API has no field for it, and etcdctl's output is read by scripts.  So `member list` makes a
remark on standard error, if that is a terminal.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from trioetcd.cli.ctl.member_http import fetch_page
from trioetcd.cli.ctl.prometheus import GO, Samples, parse
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.fan_out import ask_all

PAGE_SECONDS = 2.0  # for the metrics of one member; a slower one is omitted


def programs(pages: Iterable[tuple[str, Samples]]) -> str:
    """Which program runs which member, given names and metrics; empty if one runs them all."""
    names: dict[str, list[str]] = {}
    for name, metrics in pages:
        names.setdefault("etcd" if GO in metrics.values else "trioetcd", []).append(name)
    if len(names) < 2:
        return ""
    return "; ".join(
        f"{program} runs {', '.join(sorted(names[program]))}" for program in sorted(names)
    )


async def remark(session: Session, members: Iterable[etcdserverpb.Member]) -> None:
    """On a terminal, note that the cluster is mixed.  Unresponsive members are omitted."""
    console = session.console
    if not console.stderr.isatty():
        return
    started = [(one.name, f"{one.ID:x}", one.clientURLs[0]) for one in members if one.clientURLs]
    fetch = partial(fetch_page, session, target="/metrics", seconds=PAGE_SECONDS)
    pages = await ask_all(started, lambda member: fetch(member[2]), ignoring=(CommandFailed,))
    found = [
        (name, metrics)
        for (name, member_id, _), page in pages.items()
        if member_id in (metrics := parse(page.text)).member_ids
    ]
    if shown := programs(found):
        console.complain(f"the cluster is moving between etcd and trioetcd: {shown}")
