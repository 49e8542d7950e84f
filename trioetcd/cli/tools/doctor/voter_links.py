"""Asks voters which other voters they reach.  `can_stop.link` judges their responses."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial

from trioetcd.cli.ctl.session import Session, connect
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.monitor.cluster_facts import MemberFacts, Program
from trioetcd.server.peer.protocol import CONNECTED
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb, monitorpb
from trioetcd.wire.support.fan_out import ask_all


async def add_links(session: Session, voters: list[MemberFacts]) -> None:
    asked = [one for one in voters if one.program is not Program.ETCD]
    await ask_all(asked, partial(_ask, session))
    session.silent.clear()


async def _ask(session: Session, one: MemberFacts) -> None:
    with suppress(EtcdError, CommandFailed):  # releases up to 0.10.0 lack this call
        request, kind = monitorpb.ProbeVotersRequest(), monitorpb.ProbeVotersResponse
        probe = await session.call_at(one.endpoint, "/monitorpb.Monitor/ProbeVoters", request, kind)
        if one.has_sent(probe.header):
            one.probed_peers = frozenset(probe.reached)
            return
    if one.metrics is None:  # as under --listen-client-http-urls
        await ask_all(
            one.peer_urls,
            partial(_ask_peer_port, session, one),
            ignoring=(EtcdError, CommandFailed),
            until=lambda _: one.connected_peers is not None,
        )


async def _ask_peer_port(session: Session, one: MemberFacts, url: str) -> None:
    """The call needs no user, but the port may refuse this client's certificate."""
    access = replace(session.access, user="", password="", token="")
    request, kind = etcdserverpb.MemberListRequest(), etcdserverpb.MemberListResponse
    with session.limit(endpoint=url):
        async with connect(access, [url], session.network) as client:
            answer = await client.call(CONNECTED, request, kind)
    if one.has_sent(answer.header):
        one.connected_peers = frozenset(member.ID for member in answer.members)
