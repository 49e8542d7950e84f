"""`--join`: a member without data has itself added to a running cluster, as a learner.

It makes the calls that an operator would, so the cluster may run etcd or an earlier release.  Each
attempt starts from the member list, and so continues after an attempt that ended at any point.
The only change of the voters is the removal of one that is down.  `join.py` has the promotion.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace

import trio

from trioetcd.actors.cluster.change_checks import HEALTH_INTERVAL, NAME_TAKEN, REPLICAS_NEED
from trioetcd.actors.cluster.join_checks import (
    JoinRefused,
    awaited_voter,
    check_peer_urls,
    displaced_replicas,
    predecessors,
)
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.wal.disk import Disk
from trioetcd.client.client import Client, open_client
from trioetcd.client.transport.endpoints import Retry
from trioetcd.client.transport.urls import address_of
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.components import Seams
from trioetcd.server.peer.join import (
    CannotJoin,
    Joining,
    JoinStalled,
    PeerReport,
    ask_reports,
    started_member,
)
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.server.storage.disk_policy import lack_of_room_to_join
from trioetcd.server.storage.recovery import has_log, wal_directory
from trioetcd.wire import errors
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.go import show_size
from trioetcd.wire.net.network import LookupFailed, look_up, parse_url
from trioetcd.wire.pb import etcdserverpb, learnerpb
from trioetcd.wire.replica_ids import has_replica_mark
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.factory import TLSError

RETRY_SECONDS = 0.5  # between attempts
_MEMBER_LIST = "/etcdserverpb.Cluster/MemberList"
_STATUS = "/etcdserverpb.Maintenance/Status"
_ADD_REPLICA = "/learnerpb.Learners/AddReplica"
_NOT_ROOT = (
    errors.UserEmpty,
    errors.UserNotFound,
    errors.AuthFailed,
    errors.NoPasswordUser,
    errors.PermissionDenied,
)


class _Obstacle(Exception):
    """An attempt has failed for a reason that may pass within `patience` seconds."""

    def __init__(self, text: str, patience: float) -> None:
        super().__init__(text)
        self.patience = patience


async def request_join(settings: NodeSettings, seams: Seams, log: Log, earlier: int) -> Joining:
    """Have this member added.  `earlier` is the id of its unfinished join, or 0.

    Raises:
        CannotJoin: the cluster refuses, or an obstacle has lasted too long.
    """
    own = Member(earlier, settings.peer_urls, name=settings.name)
    async with open_join_client(settings, seams) as client:
        return await _JoinRequest(client, own, settings, seams, log).run()


async def withdraw(settings: NodeSettings, seams: Seams, log: Log, member_id: int) -> None:
    """Remove this learner again, so that it does not keep other members from joining."""
    async with open_join_client(settings, seams) as client:
        try:
            await client.with_timeout(settings.request_timeout).cluster.remove(member_id)
        except EtcdError as error:
            log.warning("failed to remove this learner; the next join will", error=str(error))


@asynccontextmanager
async def open_join_client(settings: NodeSettings, seams: Seams) -> AsyncIterator[Client]:
    """Raises CannotJoin if the URLs or the TLS files cannot be used."""
    async with AsyncExitStack() as stack:
        try:
            client = await stack.enter_async_context(
                open_client(
                    *settings.join,
                    user=settings.join_user,
                    password=settings.join_password,
                    tls=settings.join_tls,
                    allow_plain=True,
                    network=seams.network,
                    retry=Retry(rounds=1),
                    rng=seams.rng,
                )
            )
        except (ValueError, TLSError) as error:
            raise CannotJoin(f"cannot use --join: {error}") from error
        yield client


async def require_room(client: Client, settings: NodeSettings, disk: Disk) -> None:
    """Check that this member's disks can hold the cluster's database.  Raises CannotJoin."""
    directory = f"{settings.data_dir or ''}/member"
    try:
        data, wal = disk.space(directory), disk.space(wal_directory(settings))
    except OSError as error:
        raise CannotJoin(f"cannot measure the free disk space: {error}") from error
    if data is None or wal is None:
        return
    status = await _status(client)
    size, keeps_copy = status.dbSizeInUse, settings.reserve_defrag_space
    if lack := lack_of_room_to_join(
        data, wal, size, has_log=has_log(settings, disk), keeps_copy=keeps_copy
    ):
        raise CannotJoin(
            f"no space left on device to join: the cluster's database has {show_size(size)}, "
            f"and the disks of {directory} and its log need at least {show_size(lack)} more"
        )


async def running_at_join(
    settings: NodeSettings, seams: Seams, cluster_id: int, seconds: float
) -> set[str]:
    """The URLs of `--join` at which this cluster may run.  Raises CannotJoin if one is unusable."""
    running: set[str] = set()
    for url in settings.join:
        # A login would wait for a quorum, which a running voter may lack.
        anonymous = replace(settings, join=(url,), join_user="", join_password="")
        async with open_join_client(anonymous, seams) as client:
            with suppress(LookupFailed):  # slow DNS must not make a voter seem down
                await look_up(seams.network, address_of(url, secure=False))
            if await _may_run(client.with_timeout(seconds), cluster_id):
                running.add(url)
    return running


async def _may_run(client: Client, cluster_id: int) -> bool:
    """Whether a voter of this cluster responds, or a member that has a leader."""
    try:
        status = await _status(client)
    except EtcdError as error:
        return isinstance(error, _NOT_ROOT)  # a member runs, and does not say in which cluster
    return status.header.cluster_id == cluster_id and bool(status.leader or not status.isLearner)


async def _status(client: Client) -> etcdserverpb.StatusResponse:
    request = etcdserverpb.StatusRequest()
    return await client.cluster.call(_STATUS, request, etcdserverpb.StatusResponse)


def raise_if_not_root(error: EtcdError) -> None:
    """Raise CannotJoin if the cluster has refused this member's credentials."""
    if isinstance(error, _NOT_ROOT):
        raise CannotJoin(
            f"joining needs a user with the role root ({error}): give --join-user and "
            "ETCD_JOIN_PASSWORD, or --join-cert and --join-key"
        ) from error


class _JoinRequest:
    def __init__(
        self, client: Client, own: Member, settings: NodeSettings, seams: Seams, log: Log
    ) -> None:
        self._client = client
        self._own = own
        self._settings = settings
        self._seams = seams
        self._log = log
        self._timeouts = PeerTimeouts(settings.election_timeout)
        self._members: list[Member] = []  # at the last attempt
        self._last_progress = trio.current_time()

    async def run(self) -> Joining:
        logged: object = None
        while True:
            try:
                return await self._attempt()
            except JoinRefused as refusal:
                raise CannotJoin(str(refusal)) from refusal
            except EtcdError as error:
                self._raise_if_final(error)
                text = f"{','.join(self._settings.join)}: {error}"
                obstacle = _Obstacle(text, self._timeouts.join)
            except _Obstacle as error:
                obstacle = error
            waited = trio.current_time() - self._last_progress
            if waited > obstacle.patience:
                raise JoinStalled(f"cannot join the cluster: {obstacle}")
            # An orderly join waits, too: members must have been connected for five seconds.
            say = self._log.info if waited < 2 * HEALTH_INTERVAL else self._log.warning
            if logged != (logged := (say, str(obstacle))):
                say("waiting to join the cluster", reason=str(obstacle))
            await trio.sleep(RETRY_SECONDS)

    def _raise_if_final(self, error: EtcdError) -> None:
        raise_if_not_root(error)
        if error.status is Status.UNIMPLEMENTED and self._settings.founders:
            raise CannotJoin(
                f"cannot join the cluster: {error}: its members were started without --founders; "
                "give that setting to all of them, or give this one --join with a client URL"
            ) from error
        if error.status is Status.UNIMPLEMENTED or isinstance(error, errors.InvalidMemberURLs):
            raise CannotJoin(
                f"cannot join the cluster: {error}: --join takes client URLs, and "
                "--initial-advertise-peer-urls has the form scheme://host:port"
            ) from error

    async def _attempt(self) -> Joining:
        cluster_id, members = await self._list_members(linearizable=False)
        lost = started_member(members, self._own.name, self._own.peer_urls)
        may_heal = self._settings.auto_repair and not (self._settings.replace or self._own.id)
        is_replica = self._settings.replica
        if is_replica and lost is not None:  # it must not become a voter, unless it was promoted
            may_heal &= has_replica_mark(lost.id)
        if may_heal and lost is not None and not lost.is_learner:
            return Joining(cluster_id, lost.id, has_started=True)
        if not is_replica and (awaited := awaited_voter(members, self._own)) is not None:
            return Joining(cluster_id, awaited.id)
        cluster_id, members = await self._list_members(linearizable=True)
        if members != self._members:
            self._members, self._last_progress = members, trio.current_time()
        check_peer_urls(members, self._own.peer_urls)
        leaving = predecessors(members, self._own, replace=self._settings.replace)
        staying = [member for member in members if member not in leaving]
        asked = [member for member in staying if not member.is_replica]
        reports = await self._ask_reports(asked, cluster_id)
        if is_replica:
            connected = {peer for report in reports.values() for peer in report.connected or ()}
            leaving += displaced_replicas(staying, connected)
        for member in leaving:
            await self._require_down(member, reports, cluster_id)
        self._require_majority(members, reports)
        is_full = sum(member.is_learner for member in asked) >= self._settings.max_learners
        if is_full and not all(member.is_learner for member in leaving):
            raise self._other_learners(reports)  # before a voter is removed in vain
        await require_room(self._client, self._settings, self._seams.disk)
        if any(member.is_started for member in leaving):
            await self._require_own_urls()
        if is_replica and leaving:
            await self._add_replica(check_only=True)
        for member in leaving:
            await self._client.cluster.remove(member.id)
            self._log.info("removed the member that this one replaces", id=f"{member.id:x}")
        added = await (self._add_replica() if is_replica else self._add_learner(reports))
        kind = "replica" if is_replica else "learner"
        self._log.info(f"added this member as a {kind}", id=f"{added:x}")
        if self._settings.replace and not leaving:  # it may have been removed by an earlier attempt
            self._log.warning("found no member of this name to replace", name=self._own.name)
        return Joining(cluster_id, added)

    async def _list_members(self, *, linearizable: bool) -> tuple[int, list[Member]]:
        request = etcdserverpb.MemberListRequest(linearizable=linearizable)
        try:
            found = await self._client.cluster.call(
                _MEMBER_LIST, request, etcdserverpb.MemberListResponse
            )
        except (errors.RequestTimeout, errors.NoLeader) as error:
            text = f"it has no leader ({error}); a majority of its members must run"
            raise _Obstacle(text, self._timeouts.join) from error
        return found.header.cluster_id, [Member.from_message(one) for one in found.members]

    async def _ask_reports(
        self, members: Sequence[Member], cluster_id: int
    ) -> dict[Member, PeerReport]:
        seams = self._seams
        return await ask_reports(
            seams.network, seams.peer_tls, seams.rng, members, cluster_id, self._timeouts.connect
        )

    def _require_majority(
        self, members: Sequence[Member], reports: dict[Member, PeerReport]
    ) -> None:
        """Check that this member can talk to a quorum, before it changes anything."""
        voters = [member for member in members if not member.is_learner]
        reached = [voter for voter in voters if voter in reports and not reports[voter].error]
        if 2 * len(reached) <= len(voters):
            raise _Obstacle(
                f"no majority responds at its peer URLs ({_failures(reports)}); check these URLs, "
                "the firewall, the peer certificates and --peer-cert-allowed-cn; an embedded node "
                "that has started alone listens there only if it was opened as joinable",
                self._timeouts.join,
            )

    async def _require_down(
        self, member: Member, reports: dict[Member, PeerReport], cluster_id: int
    ) -> None:
        """Check that no other member is connected to `member`."""
        known = [report.connected for report in reports.values() if report.connected is not None]
        if known:
            is_running = any(member.id in connected for connected in known)
        else:  # etcd and earlier releases do not tell
            is_running = not (await self._ask_reports([member], cluster_id))[member].error
        if is_running:
            raise _Obstacle(
                f"member {_show(member)} is running, and only one that is down can be replaced",
                self._timeouts.silence,
            )

    async def _require_own_urls(self) -> None:
        """Check that one of this member's peer URLs leads to an open port, as its own are."""
        failure = "no response"
        for url in self._own.peer_urls:
            try:
                with trio.move_on_after(self._timeouts.connect):
                    await (await self._seams.network.connect(parse_url(url))).aclose()
                    return
            except OSError as error:
                failure = str(error)
        raise _Obstacle(
            f"this member does not reach itself at {','.join(self._own.peer_urls)} ({failure}): "
            "check --initial-advertise-peer-urls and --listen-peer-urls; if only other machines "
            "can, `member remove` the member that it replaces",
            self._timeouts.join,
        )

    async def _add_replica(self, *, check_only: bool = False) -> int:
        own = self._own
        request = learnerpb.AddReplicaRequest(
            peerURLs=own.peer_urls, name=own.name, checkOnly=check_only
        )
        kind = etcdserverpb.MemberAddResponse
        try:
            added = await self._client.cluster.call(_ADD_REPLICA, request, kind, is_write=True)
        except EtcdError as error:
            if error.status is Status.UNIMPLEMENTED:
                why = f"{REPLICAS_NEED}, and the member at --join runs etcd or an earlier release"
                raise JoinRefused(why) from error
            is_final = REPLICAS_NEED in str(error) or NAME_TAKEN in str(error)
            if error.status is Status.FAILED_PRECONDITION and is_final:
                raise JoinRefused(str(error)) from error
            raise
        return added.member.ID

    async def _add_learner(self, reports: dict[Member, PeerReport]) -> int:
        try:
            return await self._add()
        except errors.UnhealthyCluster as error:
            failures = _failures(reports) or "members have been connected for under five seconds"
            raise _Obstacle(f"{error} ({failures})", self._timeouts.join) from error
        except errors.TooManyLearners as error:
            raise self._other_learners(reports) from error

    def _other_learners(self, reports: dict[Member, PeerReport]) -> _Obstacle:
        """The obstacle of --max-learners.  A learner that still receives the data is progress."""
        learners = [member for member in reports if member.is_learner]
        if any(not learner.is_started and not reports[learner].error for learner in learners):
            self._last_progress = trio.current_time()
        return _Obstacle(
            f"too many learners: wait for {', '.join(map(_show, learners)) or 'the other one'}, "
            "promote or remove it, or raise --max-learners on all members",
            self._timeouts.join,
        )

    async def _add(self) -> int:
        cluster, urls = self._client.cluster, self._own.peer_urls
        try:
            return (await cluster.add(*urls, learner=True, auto_promote=True)).id
        except EtcdError as error:
            if error.status is not Status.UNIMPLEMENTED:  # as in etcd and earlier releases
                raise
        return (await cluster.add(*urls, learner=True)).id


def _show(member: Member) -> str:
    return f"{member.id:x} at {','.join(member.peer_urls)}"


def _failures(reports: dict[Member, PeerReport]) -> str:
    return "; ".join(f"{_show(one)}: {it.error}" for one, it in reports.items() if it.error)
