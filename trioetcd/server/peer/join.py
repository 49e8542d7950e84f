"""Finds the members of a running cluster that this member joins, and its own id among them.

Source: etcd server/etcdserver/cluster_util.go (getClusterFromRemotePeers),
api/membership/cluster.go (ValidateClusterAndAssignIDs).
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.urls import canonical_url
from trioetcd.server.peer.protocol import MEMBERS
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.net.network import BadURL, Network, parse_url
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.tls.factory import ClientTLS

ASK_SECONDS = 5.0  # for one member to answer


class CannotJoin(Exception):
    """No member answers, or the cluster is not the one in --initial-cluster."""


@dataclass(frozen=True)
class Joining:
    """What a joining member begins with."""

    cluster_id: int
    own: Member
    others: tuple[Member, ...]


async def find_cluster(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    name: str,
    described: Mapping[str, Sequence[str]],
) -> Joining:
    """Ask the members that --initial-cluster describes, one after the other.

    Raises:
        CannotJoin: no member answers, or the cluster is another one.
    """
    urls = sorted(url for other, some in described.items() if other != name for url in some)
    for url in urls:
        answer = await ask_members(network, tls, rng, url, ASK_SECONDS)
        if answer is not None:
            return _assign(answer, name, described)
    raise CannotJoin(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from "
        "the given URLs"
    )


async def ask_members(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    url: str,
    timeout: float,  # noqa: ASYNC109
) -> etcdserverpb.MemberListResponse | None:
    """Ask the member at a peer URL for its cluster; None if it does not answer in time."""
    from trioetcd.wire.grpc.client.channel import ChannelOptions, open_channel

    options = ChannelOptions(connect_seconds=timeout)
    answer = None
    try:
        address = parse_url(url)
    except BadURL:
        return None
    used = tls if address.secure else None
    async with open_channel(network, address, rng, tls=used, options=options) as channel:
        try:
            data = await channel.unary(MEMBERS, b"", timeout=timeout)
            answer = etcdserverpb.MemberListResponse.FromString(data)
        except (EtcdError, OSError, DecodeError, trio.BrokenResourceError):
            pass
    if answer is not None:
        return answer
    # Imported on demand: most clusters have no members of etcd.
    from trioetcd.server.peer.rafthttp.client import dialler_for
    from trioetcd.server.peer.rafthttp.rpcs import ask_etcd_members

    return await ask_etcd_members(dialler_for(network, tls), url, timeout)


def _assign(
    answer: etcdserverpb.MemberListResponse, name: str, described: Mapping[str, Sequence[str]]
) -> Joining:
    """Match the members in --initial-cluster with those of the cluster, by peer URLs."""
    there = [
        Member(one.ID, tuple(one.peerURLs), one.isLearner, one.name, tuple(one.clientURLs))
        for one in answer.members
    ]
    if len(there) != len(described):
        raise CannotJoin(f"error validating peerURLs {_show(there)}: member count is unequal")
    found: dict[str, Member] = {}
    for called, urls in described.items():
        matching = [one for one in there if _addresses(one.peer_urls) == _addresses(urls)]
        if not matching:
            raise CannotJoin(
                f"error validating peerURLs {_show(there)}: "
                "unmatched member while checking PeerURLs"
            )
        found[called] = matching[0]
    own = found[name]
    others = tuple(one for one in there if one.id != own.id)
    return Joining(answer.header.cluster_id, own, others)


def _addresses(urls: Iterable[str]) -> list[str]:
    return sorted(map(canonical_url, urls))


def _show(members: Iterable[Member]) -> str:
    return ", ".join(f"{one.id:x}: {','.join(one.peer_urls)}" for one in members)
