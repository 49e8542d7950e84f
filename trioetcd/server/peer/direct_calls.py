"""Requests to a peer URL over a connection of their own, for a member that may have no links yet.

Source: etcd server/etcdserver/cluster_util.go (getClusterFromRemotePeers).
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from functools import partial

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.view import ClusterView
from trioetcd.server.peer.protocol import CONNECTED, MEMBERS, STANDING, Introduction, is_removal
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.client.errors import CallReset, NotGRPC, TimedOut, Unavailable, Unreachable
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import BadURL, LookupFailed, Network, look_up, parse_url
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.fan_out import ask_all
from trioetcd.wire.tls.factory import ClientTLS

ONLY_HTTP1 = (
    "the peer URL responds to HTTP/1.1 but not to gRPC, which members need: a reverse proxy in "
    "front of it must forward TCP, or gRPC over HTTP/2"
)
_FAILURES = (EtcdError, OSError, DecodeError, trio.BrokenResourceError)


class NoResponse(Exception):
    """No member has responded at a peer URL; the message says what has happened instead."""


@dataclass(frozen=True)
class PeerReport:
    """The response of a member at its peer URLs."""

    error: str = ""  # why there is none
    connected: frozenset[int] | None = None  # the members that it reaches; None: it does not tell


async def ask_members(
    network: Network, tls: ClientTLS | None, rng: random.Random, url: str, seconds: float
) -> ClusterView:
    """Ask the member at a peer URL for its cluster.  Raises NoResponse."""
    try:
        return await _call_for_members(network, tls, rng, url, MEMBERS, seconds)
    except (BadURL, LookupFailed, TimedOut) as error:
        raise NoResponse(
            str(error)
        ) from error  # an etcd member would have refused the call at once
    except _FAILURES as error:
        # Imported on demand: most clusters have no etcd members.
        from trioetcd.server.peer.rafthttp.client import Dialer
        from trioetcd.server.peer.rafthttp.rpcs import ask_etcd_members

        if response := await ask_etcd_members(Dialer(network, tls), url, seconds):
            return ClusterView.from_message(response)
        is_proxy = _lacks_grpc(error) and await passes_only_http1(network, tls, rng, url, seconds)
        raise NoResponse(ONLY_HTTP1 if is_proxy else str(error) or repr(error)) from error


async def ask_reports(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    members: Iterable[Member],
    cluster_id: int,
    seconds: float,
) -> dict[Member, PeerReport]:
    """Ask all these members at once, at all their peer URLs, which members they reach."""
    members = list(members)
    urls = (url for member in members for url in member.peer_urls)
    at_url = await ask_all(urls, partial(_report_at, network, tls, rng, cluster_id, seconds))
    return {
        member: min(map(at_url.__getitem__, member.peer_urls), key=lambda one: bool(one.error))
        for member in members
    }


async def _report_at(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    cluster_id: int,
    seconds: float,
    url: str,
) -> PeerReport:
    try:
        view = await _call_for_members(network, tls, rng, url, CONNECTED, seconds)
        report = PeerReport(connected=frozenset(one.id for one in view.members))
    except (BadURL, LookupFailed, TimedOut) as error:
        return PeerReport(str(error))
    except _FAILURES as error:  # etcd and release 0.2 lack that RPC
        if _lacks_grpc(error) and await passes_only_http1(network, tls, rng, url, seconds):
            return PeerReport(ONLY_HTTP1)
        try:
            view, report = await ask_members(network, tls, rng, url, seconds), PeerReport()
        except NoResponse as failure:
            return PeerReport(str(failure))
    return report if view.cluster_id == cluster_id else PeerReport("cluster ID mismatch")


class ReplicaCheck(Enum):
    """What a voter makes of a replica's data."""

    ACCEPTED = "accepted"  # the voter has the replica's writes
    REMOVED = "removed"  # and its removal
    FOREIGN = "foreign"


async def check_replica(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    url: str,
    caller: Introduction,
    seconds: float,
) -> ReplicaCheck | None:
    """Have the voter at a peer URL check a replica's standing; None if it does not respond."""
    try:
        await _call(network, tls, rng, url, STANDING, seconds, caller.headers())
    except EtcdError as error:
        if is_removal(error):
            return ReplicaCheck.REMOVED
        if error.status in (Status.FAILED_PRECONDITION, Status.UNIMPLEMENTED):  # the latter: 0.3
            return ReplicaCheck.FOREIGN
        return None
    except (BadURL, *_FAILURES):
        return None
    return ReplicaCheck.ACCEPTED


async def passes_only_http1(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    url: str,
    timeout: float,  # noqa: ASYNC109
) -> bool:
    """Whether a trioetcd member responds at this peer URL to HTTP/1.1, and not to gRPC."""
    from trioetcd.server.peer.rafthttp.client import BROKEN, FORMAT_HEADER, Dialer

    is_trioetcd = False
    with suppress(BadURL, *BROKEN), trio.move_on_after(timeout):
        response = await Dialer(network, tls).request(url, "GET", "/raft/probing")
        is_trioetcd = FORMAT_HEADER in response.headers or response.status == 404  # 404: a lobby
    try:
        if is_trioetcd:
            await _call_for_members(network, tls, rng, url, MEMBERS, timeout)
    except _FAILURES as error:
        return _lacks_grpc(error)
    return False


def _lacks_grpc(error: Exception) -> bool:
    """Whether something has accepted the connection, and has not responded in gRPC."""
    is_foreign = isinstance(error, Unavailable | CallReset | NotGRPC)
    return is_foreign and not isinstance(error, Unreachable)


async def _call_for_members(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    url: str,
    path: str,
    timeout: float,  # noqa: ASYNC109
) -> ClusterView:
    """Raises BadURL, or one of _FAILURES."""
    data = await _call(network, tls, rng, url, path, timeout)
    return ClusterView.from_message(etcdserverpb.MemberListResponse.FromString(data))


async def _call(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    url: str,
    path: str,
    timeout: float,  # noqa: ASYNC109
    headers: Headers = (),
) -> bytes:
    """Call a trioetcd member; `timeout` excludes the lookup.  Raises BadURL or _FAILURES."""
    from trioetcd.wire.grpc.client.channel import ChannelOptions, open_channel

    address = parse_url(url)
    await look_up(network, address)
    options = ChannelOptions(connect_seconds=timeout)
    used = tls if address.secure else None
    async with open_channel(network, address, rng, tls=used, options=options) as channel:
        try:
            return await channel.unary(path, b"", metadata=headers, timeout=timeout)
        except _FAILURES as error:
            failure = error
    raise failure  # outside the channel's nursery, which would wrap it in a group
