"""Asks voters which other voters they reach.  `can_stop.link` judges their responses."""

from contextlib import suppress
from functools import partial

from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.monitor.cluster_facts import MemberFacts, Program
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import monitorpb
from trioetcd.wire.support.fan_out import ask_all


async def add_links(session: Session, voters: list[MemberFacts]) -> None:
    asked = [one for one in voters if one.program is not Program.ETCD]
    await ask_all(asked, partial(_ask, session))
    session.silent.clear()


async def _ask(session: Session, one: MemberFacts) -> None:
    with suppress(EtcdError, CommandFailed):  # its links then count as unknown
        request, kind = monitorpb.ProbeVotersRequest(), monitorpb.ProbeVotersResponse
        probe = await session.call_at(one.endpoint, "/monitorpb.Monitor/ProbeVoters", request, kind)
        if one.has_sent(probe.header):
            one.probed_peers = frozenset(probe.reached)
