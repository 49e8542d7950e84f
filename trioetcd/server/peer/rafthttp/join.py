"""Asks an etcd member for the members of its cluster.

Source: etcd server/etcdserver/cluster_util.go (getClusterFromRemotePeers).
"""

from __future__ import annotations

import json

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.server.peer.rafthttp.http_client import BROKEN, Dialler
from trioetcd.wire.net.network import BadURL
from trioetcd.wire.pb import etcdserverpb


async def ask_etcd_members(
    dialler: Dialler,
    url: str,
    timeout: float,  # noqa: ASYNC109
) -> etcdserverpb.MemberListResponse | None:
    """Return None if it does not answer in time."""
    with trio.move_on_after(timeout):
        try:
            answer = await dialler.ask(url, "GET", "/members")
            cluster_id = int(answer.headers[b"x-etcd-cluster-id"], 16)
            members = [
                Member.from_json(json.dumps(one).encode()) for one in json.loads(answer.body)
            ]
        except (*BROKEN, BadURL, ValueError, KeyError, TypeError):
            return None
        return etcdserverpb.MemberListResponse(
            header=etcdserverpb.ResponseHeader(cluster_id=cluster_id),
            members=[member.to_message() for member in members],
        )
    return None
