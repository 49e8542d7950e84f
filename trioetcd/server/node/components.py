"""Builds a member's state, actors, links and request pipeline, each from those before it.

`services.py` builds what clients and other members call on top of them, and `tree.py` runs both.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.apply.actor import MvccActor
from trioetcd.actors.apply.alarms import DISKS, NOSPACE
from trioetcd.actors.apply.operation import request_id
from trioetcd.actors.auth.simple_tokens import SimpleTokens
from trioetcd.actors.auth.tokens import JWTSettings, NoTokens
from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.cluster.versions import QUOTAS, Formats
from trioetcd.actors.kernel import Executor, TimedExecutor
from trioetcd.actors.lease.actor import Lessor
from trioetcd.actors.lease.ended import EndedLeases
from trioetcd.actors.lease.ids import START_BITS, IDGenerator
from trioetcd.actors.mvcc.revision_times import RevisionTimes
from trioetcd.actors.raft.actor import Duty, RaftActor
from trioetcd.actors.raft.core.config import Config
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.snapshot.actor import Snapshotter
from trioetcd.actors.wal.actor import WalActor
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.sync_policy import SyncPolicy
from trioetcd.actors.watch.actor import WatchHub
from trioetcd.server.api.observe.slow_requests import SlowRequestLog
from trioetcd.server.api.pipeline.admission import CommitTimes, Gate, StorageQuota
from trioetcd.server.api.pipeline.clients import Clients
from trioetcd.server.api.pipeline.dispatcher import ProposalsDispatcher
from trioetcd.server.api.pipeline.header import HeaderWriter
from trioetcd.server.api.pipeline.leases_router import LeasesRouter
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.server.api.pipeline.sliced_work import read_through
from trioetcd.server.audit import AuditFile
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.healing.arbiter import Arbiter
from trioetcd.server.healing.beginning import first_in_log
from trioetcd.server.healing.client_refusal import ClientRefusal
from trioetcd.server.healing.clone_check import CloneCheck
from trioetcd.server.healing.given_up import GivenUpData
from trioetcd.server.healing.healer import Healer
from trioetcd.server.healing.identity import IdentityFile
from trioetcd.server.healing.inquiries import Inquiries
from trioetcd.server.healing.origins import Origins
from trioetcd.server.healing.own_address import OwnAddress
from trioetcd.server.healing.requester import HealingRequester
from trioetcd.server.healing.self_report import SelfReport
from trioetcd.server.healing.source import HealingSource
from trioetcd.server.integrity.data_digests import DataDigests
from trioetcd.server.integrity.rebuild import Rebuilder
from trioetcd.server.integrity.repair import Repair
from trioetcd.server.integrity.repair_source import RepairSource
from trioetcd.server.integrity.request_digests import RequestDigests
from trioetcd.server.log_messages import ClusterLog
from trioetcd.server.memory import without_collections
from trioetcd.server.node.duties.compactor import ByAge, ByCount, Policy
from trioetcd.server.node.duties.monitor import Monitor
from trioetcd.server.node.duties.reclaimer import Reclaimer
from trioetcd.server.node.duties.timekeeper import Timekeeper
from trioetcd.server.node.membership_effects import MembershipEffects
from trioetcd.server.peer.catch_up import CatchUp
from trioetcd.server.peer.dialing.link_settings import LinkSettings
from trioetcd.server.peer.direct_calls import DirectCalls
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.server.storage.disk_meter import DiskMeter
from trioetcd.server.storage.disk_policy import DiskPolicy, Peers
from trioetcd.server.storage.disk_space import DiskSpace
from trioetcd.server.storage.old_revisions import OldRevisionMeter
from trioetcd.server.storage.snapshots import BackendSource
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.server.storage.storage import Storage, log_quota, log_recovered
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.net.network import Network
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.factory import ClientTLS

if TYPE_CHECKING:
    from trioetcd.actors.auth.jwt_tokens import JWTTokens
    from trioetcd.actors.backup.actor import BackupActor
    from trioetcd.actors.backup.archive import Archive


CHECKPOINT_SECONDS = 300.0  # between lease checkpoints; etcd's value


@dataclass(frozen=True)
class Seams:
    """Access to the outside: network, disk, threads, random numbers, wall clock."""

    network: Network
    peer_tls: ClientTLS | None  # for connections to other members
    disk: Disk
    wal_executor: TimedExecutor  # one thread
    backend_executor: Executor  # another thread
    password_executor: Executor  # few threads
    rng: random.Random
    secrets: random.Random  # unpredictable
    unix_seconds: Callable[[], float]
    steady_seconds: Callable[[], float] = trio.current_time  # also counts the time of a suspend
    backup: tuple[Archive, Executor] | None = None  # the executor abandons calls that hang
    file_executor: Executor | None = None  # for syncs that must not delay the log; None: the wal's
    audit_disk: Disk | None = None  # a real one also if the data are in memory; None: `disk`
    cpu_seconds: Callable[[], float] = trio.current_time  # that the calling thread has used

    def audit_file(self, path: Path) -> AuditFile:
        return AuditFile(self.audit_disk or self.disk, str(path), self.unix_seconds)

    def direct_calls(self, settings: NodeSettings) -> DirectCalls:
        seconds = PeerTimeouts(settings.election_timeout).connect
        return DirectCalls(self.network, self.peer_tls, self.rng, seconds)


class Components:
    """The parts of one member that its services share."""

    dispatcher: ProposalsDispatcher
    client_refusal: ClientRefusal

    def __init__(
        self, settings: NodeSettings, storage: Storage, seams: Seams, log: Log, *, is_joining: bool
    ) -> None:
        """`is_joining`: the member has just had itself added."""
        now = self.started_at = trio.current_time()
        self.log = log
        self.settings = settings
        self.seams = seams
        self.member_id = storage.member_id
        self.cluster_id = storage.cluster_id
        self.disk = seams.disk
        self.wal_executor = seams.wal_executor
        self.backend_executor = seams.backend_executor
        self.file_executor = seams.file_executor or seams.wal_executor
        self.snapshot_directory = storage.snapshot_directory
        self.conf_state = storage.conf_state
        self.rng = seams.rng
        self.unix_seconds = seams.unix_seconds
        self.rows = storage.backend
        self.log_writer = storage.log_writer
        self.record_log_end = partial(self.file_executor.run, storage.record_end)
        self.formats = Formats(storage.identity.formats)
        # Ids must differ after a restart, though the clock may be reset, or the rng have a fixed
        # seed.
        start = int(seams.unix_seconds() * 1000) + seams.rng.getrandbits(START_BITS)
        self.ids = IDGenerator(storage.member_id, start)

        self._build_state(settings, seams)
        log_recovered(storage, self.store, log)
        log_quota(settings.quota_bytes, log)
        self.core = Raft.restore(
            Config(
                node_id=storage.member_id,
                election_timeout=settings.election_timeout,
                heartbeat_interval=settings.heartbeat_interval,
                snapshot_bytes=self.rows.engine.size_in_use,
                skips_history=self._skips_history,
                may_send_unsynced=self._may_send_unsynced,
                has_room_for=lambda entries: self.disk_space.has_room_for(entries),
                pre_vote=settings.pre_vote,
            ),
            seams.rng,
            now,
            hard_state=storage.hard_state,
            snapshot=storage.log_start,
            entries=storage.take_entries(),
            applied=self.rows.applied_index,
            conf_state=storage.conf_state,
        )
        if storage.lost:
            self.core.abstain(storage.lost, now)
        self.revision_times = RevisionTimes(seams.steady_seconds, self.unix_seconds, self.member_id)
        self.begin_revision_times()
        self._build_actors(storage)
        self.own_address = OwnAddress(
            storage.identity, self.membership, settings.peer_urls, settings.initial_peer_urls
        )
        self._build_links(storage, seams, log, is_joining)
        self._build_pipeline(settings)
        self._build_arbiter(storage, log, process=start)
        self._build_repair(storage, log)
        self._build_healer(storage, log)
        self.duties: list[Duty] = [self._let_leases_run_out]
        self.timekeeper = Timekeeper(
            self.revision_times,
            self.raft.status,
            lambda: self.rows.applied_index,
            self.raft.wait_leader,
            self.reads.current,
            settings.heartbeat_interval,
            settings.election_timeout,
        )
        self.backup = _make_backup(self, seams)
        self.old_revisions = OldRevisionMeter(self.store, self.clients.own, self.gate)
        self.reclaimer = Reclaimer(self)

    def _skips_history(self, peer: int) -> bool:
        """etcd would reject the additions of replicas as too many learners, and then panic."""
        return self.formats.of(peer) < QUOTAS and self.membership.last_serial(default=0) > 0

    def _may_send_unsynced(self) -> bool:
        """The first leader of a new or restored cluster stores its publication before it sends it.

        Otherwise the others could commit it while this member has no request on its disk.  After a
        power loss, it would look like a member that has run and was then wiped or restored alone.
        """
        return self.membership.has_history

    def _build_state(self, settings: NodeSettings, seams: Seams) -> None:
        """Build the replicated state from the backend."""
        self.tokens = self._make_tokens(settings, seams)
        with without_collections():
            state = ReplicatedState(
                self.rows,
                self.cluster_id,
                self.tokens,
                election_timeout=settings.election_timeout,
                heartbeat_interval=settings.heartbeat_interval,
                release=settings.release,
                log=self.log,
                on_membership_change=self._follow_members,
                on_last_quota_removed=self._drop_log,
            )
        self.lease_table = state.leases
        self.alarms, self.membership = state.alarms, state.membership
        self.store, self.auth, self.applier = state.store, state.auth, state.applier
        self.applier.is_awaited = lambda data: self.ids.may_have_issued(request_id(data))
        self.state = state

    def _make_tokens(
        self, settings: NodeSettings, seams: Seams
    ) -> SimpleTokens | JWTTokens | NoTokens:
        """Raises BadTokenOptions."""
        chosen = settings.tokens
        if chosen is None:
            return NoTokens()
        if isinstance(chosen, JWTSettings):
            # Imported on demand: it is slow to load and rarely used.
            from trioetcd.actors.auth.jwt_tokens import JWTTokens, doubt_about_secret

            if doubt := doubt_about_secret(chosen):
                self.log.warning(doubt)
            return JWTTokens(chosen, seams.unix_seconds)
        rows = self.rows
        self.log.warning("simple token is not cryptographically signed")
        return SimpleTokens(
            chosen.ttl, trio.current_time, seams.secrets, lambda: rows.applied_index
        )

    def _build_actors(self, storage: Storage) -> None:
        """Build the actors' handles; the supervision tree starts the actors."""
        settings, inline = self.settings, self.settings._inline_steps
        self.wal = WalActor(
            SyncPolicy(self.log_writer.is_disk_busy), self._has_peers, inline_steps=inline
        )
        self.backend = BackendActor(
            self.rows, settings.batch_rows, self.wal.during_large_writes, self._health_changed
        )
        self.mvcc = MvccActor(
            self.applier,
            self.backend.flush,
            compacted_keys=settings.compaction.batch_keys,
            compaction_pause=settings.compaction.pause,
            log=self.log,
            inline_steps=inline,
        )
        self.raft = RaftActor(self.member_id, inline_steps=inline)
        self.lessor = Lessor(inline_steps=inline)
        # Without a data directory the WAL's segments occupy memory.
        retention = (
            settings.retention if settings.data_dir else replace(settings.retention, max_wals=1)
        )
        self.snapshotter = Snapshotter(
            storage.snapshot.index, retention, storage.log_writer.segments
        )
        self.monitor = Monitor()
        meter = DiskMeter(
            self.disk,
            storage,
            self.backend,
            self.snapshotter,
            self.core.log,
            self.log,
            keeps_copy=settings.reserve_defrag_space,
            count_keys=lambda: len(self.store.index),
        )
        self.disk_space = DiskSpace(
            meter,
            storage,
            DiskPolicy(self.member_id),
            peers=self._peers,
            proposed_bytes=lambda: self.dispatcher.unapplied_bytes(),
            on_change=self.monitor.decision_changed,
        )
        self.ended_leases = EndedLeases()
        self.hub = WatchHub(inline_steps=inline)
        self.checkpoint_interval = CHECKPOINT_SECONDS if settings.lease_checkpoints else None

    def _build_pipeline(self, settings: NodeSettings) -> None:
        """Build what all services share: proposals, reads, permissions."""
        self.headers = HeaderWriter(self.cluster_id, self.member_id, self.raft.status)
        self.quota = StorageQuota(
            settings.quota_bytes,
            self.rows.engine.size,
            self._count_puts,
            self.disk_space.room,
            self.alarms,
            self.monitor.raise_no_space,
            lambda: self.is_replica,
        )
        self.commit_times = CommitTimes(self.quota)
        self.slow = SlowRequestLog(
            self.log,
            self.unix_seconds,
            apply_seconds=settings.slow_apply,
            request_seconds=settings.slow_request,
        )
        self.applier.times.slow_seconds = settings.slow_apply
        self.clients = Clients(self._user_of)
        self.reads = Reads(
            self.raft,
            self.mvcc,
            self.clients,
            settings.request_timeout,
            self.log,
            self.slow.long_range,
            inline_steps=settings._inline_steps,
        )
        self.permissions = Permissions(
            self.applier.checks,
            self.tokens,
            self.reads.has_applied,
            self.mvcc.wait_applied,
            self.reads.current,
            trusts_certificates=settings.client_cert_auth,
            timeout=settings.request_timeout,
        )
        self.proposals = Proposals(
            self.raft,
            self.ids,
            self.permissions,
            request_timeout=settings.request_timeout,
            max_request_bytes=settings.max_request_bytes,
        )
        self.gate = Gate(
            self.raft.status, self.membership, settings.election_timeout, self.backend.suspect
        )
        self.leases_router = LeasesRouter(
            self.lessor, self.raft.status, self.reads, self.links, settings.request_timeout
        )
        self.dispatcher = ProposalsDispatcher(
            self.proposals,
            self.reads,
            self.headers.write,
            self.raft.status,
            self.quota,
            self.gate,
            self.permissions,
            self.slow,
        )

    def _build_repair(self, storage: Storage, log: Log) -> None:
        self.repair = Repair(
            self.backend,
            self.raft,
            self.core,
            self.client_refusal,
            self.links,
            self.membership,
            self.alarms,
            self.proposals,
            Rebuilder(self.disk, self.log_writer.directory, self.cluster_id, self.settings),
            self.backend_executor,
            log,
            is_enabled=self.settings.auto_repair,
            give_up_proposals=self.dispatcher.pending.give_up,
            on_repaired=self.begin_revision_times,
        )
        self.repair_source = RepairSource(
            self.backend, self.core, self.links, self.membership, self.alarms
        )
        if storage.rebuilt_after:
            self.repair.rebuilt_at_startup(storage.rebuilt_after)

    def _build_arbiter(self, storage: Storage, log: Log, *, process: int) -> None:
        raft, core, links, membership = self.raft, self.core, self.links, self.membership
        identity, disk, wal = storage.identity, self.disk, self.log_writer.directory
        file = IdentityFile(identity, disk, storage.paths.identity, self.file_executor, log)
        origins = Origins(file, core, membership, links, partial(first_in_log, disk, wal))
        digests = RequestDigests(core.log, identity, disk, wal, self.backend_executor)
        read = partial(read_through, client=self.clients.own)
        data = DataDigests(self.store, self.mvcc, self.backend, read)
        report = SelfReport(
            identity,
            origins,
            core,
            membership,
            links,
            digests,
            data,
            self.own_address,
            self.reads.current,
            process=process,
            is_in_memory=not self.settings.data_dir,
        )
        calls = self.seams.direct_calls(self.settings)
        inquiries = Inquiries(
            raft, core, links, calls, self.cluster_id, digests, data, self.reads.current
        )
        self.identity_file, self.origins, self.self_report = file, origins, report
        self.clone_check = CloneCheck(report, inquiries, listens=self.settings._has_peers)
        self.client_refusal = ClientRefusal(
            self.gate, raft.status, report.facts, silence=links.timeouts.request
        )
        self.arbiter = Arbiter(
            report,
            inquiries,
            origins,
            file,
            self.own_address,
            raft,
            links,
            self.client_refusal,
            log,
            self._note_removal,
        )

    def _build_healer(self, storage: Storage, log: Log) -> None:
        settings, raft, core, links = self.settings, self.raft, self.core, self.links
        directory, lack = storage.paths.member, self.disk_space.lack_of_room
        self.given_up = GivenUpData(
            self.backend, self.disk, directory, self.backend_executor, lack, log
        )
        requester = HealingRequester(
            self.member_id,
            links,
            self.origins,
            self.self_report,
            self.arbiter,
            self.given_up,
            may_be_alone=len(settings._bootstrap_cluster) == 1 and not settings.join,
            has_unused_copy=storage.is_copy and core.abstainer is not None,
        )
        self.healer = Healer(
            raft,
            core,
            self.wal,
            links,
            self.arbiter,
            self.client_refusal,
            requester,
            self.mvcc.wait_applied,
            log,
            is_enabled=settings.auto_repair,
        )
        self.healing_source = HealingSource(
            raft, core, links, self.self_report, self.arbiter, self.reads, self.proposals, log
        )

    @property
    def is_replica(self) -> bool:
        return self.membership.is_replica(self.member_id)

    def _has_peers(self) -> bool:
        return bool(self.links.peers)

    def _health_changed(self) -> None:
        self.repair.health_changed()

    def _peers(self) -> Peers:
        links = self.links
        return Peers(
            [member.id for member in self.membership.voters],
            [peer for peer in links.peers_without_replicas if links.active_since(peer) is not None],
            self.raft.status.leader,
            self.alarms.is_raised(DISKS, NOSPACE),
        )

    def _user_of(self, context: Context) -> str:
        return self.permissions.name_of(context)

    def _count_puts(self) -> int:
        return self.store.counts.puts + self.applier.times.puts

    def _build_links(self, storage: Storage, seams: Seams, log: Log, is_joining: bool) -> None:
        """Build the links to the other members."""
        self.removed = trio.Event()  # set when this member was removed
        self.forced_out = trio.Event()  # and the member that says so lacks some of its writes
        catch_up = CatchUp(self.core, self.disk, self.log_writer.directory, self.backend_executor)
        self.links = Links(
            LinkSettings(
                own=self.member_id,
                own_urls=self.settings.peer_urls,
                listed_urls=lambda: self.own_address.listed,
                cluster_id=self.cluster_id,
                network=seams.network,
                rng=seams.rng,
                tls=seams.peer_tls,
                raft=self.raft,
                snapshots=BackendSource(self.backend, lambda: self.gate.is_outvoted),
                log=log,
                election_timeout=self.settings.election_timeout,
                objected=lambda *refusal: self.arbiter.note_objection(*refusal),
                formats=self.formats,
                has_quotas=lambda: self.state.quotas.active,
                release=self.settings.release,
                standing=lambda: self.self_report.standing().encode(),
                # A member that joins waits to be dialed, which tests its peer URLs.
                initial_urls=() if is_joining else self._initial_urls(),
                is_replica=self.membership.is_replica,
                name_of=self._name_of,
                fast_path=self.settings._fast_path,
            ),
            catch_up,
        )
        interval = self.settings.heartbeat_interval
        self.cluster_log = ClusterLog(self.membership, self.raft.status, log, interval)
        self._membership_effects = MembershipEffects(
            storage,
            self.membership,
            self.links,
            self.snapshotter,
            self.own_address,
            self.cluster_log,
            self.removed,
        )
        self._follow_members()

    def _initial_urls(self) -> tuple[str, ...]:
        """The peer URLs of the other members in the settings, until the membership is known."""
        settings = self.settings
        if self.member_id in self.membership.members:
            return ()
        others = (
            urls for name, urls in settings._bootstrap_cluster.items() if name != settings.name
        )
        return tuple(url for urls in others for url in urls)

    def _note_removal(self, is_forced_out: bool) -> None:
        if is_forced_out:
            self.forced_out.set()
        self.removed.set()

    def _name_of(self, peer: int) -> str:
        member = self.membership.members.get(peer)
        return "" if member is None else member.name

    def begin_revision_times(self) -> None:
        """Forget the times of the entries so far, which were applied long after their commit."""
        self.revision_times.begin(self.rows.applied_index, self.store.revision)

    def compaction_policy(self) -> Policy | None:
        """A new policy for each start of the compactor; None turns automatic compaction off."""
        chosen = self.settings.compaction
        if not chosen.retention:
            return None
        if chosen.by_revision:
            return ByCount(int(chosen.retention))
        return ByAge(chosen.retention, trio.current_time())

    def _drop_log(self) -> None:
        """Let etcd's members join again: they get a snapshot instead of quota entries."""
        self.snapshotter.drop_log()

    def _follow_members(self) -> None:
        self._membership_effects.follow()

    async def _let_leases_run_out(self, term: int) -> None:
        """A leader's duty: its lessor is the primary one, which lets leases expire.

        It starts after all entries of earlier leaders are applied.  They may have revoked a lease,
        which this member would otherwise renew for a client and then delete.
        """
        await self.mvcc.wait_applied(self.core.log.last_index)
        self.lessor.lead(term)
        try:
            await trio.sleep_forever()
        finally:
            self.lessor.follow()


def _make_backup(parts: Components, seams: Seams) -> BackupActor | None:
    if seams.backup is None:
        return None
    from trioetcd.actors.backup.access import Source  # only for members with a backup
    from trioetcd.actors.backup.actor import BackupActor

    def is_voter() -> bool:
        own = parts.membership.members.get(parts.member_id)
        return own is not None and not own.is_learner

    source = Source(
        parts.cluster_id,
        parts.applier,
        parts.backend,
        parts.revision_times,
        parts.disk,
        seams.backend_executor,
        parts.log_writer.directory,
        lambda: parts.raft.status.term,
        parts.timekeeper.confirm,
        partial(parts.proposals.propose, "alarm", b""),  # lists the alarms
        parts.unix_seconds,
        seams.secrets,
        parts.member_id,
        is_voter,
    )
    periods = parts.settings.backup_retention, parts.settings.backup_interval
    backup = BackupActor(source, *seams.backup, *periods, parts.log)
    parts.duties.append(backup.lead)
    return backup
