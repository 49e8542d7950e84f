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
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.errors import TimedOut
from trioetcd.wire.net.network import BadURL, Network, parse_url
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.tls.factory import ClientTLS


class CannotJoin(Exception):
    """No member responds, or the cluster is not the one in --initial-cluster."""


@dataclass(frozen=True)
class Joining:
    """The cluster that a new member joins, and its own place in it."""

    cluster_id: int
    own: Member
    others: tuple[Member, ...]


async def find_cluster(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    name: str,
    configured: Mapping[str, Sequence[str]],
    election_timeout: float,
) -> Joining:
    """Ask the members that --initial-cluster describes, one after the other.

    Raises:
        CannotJoin: no member responds, or the cluster is another one.
    """
    urls = sorted(url for other, some in configured.items() if other != name for url in some)
    timeouts = PeerTimeouts(election_timeout)
    for url in urls:
        response = await ask_members(network, tls, rng, url, timeouts.connect + timeouts.request)
        if response is not None:
            return _assign(response, name, configured)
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
    """Ask the member at a peer URL for its cluster; None if it does not respond in time."""
    from trioetcd.wire.grpc.client.channel import ChannelOptions, open_channel

    options = ChannelOptions(connect_seconds=timeout)
    response = None
    try:
        address = parse_url(url)
    except BadURL:
        return None
    used = tls if address.secure else None
    async with open_channel(network, address, rng, tls=used, options=options) as channel:
        try:
            data = await channel.unary(MEMBERS, b"", timeout=timeout)
            response = etcdserverpb.MemberListResponse.FromString(data)
        except TimedOut:
            return None  # an etcd member would have refused the call at once
        except (EtcdError, OSError, DecodeError, trio.BrokenResourceError):
            pass
    if response is not None:
        return response
    # Imported on demand: most clusters have no etcd members.
    from trioetcd.server.peer.rafthttp.client import Dialer
    from trioetcd.server.peer.rafthttp.rpcs import ask_etcd_members

    return await ask_etcd_members(Dialer(network, tls), url, timeout)


def _assign(
    response: etcdserverpb.MemberListResponse, name: str, configured: Mapping[str, Sequence[str]]
) -> Joining:
    """Match the members in --initial-cluster with those of the cluster, by peer URLs."""
    actual = [
        Member(one.ID, tuple(one.peerURLs), one.isLearner, one.name, tuple(one.clientURLs))
        for one in response.members
    ]
    if len(actual) != len(configured):
        raise CannotJoin(f"error validating peerURLs {_show(actual)}: member count is unequal")
    found: dict[str, Member] = {}
    for member_name, urls in configured.items():
        matching = [one for one in actual if _addresses(one.peer_urls) == _addresses(urls)]
        if not matching:
            raise CannotJoin(
                f"error validating peerURLs {_show(actual)}: "
                "unmatched member while checking PeerURLs"
            )
        found[member_name] = matching[0]
    own = found[name]
    others = tuple(one for one in actual if one.id != own.id)
    return Joining(response.header.cluster_id, own, others)


def _addresses(urls: Iterable[str]) -> list[str]:
    return sorted(map(canonical_url, urls))


def _show(members: Iterable[Member]) -> str:
    return ", ".join(f"{one.id:x}: {','.join(one.peer_urls)}" for one in members)
