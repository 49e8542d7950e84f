"""The steps by which a member enters its cluster: finding its place, publishing, promotion.

Source: etcd server/etcdserver/bootstrap.go (bootstrapNewClusterNoWAL), cluster_util.go
(isMemberBootstrapped), server.go (publishV3).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace

import trio

from trioetcd.actors.cluster.initial_cluster import BadInitialCluster, check_founders
from trioetcd.actors.cluster.member import Member, cluster_id
from trioetcd.actors.cluster.urls import BadURL
from trioetcd.actors.kernel import ActorStopped
from trioetcd.server.api.services.cluster import ClusterService
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.components import Components, Seams
from trioetcd.server.node.duties.cluster_version import attributes, may_hold_3_4
from trioetcd.server.node.ports import ServeLobby, lobby_answers
from trioetcd.server.peer.join import (
    CannotJoin,
    Joining,
    JoinStalled,
    ask_members,
    ask_reports,
    find_cluster,
    started_member,
)
from trioetcd.server.peer.lobby import Lobby
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.server.storage.recovery import (
    IdsLost,
    StartError,
    VotersMayRun,
    first_members,
    has_joined,
)
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.log import Log

PUBLISH_RETRY = 1.0  # seconds between attempts to publish, or to be promoted
LEADERLESS_SECONDS = 10.0  # without a leader at startup; then a warning is logged, repeatedly


async def find_place(settings: NodeSettings, seams: Seams, log: Log) -> Joining | None:
    """The running cluster that a member without data joins; None if it founds one.

    Raises:
        StartError: the member cannot join, or must not begin a cluster.
    """
    network, tls, rng = seams.network, seams.peer_tls, seams.rng
    if settings.join:
        return await request_place(settings, seams, log)
    if settings.replace:
        raise StartError("--replace needs --join, with the client URL of another member")
    if not settings.joins:
        return await _find_earlier_self(settings, seams)
    try:
        members, timeout = settings.bootstrap_cluster, settings.election_timeout
        return await find_cluster(network, tls, rng, settings.name, members, timeout)
    except CannotJoin as error:
        raise StartError(str(error)) from error


def uses_lobby(settings: NodeSettings) -> bool:
    """Whether a member without data must look for its cluster before it may found one."""
    is_alone = [*settings.bootstrap_cluster] == [settings.name]
    is_first = settings.joinable and is_alone and not (settings.joins or settings.replace)
    return not settings.join and (bool(settings.founders) or is_first)


async def wait_in_lobby(
    settings: NodeSettings,
    seams: Seams,
    log: Log,
    serve: ServeLobby,
    join: Callable[[NodeSettings], Awaitable[Joining]],
    *,
    is_rejoining: bool = False,
) -> tuple[NodeSettings, Joining | None]:
    """Like `find_place`, for a member that `uses_lobby`; `is_rejoining` after an unfinished join.

    `join` gets the settings with the cluster's peer URLs as `join`; these are then returned.

    Raises:
        StartError: the settings do not fit each other, or the cluster.
    """
    try:
        check_founders(settings.founders, settings.name, settings.peer_urls)
    except (BadInitialCluster, BadURL) as error:
        raise StartError(str(error)) from error
    founders, timeouts = first_members(settings), PeerTimeouts(settings.election_timeout)
    founder = None if is_rejoining else founders.get(settings.name)
    lobby = Lobby(settings.name, founders, seams.network, seams.peer_tls, seams.rng, timeouts, log)
    async with serve(lobby_answers(lobby.registry, seams.unix_seconds)):
        while seen := await lobby.find_cluster(may_found=founder is not None):
            if founder is not None and all(one.awaits(founder.id) for one in seen):
                break  # the others have founded it a moment earlier
            known = [started_member(one.members, settings.name, settings.peer_urls) for one in seen]
            own, must_ask = known[0], is_rejoining or settings.replica
            if own is not None and all(known) and not (own.is_learner or must_ask):
                return settings, Joining(seen[0].cluster_id, own.id, has_started=True)
            if not settings.founders:
                raise StartError(
                    "members of a running cluster call this one, which has no data: correct "
                    "--data-dir, or give --join and --replace instead of founding a second cluster"
                )
            members = [member for one in seen for member in one.members]
            joining = with_members_to_join(settings, seams, members)
            try:
                return joining, await join(joining)
            except StartError as error:
                if not isinstance(error.__cause__, JoinStalled):
                    raise
                log.warning("waiting to join the cluster", reason=str(error))
    return settings, None


def with_members_to_join(
    settings: NodeSettings, seams: Seams, members: Iterable[Member]
) -> NodeSettings:
    voters = [member for member in members if not member.is_learner]
    urls = {
        url: None for voter in voters for url in voter.peer_urls if url not in settings.peer_urls
    }
    tls = None if seams.peer_tls is None else seams.peer_tls.settings
    return replace(
        settings,
        join=tuple(urls) or settings.peer_urls,
        join_tls=tls,
        join_user="",
        join_password="",
    )


async def request_place(
    settings: NodeSettings, seams: Seams, log: Log, earlier: int = 0
) -> Joining:
    """Have this member added by `join`; `earlier` is the id from an unfinished attempt.

    Raises:
        StartError: the member cannot join.
    """
    from trioetcd.server.node.joining.join_request import request_join  # loads the whole client

    try:
        return await request_join(settings, seams, log, earlier)
    except CannotJoin as error:
        raise StartError(str(error)) from error


async def _find_earlier_self(settings: NodeSettings, seams: Seams) -> Joining | None:
    """The place of a first member without data, if it has been part of its cluster before.

    A member that voted and acknowledged entries, and then lost its disk, must not begin again under
    its old id: it could vote twice in one term, and a majority could lose acknowledged entries.
    Only the other members can know.  At a cluster's first startup none of them responds, or none
    has seen this member start.  Those that call later are asked then (`healing/origins.py`).
    """
    members = first_members(settings)
    cluster = cluster_id(member.id for member in members.values())
    own = members.pop(settings.name, None)
    if own is None:
        return None  # `check_bootstrap` refuses this

    def find(listed: list[Member], their_cluster: int) -> Member | None:
        # It has another id if it has replaced a first member.
        same = started_member(listed, own.name, own.peer_urls) if their_cluster == cluster else None
        return same or next((one for one in listed if one.id == own.id and one.has_published), None)

    urls = [url for member in members.values() for url in member.peer_urls]
    return await _ask_for_self(seams, urls, PeerTimeouts(settings.election_timeout).bootstrap, find)


async def require_voters_down(
    settings: NodeSettings, seams: Seams, log: Log, doubt: VotersMayRun
) -> None:
    """Raises StartError if any responds: it may belong to a majority that this replica misses."""
    from trioetcd.server.node.joining.join_request import running_at_join  # loads the whole client

    timeout = PeerTimeouts(settings.election_timeout).connect
    dialing = seams.network, seams.peer_tls, seams.rng
    founders = [Member(0, tuple(urls), name=name) for name, urls in settings.founders.items()]
    reports = await ask_reports(*dialing, doubt.voters + founders, doubt.cluster_id, timeout)
    known = {one.name or f"{one.id:x}" for one, report in reports.items() if not report.error}
    try:
        running = known or await running_at_join(settings, seams, doubt.cluster_id, timeout)
    except CannotJoin as error:
        raise StartError(str(error)) from error
    if running:
        raise StartError(
            "--force-new-cluster would begin a second cluster next to the running voters "
            f"{', '.join(sorted(running))}, which may have later writes: start this member without "
            "that flag, or stop them first"
        )
    log.warning(
        "no voter responds, so this member begins a new cluster; keep the former voters stopped, "
        "and remove --force-new-cluster from the settings",
        voters=sorted(voter.name for voter in doubt.voters),
    )


async def find_own_ids(settings: NodeSettings, seams: Seams, log: Log, lost: IdsLost) -> Joining:
    """Ask the members that the database and the settings name, until one knows this member.

    Raises:
        IdsLost: they name none.
    """
    named = [*(one.peer_urls for one in lost.members), *settings.bootstrap_cluster.values()]
    urls = sorted({url for some in named for url in some} - set(settings.peer_urls))
    if not urls:
        raise lost

    def find(listed: list[Member], their_cluster: int) -> Member | None:
        return started_member(listed, settings.name, settings.peer_urls)

    while True:
        with trio.move_on_after(LEADERLESS_SECONDS):
            timeout = PeerTimeouts(settings.election_timeout).connect
            while (found := await _ask_for_self(seams, urls, timeout, find)) is None:  # noqa: ASYNC110
                await trio.sleep(PUBLISH_RETRY)
            return found
        log.warning(
            "waiting for a member that knows this one by its name and its peer URLs",
            error=lost.damage,
            waiting_for=urls,
        )


async def _ask_for_self(
    seams: Seams,
    urls: list[str],
    seconds: float,
    find: Callable[[list[Member], int], Member | None],
) -> Joining | None:
    """Ask at all these peer URLs at once, until `find` finds this member in a cluster's list."""
    found = None

    async def ask(url: str) -> None:
        nonlocal found
        response = await ask_members(seams.network, seams.peer_tls, seams.rng, url, seconds)
        if response is not None:
            cluster = response.header.cluster_id
            if own := find([Member.from_message(one) for one in response.members], cluster):
                found = Joining(cluster, own.id, has_started=True)
                asking.cancel_scope.cancel()

    with trio.move_on_after(seconds):
        async with trio.open_nursery() as asking:
            for url in urls:
                asking.start_soon(ask, url)
    return found


async def require_contact(parts: Components, seams: Seams, log: Log) -> None:
    """Wait until the leader calls a member that `join` has just added, or undo the addition.

    Raises:
        StartError: the leader has not called in time.
    """
    from trioetcd.server.node.joining.join_request import withdraw

    settings = parts.settings
    with trio.move_on_after(PeerTimeouts(settings.election_timeout).join):
        await _wait_for_leader(parts, log)
    if not parts.raft.status.term:
        await withdraw(settings, seams, log, parts.member_id)
        raise StartError(
            f"the cluster has not reached this member at {','.join(settings.peer_urls)}: check "
            "--initial-advertise-peer-urls, --listen-peer-urls, the firewall and the peer "
            "certificate"
        )


async def publish(parts: Components, log: Log) -> None:
    """Propose this member's name and client URLs until they are applied; then it has joined."""
    settings = parts.settings
    shown = f"{{Name:{settings.name} ClientURLs:[{' '.join(settings.client_urls)}]}}"
    while True:
        try:
            if parts.raft.status.leader == 0:
                await _wait_for_leader(parts, log)
            if settings.joins or settings.join or len(parts.membership.members) > 1:
                await parts.reads.current()  # the cluster's version decides the entry's form
            v2 = may_hold_3_4(parts.membership, parts.links)
            request = attributes(parts.member_id, settings.name, settings.client_urls, v2=v2)
            await parts.proposals.propose(*request)
            break
        except EtcdError as refusal:
            log.warning(
                "failed to publish local member to cluster through raft",
                local_member_attributes=shown,
                publish_timeout=f"{settings.request_timeout:g}s",
                error=str(refusal),
            )
            await trio.sleep(PUBLISH_RETRY)
        except ActorStopped:
            await trio.sleep_forever()  # the member is exiting, and its supervisor reports why
    log.info(
        "published local member to cluster through raft",
        local_member_attributes=shown,
        cluster_id=f"{parts.cluster_id:x}",
        publish_timeout=f"{settings.request_timeout:g}s",
    )


async def promote_if_due(
    parts: Components, cluster: ClusterService, seams: Seams, log: Log
) -> None:
    """Make this member a voter, if it is a learner from `join` or `--auto-promote`.

    It proposes the change itself, which needs no credentials and works under any leader.  It has
    caught up when it applies the leader's commit index within an election timeout (Raft thesis
    §4.2.1), so that the writes that then need it do not wait for longer.
    """
    settings = parts.settings
    while True:
        own = parts.membership.members.get(parts.member_id)
        if own is None or not own.is_learner:
            return
        if not (own.is_auto_promoted or has_joined(settings, seams.disk, own.id)):
            return
        began = trio.current_time()
        try:
            await parts.reads.current()
            if parts.disk_space.check().is_aside:
                await trio.sleep(PUBLISH_RETRY)  # the monitor has logged why
            elif trio.current_time() - began < settings.election_timeout:
                await cluster.propose_promotion(own.id)
                log.info("promoted this learner to a voting member")
        except EtcdError as refusal:
            log.warning("failed to promote this learner", error=str(refusal))
            await trio.sleep(PUBLISH_RETRY)
        except ActorStopped:
            await trio.sleep_forever()  # the member is exiting, and its supervisor reports why


async def _wait_for_leader(parts: Components, log: Log) -> None:
    """Wait for a leader.  A new member has none until another member calls it."""
    while not await finds_leader(parts, log, LEADERLESS_SECONDS):
        pass


async def finds_leader(parts: Components, log: Log, seconds: float) -> bool:
    with trio.move_on_after(seconds):
        await parts.raft.wait_leader()
        return True
    log.warning(
        "no leader yet: most members must run, and reach this one at its peer URLs",
        advertise_peer_urls=list(parts.settings.peer_urls),
        waiting_for=missing_voters(parts),
    )
    return False


def missing_voters(parts: Components) -> str:
    """Name the voters that this member does not reach, or that take no part in raft."""
    return ", ".join(
        voter.name or f"{voter.id:x}"
        for voter in parts.membership.voters
        if voter.id != parts.member_id and parts.links.active_since(voter.id) is None
    )
