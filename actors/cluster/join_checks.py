"""Checks of a member that joins with `--join`, against the member list of its cluster.  Pure."""

from collections.abc import Collection, Sequence

from trioetcd.actors.cluster.change_checks import MAX_REPLICAS
from trioetcd.actors.cluster.initial_cluster import InitialCluster
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.urls import canonical_url, is_local_url, share_url
from trioetcd.actors.cluster.view import ClusterView


class JoinRefused(Exception):
    """The member's settings do not fit the cluster; the message names the remedy."""


def check_peer_urls(members: Sequence[Member], peer_urls: Collection[str]) -> None:
    """Check that members on other machines would not dial themselves at `peer_urls`.

    Raises:
        JoinRefused: they would.
    """
    theirs = [url for member in members if member.is_started for url in member.peer_urls]
    if all(map(is_local_url, peer_urls)) and not any(map(is_local_url, theirs)):
        raise JoinRefused(
            f"the other members cannot reach {','.join(peer_urls)}: set "
            "--initial-advertise-peer-urls to an address of this machine in their network"
        )


def predecessors(members: Sequence[Member], own: Member, *, replace: bool) -> list[Member]:
    """The members that have to be removed before `own` is added, provided that they are down.

    These are the member that `replace` names, replicas with the name or a peer URL of `own`, and
    what unfinished joins have left.  Their ids are not used again: they may have voted, or
    acknowledged entries, with a disk that is gone.
    `own.id` is that of an unfinished join in this data directory, or 0.

    Raises:
        JoinRefused: the name or a peer URL belongs to a member that has to stay.
    """
    found = []
    for member in members:
        has_name, has_url = member.name == own.name, share_url(member.peer_urls, own.peer_urls)
        if member.is_replica or not member.is_started:
            if has_url or member.id == own.id or (has_name and member.is_replica):
                found.append(member)
        elif has_name and (replace or (has_url and member.is_learner)):
            found.append(member)
        elif has_name:
            raise JoinRefused(
                f"the cluster already has a member named {own.name!r} ({member.id:x}): choose "
                "another --name, correct --data-dir, or add --replace if its data are lost"
            )
        elif has_url:
            raise JoinRefused(
                f"member {member.name!r} ({member.id:x}) already has the peer URL "
                f"{','.join(member.peer_urls)}: correct --initial-advertise-peer-urls, or, to "
                "replace that member, use its --name and add --replace"
            )
    if sum(member.is_started and not member.is_replica for member in found) > 1:
        raise JoinRefused(
            f"several members are named {own.name!r}: remove the lost one with `member remove`, "
            "and choose another --name"
        )
    return found


def displaced_replicas(members: Sequence[Member], connected: Collection[int]) -> list[Member]:
    """At the limit of replicas, the oldest one that is down, which makes way for a new one."""
    replicas = sorted((one for one in members if one.is_replica), key=lambda one: one.id)
    down = [one for one in replicas if one.id not in connected]
    return down[:1] if len(replicas) >= MAX_REPLICAS else []


def awaited_voter(members: Sequence[Member], peer_urls: Collection[str]) -> Member | None:
    """The member at these URLs, if `member add` has made it the second voter and it has never run.

    Such a cluster has no quorum that could remove it.  Its id is safe to take: every quorum
    includes the other voter, which remembers all votes and entries.
    """
    voters = [member for member in members if not member.is_learner]
    unstarted = [voter for voter in voters if not voter.is_started]
    awaited = [voter for voter in unstarted if share_url(voter.peer_urls, peer_urls)]
    return awaited[0] if len(voters) == 2 and len(awaited) == 1 else None


def differences(view: ClusterView, configured: InitialCluster, name: str) -> str:
    """How `--initial-cluster` of the member `name` differs from a running cluster, in etcd's words.

    Replicas come and go, so they may be left out.
    Source: etcd server/etcdserver/api/membership/cluster.go (ValidateClusterAndAssignIDs).
    """
    members = [one for one in view.members if not one.is_replica]
    replicas = [_addresses(one.peer_urls) for one in view.members if one.is_replica]
    listed = [
        _addresses(urls)
        for other, urls in configured.items()
        if other == name or _addresses(urls) not in replicas
    ]
    if sorted(listed) == sorted(_addresses(one.peer_urls) for one in members):
        return ""
    shown = ", ".join(f"{one.id:x}: {','.join(one.peer_urls)}" for one in members)
    if len(listed) != len(members):
        return f"error validating peerURLs {shown}: member count is unequal"
    return f"error validating peerURLs {shown}: unmatched member while checking PeerURLs"


def _addresses(urls: Collection[str]) -> list[str]:
    return sorted(map(canonical_url, urls))
