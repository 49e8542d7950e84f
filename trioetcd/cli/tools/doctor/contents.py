"""What fills a database, as `du` measures it: the share of its history, and its largest parts."""

import json
from contextlib import suppress
from typing import NamedTuple

import trio

from trioetcd.cli.ctl.long_work import elapsed_time
from trioetcd.cli.ctl.member_http import fetch_page
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.du.report import Measurement
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.progress import Progress
from trioetcd.cli.tools.doctor.disk_space import is_filled_by_keys, is_space_short
from trioetcd.cli.tools.doctor.findings import answering_members, format_mib
from trioetcd.cli.tools.doctor.prefix_tree import KUBERNETES, PrefixTree
from trioetcd.cli.tools.du.measure import measure
from trioetcd.cli.tools.monitor.cluster_facts import ClusterFacts
from trioetcd.cli.tools.values.kubernetes import is_kubernetes
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.go import go_quote

READ_SECONDS = 120.0  # for reading all rows
MEASURING = "measuring what fills the database"
MORE = "trioetcd ctl du shows all prefixes, and the largest keys"
ENCRYPTED = b"k8s:enc:"  # begins the values that kube-apiserver encrypts
# Prefixes that are Kubernetes' whatever their values look like.
_CORE_RESOURCES = tuple(
    KUBERNETES + b"%b/" % name for name in (b"configmaps", b"events", b"pods", b"secrets")
)


class Contents(NamedTuple):
    lines: list[str]  # about the largest prefixes, if they can be read; the last one names `du`
    is_kubernetes: bool  # whether the largest one is


async def add_contents(session: Session, facts: ClusterFacts) -> None:
    """Find out what fills the database, if space is short."""
    if is_space_short(facts):
        found = await add_history(session, facts)
        if is_filled_by_keys(facts):
            facts.largest_prefixes, facts.is_kubernetes = await contents_of(session, found)
        else:
            facts.is_kubernetes = await is_of_kubernetes(session, KUBERNETES)


async def add_history(session: Session, facts: ClusterFacts) -> Measurement | None:
    """Ask the most advanced member for the share, which it keeps for `--auto-reclaim`.

    etcd cannot tell it.  If space is short, its members are measured instead, and
    the measurement is returned.
    """
    for one, _ in sorted(answering_members(facts), key=lambda pair: -pair[1].raftAppliedIndex):
        with suppress(CommandFailed, ValueError, KeyError):  # the next member may respond
            async with elapsed_time(session, MEASURING):
                target = "/debug/history"
                page = await fetch_page(session, one.endpoint, target, seconds=READ_SECONDS)
            if page.status == 200:
                facts.history_share = float(json.loads(page.text)["share"])
                return None
    found = await _measure(session) if is_space_short(facts) else None
    if found is not None and not found.why_no_history:
        facts.history_share = found.tally.total.history_share
    return found


async def contents_of(session: Session, found: Measurement | None = None) -> Contents:
    """`found` is the result of `add_history`, which saves measuring again."""
    found = found or await _measure(session)
    if found is None:
        return Contents([MORE], await is_of_kubernetes(session, KUBERNETES))
    assert isinstance(found.tally, PrefixTree)
    largest = found.tally.largest_prefixes()
    lines = [
        f"{go_quote(one.name)}: {one.keys} keys, about {format_mib(one.live_bytes)}"
        for one in largest
    ]
    owned = [one for one in largest if await is_of_kubernetes(session, one.name)]
    if owned:
        names = ", ".join(go_quote(one.name) for one in owned)
        lines.append(f"Kubernetes owns {names}: delete such objects only with kubectl")
    return Contents([*lines, MORE], bool(owned) and owned[0] is largest[0])


async def is_of_kubernetes(session: Session, prefix: bytes) -> bool:
    """Whether kube-apiserver has written a prefix, judged by its name or its first value."""
    if prefix.startswith(_CORE_RESOURCES):
        return True
    with suppress(EtcdError, CommandFailed):
        client = await session.client()
        with session.limit():
            found = await client.range(*prefix_range(prefix), limit=1, serializable=True)
        return any(
            kv.key.startswith(b"/") and (is_kubernetes(kv.value) or kv.value.startswith(ENCRYPTED))
            for kv in found
        )
    return False


async def _measure(session: Session) -> Measurement | None:
    """None if the keys cannot be read, or not in time."""
    with suppress(EtcdError, CommandFailed):
        await session.client()  # it has to be opened outside of any cancel scope
        with trio.move_on_after(READ_SECONDS), Progress(session.console) as progress:
            return await measure(
                session, PrefixTree(), lambda _, done, total: progress.reach(MEASURING, done, total)
            )
    return None
