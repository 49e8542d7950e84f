"""Finds the members of a running cluster that this member joins, and its own id among them.

Source: etcd server/etcdserver/cluster_util.go (getClusterFromRemotePeers),
api/membership/cluster.go (ValidateClusterAndAssignIDs).
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.urls import canonical_url
from trioetcd.server.peer.protocol import CONNECTED, MEMBERS, STANDING, Introduction, is_removal
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.client.errors import CallReset, NotGRPC, TimedOut, Unavailable, Unreachable
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import BadURL, LookupFailed, Network, look_up, parse_url
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.tls.factory import ClientTLS

ONLY_HTTP1 = (
    "the peer URL responds to HTTP/1.1 but not to gRPC, which members need: a reverse proxy in "
    "front of it must forward TCP, or gRPC over HTTP/2"
)
_FAILURES = (EtcdError, OSError, DecodeError, trio.BrokenResourceError)


class CannotJoin(Exception):
    """No member responds, or the cluster does not accept this one."""


class JoinStalled(CannotJoin):
    """An obstacle has lasted too long, and may still pass."""


@dataclass(frozen=True)
class Joining:
    """The cluster that a new member joins, and its own place in it."""

    cluster_id: int
    member_id: int
    has_started: bool = False  # the cluster has seen this member run, so it has lost its data


def already_bootstrapped(member_id: int) -> str:
    """Why a member without data abstains; it begins with etcd's words."""
    return f"member {member_id:x} has already been bootstrapped, but its data directory is empty"


@dataclass(frozen=True)
class PeerReport:
    """The response of a member at its peer URLs."""

    error: str = ""  # why there is none
    connected: frozenset[int] | None = None  # the members that it reaches; None: it does not tell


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
    refusal = None
    for url in urls:
        response = await ask_members(network, tls, rng, url, timeouts.connect + timeouts.request)
        if response is not None:
            try:
                return _assign(response, name, configured)
            except CannotJoin as error:  # that member may not have applied the addition yet
                refusal = refusal or error
    raise refusal or CannotJoin(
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
    try:
        return await _call_for_members(network, tls, rng, url, MEMBERS, timeout)
    except (BadURL, LookupFailed, TimedOut):
        return None  # an etcd member would have refused the call at once
    except _FAILURES:
        pass
    # Imported on demand: most clusters have no etcd members.
    from trioetcd.server.peer.rafthttp.client import Dialer
    from trioetcd.server.peer.rafthttp.rpcs import ask_etcd_members

    return await ask_etcd_members(Dialer(network, tls), url, timeout)


async def ask_reports(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    members: Iterable[Member],
    cluster_id: int,
    timeout: float,  # noqa: ASYNC109
) -> dict[Member, PeerReport]:
    """Ask all these members at once, at all their peer URLs, which members they reach."""
    reports = {member: PeerReport("i/o timeout") for member in members}

    async def ask(url: str) -> PeerReport:
        response: etcdserverpb.MemberListResponse | None
        try:
            response = await _call_for_members(network, tls, rng, url, CONNECTED, timeout)
            report = PeerReport(connected=frozenset(one.ID for one in response.members))
        except (BadURL, *_FAILURES) as error:
            if _lacks_grpc(error) and await passes_only_http1(network, tls, rng, url, timeout):
                return PeerReport(ONLY_HTTP1)
            response, report = await ask_members(network, tls, rng, url, timeout), PeerReport()
            if response is None:
                return PeerReport(str(error) or repr(error))
        is_ours = response.header.cluster_id == cluster_id
        return report if is_ours else PeerReport("cluster ID mismatch")

    async def note(member: Member, url: str) -> None:
        report = PeerReport("i/o timeout")
        try:
            await look_up(network, parse_url(url))  # slow DNS must not make a member seem down
        except (BadURL, LookupFailed) as error:
            report = PeerReport(str(error))
        else:
            with trio.move_on_after(timeout):
                report = await ask(url)
        if reports[member].error:
            reports[member] = report

    async with trio.open_nursery() as nursery:
        for member in reports:
            for url in member.peer_urls:
                nursery.start_soon(note, member, url)
    return reports


class Verdict(Enum):
    ACCEPTED = "accepted"  # the voter has the replica's writes
    REMOVED = "removed"  # and its removal
    FOREIGN = "foreign"


async def ask_about_replica(
    network: Network,
    tls: ClientTLS | None,
    rng: random.Random,
    url: str,
    caller: Introduction,
    timeout: float,  # noqa: ASYNC109
) -> Verdict | None:
    """What the voter at a peer URL makes of a replica's standing; None: no answer."""
    try:
        await _call(network, tls, rng, url, STANDING, timeout, caller.headers())
    except EtcdError as error:
        if is_removal(error):
            return Verdict.REMOVED
        if error.status in (Status.FAILED_PRECONDITION, Status.UNIMPLEMENTED):  # the latter: 0.3
            return Verdict.FOREIGN
        return None
    except (BadURL, *_FAILURES):
        return None
    return Verdict.ACCEPTED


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
) -> etcdserverpb.MemberListResponse:
    """Raises BadURL, or one of _FAILURES."""
    data = await _call(network, tls, rng, url, path, timeout)
    return etcdserverpb.MemberListResponse.FromString(data)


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


def _assign(
    response: etcdserverpb.MemberListResponse, name: str, configured: Mapping[str, Sequence[str]]
) -> Joining:
    """Match the members in --initial-cluster with those of the cluster, by peer URLs."""
    actual = [Member.from_message(one) for one in response.members]
    if (own := started_member(actual, name, configured[name])) is not None:
        return Joining(response.header.cluster_id, own.id, has_started=True)
    # Replicas come and go, so they may be left out.
    replicas = [_addresses(one.peer_urls) for one in actual if one.is_replica]
    actual = [one for one in actual if not one.is_replica]
    configured = {
        other: urls
        for other, urls in configured.items()
        if other == name or _addresses(urls) not in replicas
    }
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
    return Joining(response.header.cluster_id, found[name].id, found[name].has_published)


def started_member(members: Iterable[Member], name: str, urls: Iterable[str]) -> Member | None:
    """The member that has run with this name and these peer URLs."""
    wanted = name, _addresses(urls)
    started = (one for one in members if one.has_published)
    return next((one for one in started if (one.name, _addresses(one.peer_urls)) == wanted), None)


def _addresses(urls: Iterable[str]) -> list[str]:
    return sorted(map(canonical_url, urls))


def _show(members: Iterable[Member]) -> str:
    return ", ".join(f"{one.id:x}: {','.join(one.peer_urls)}" for one in members)
