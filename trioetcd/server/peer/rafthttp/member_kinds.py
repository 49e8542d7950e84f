"""Knows which members run etcd and which run trioetcd.

A member's requests show it.  A member that sends none is asked: both answer `GET /raft/probing`,
trioetcd with a header of its own, and with 404 in its first release.

The protocol for etcd members is imported when it is needed: most clusters have none.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.cluster.formats import FORMAT
from trioetcd.actors.cluster.versions import parse_version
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
        self._releases: dict[NodeID, str] = {}  # of the etcd members
        self._dialler: Dialler | None = None

    def etcd_release(self, peer: NodeID) -> str:
        """The release of etcd that a member runs; empty for trioetcd, or if it is not known."""
        return self._releases.get(peer, "")

    def note(self, peer: NodeID, etcd_release: str) -> bool:
        """Record what a member runs; return whether that has changed."""
        before = self._releases.pop(peer, "")
        if etcd_release:
            self._releases[peer] = etcd_release
        return etcd_release != before

    async def ask(self, urls: Sequence[str]) -> str | None:
        """Return the `etcd_release` of the member at these URLs; None if there is no answer."""
        from trioetcd.server.peer.rafthttp.http_client import BROKEN, FORMAT_HEADER

        with trio.move_on_after(ASK_SECONDS):
            for url in urls:
                with suppress(*BROKEN, BadURL, ValueError, KeyError, TypeError):
                    answer = await self.dialler.ask(url, "GET", "/raft/probing")
                    if answer.status != 200 or FORMAT_HEADER in answer.headers:
                        return ""
                    answer = await self.dialler.ask(url, "GET", "/version")
                    release: str = json.loads(answer.body)["etcdserver"]
                    parse_version(release)
                    return release
        return None

    def link(self, peer: NodeID, urls: Sequence[str], traffic: Traffic) -> EtcdLink:
        from trioetcd.server.peer.rafthttp.http_client import Caller
        from trioetcd.server.peer.rafthttp.link import EtcdLink

        around = self._around
        caller = Caller(around.own, around.own_urls, around.cluster_id, around.release, FORMAT)
        return EtcdLink(peer, urls, self.etcd_release(peer), around, caller, self.dialler, traffic)

    @property
    def dialler(self) -> Dialler:
        """Made at first use: most clusters never need it."""
        if self._dialler is None:
            from trioetcd.server.peer.rafthttp.http_client import dialler_for

            self._dialler = dialler_for(self._around.network, self._around.tls)
        return self._dialler
