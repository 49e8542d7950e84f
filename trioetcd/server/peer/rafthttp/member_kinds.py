"""Knows which members run etcd and which run trioetcd.

A member's requests show it.  A member that sends none is asked: both answer `GET /raft/probing`,
trioetcd with a header of its own, and with 404 in its first release.

The protocol for etcd members is imported when it is needed: most clusters have none.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.formats import FORMAT
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.peer.link import LinkSettings
from trioetcd.server.peer.traffic import Traffic
from trioetcd.wire.net.network import BadURL

if TYPE_CHECKING:
    from trioetcd.server.peer.rafthttp.http_client import Dialler
    from trioetcd.server.peer.rafthttp.link import EtcdLink

ASK_SECONDS = 1.0


class Kinds:
    def __init__(self, around: LinkSettings) -> None:
        self._around = around
        self._etcd: set[NodeID] = set()
        self._dialler: Dialler | None = None

    def is_etcd(self, peer: NodeID) -> bool:
        return peer in self._etcd

    def note(self, peer: NodeID, *, is_etcd: bool) -> bool:
        """Record a member's kind; return whether it has changed."""
        if is_etcd == (peer in self._etcd):
            return False
        if is_etcd:
            self._etcd.add(peer)
        else:
            self._etcd.discard(peer)
        return True

    async def ask(self, urls: Sequence[str]) -> bool | None:
        """Return whether an etcd member runs at these URLs; None if there is no answer."""
        from trioetcd.server.peer.rafthttp.http_client import BROKEN, FORMAT_HEADER

        with trio.move_on_after(ASK_SECONDS):
            for url in urls:
                try:
                    answer = await self.dialler.ask(url, "GET", "/raft/probing")
                except (*BROKEN, BadURL):
                    continue
                return answer.status == 200 and FORMAT_HEADER not in answer.headers
        return None

    def link(self, peer: NodeID, urls: Sequence[str], traffic: Traffic) -> EtcdLink:
        from trioetcd.server.peer.rafthttp.http_client import Caller
        from trioetcd.server.peer.rafthttp.link import EtcdLink

        around = self._around
        caller = Caller(around.own, around.own_urls, around.cluster_id, around.release, FORMAT)
        return EtcdLink(peer, urls, around, caller, self.dialler, traffic)

    @property
    def dialler(self) -> Dialler:
        """Made at first use: most clusters never need it."""
        if self._dialler is None:
            from trioetcd.server.peer.rafthttp.http_client import dialler_for

            self._dialler = dialler_for(self._around.network, self._around.tls)
        return self._dialler
