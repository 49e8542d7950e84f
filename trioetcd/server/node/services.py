"""Builds the services that clients and other members call, and the duties that use them."""

from collections.abc import Iterator
from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING

from trioetcd.actors.raft.actor import Duty
from trioetcd.server.api.observe.interceptors import HandlingTimes, observe
from trioetcd.server.api.pipeline.admission import GatedRegistry
from trioetcd.server.api.pipeline.local_calls import Caller
from trioetcd.server.api.roster.connections import Roster
from trioetcd.server.api.services.auth import AuthService, Passwords
from trioetcd.server.api.services.cluster.changes import MemberChanges
from trioetcd.server.api.services.cluster.promotion import PromotionForwarder, Promotions
from trioetcd.server.api.services.cluster.registration import Registrations, ReplicaAdditions
from trioetcd.server.api.services.cluster.removal import Removals
from trioetcd.server.api.services.cluster.service import ClusterService
from trioetcd.server.api.services.concurrency import ElectionService, LockService
from trioetcd.server.api.services.health import HealthService
from trioetcd.server.api.services.kv import KVService
from trioetcd.server.api.services.lease import LeaseService
from trioetcd.server.api.services.maintenance import DowngradeService, MaintenanceService
from trioetcd.server.api.services.monitor import MonitorService
from trioetcd.server.api.services.peer_rpcs import PeerRPCs
from trioetcd.server.api.services.quotas import QuotaService
from trioetcd.server.api.services.reflection import ReflectionService
from trioetcd.server.api.services.snapshot import SnapshotService
from trioetcd.server.api.services.watch import WatchService
from trioetcd.server.audit import Audit
from trioetcd.server.config.node_settings import TracingSettings
from trioetcd.server.healing.source import HealingSource
from trioetcd.server.healing.standing import require_fit_to_vote
from trioetcd.server.integrity.comparison import Comparison
from trioetcd.server.integrity.corruption import CorruptionChecks
from trioetcd.server.integrity.fingerprints import Fingerprints
from trioetcd.server.integrity.outvoted import OutvotedHandover, OutvotedState
from trioetcd.server.integrity.repair_source import RepairSource
from trioetcd.server.node.components import Components
from trioetcd.server.node.duties.cluster_version import VersionDuty, may_hold_3_4
from trioetcd.server.node.duties.lease_expiry import let_leases_expire
from trioetcd.server.node.duties.monitor import answer_report
from trioetcd.server.node.duties.promotion import promote_learners
from trioetcd.server.node.duties.reclaimer import Reclaimer
from trioetcd.server.peer.protocol import (
    DATABASE_SIZE,
    DEFRAGMENT,
    DISK_SPACE,
    FINGERPRINT,
    HEAL,
    OUTVOTED,
    STANDING,
    VOTER_FORMATS,
)
from trioetcd.server.peer.server import PeerService, RPCHandler
from trioetcd.server.peer.voter_formats import report_formats
from trioetcd.server.storage.old_revisions import OldRevisionMeter
from trioetcd.server.storage.snapshots import BackendTarget
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.support.extras import install_command

if TYPE_CHECKING:
    from trioetcd.server.api.observe.tracing import Tracing


class Services:
    """The registries of a member's ports, and the services that other modules use directly."""

    def __init__(self, parts: Components) -> None:
        self.member_changes = _make_member_changes(parts)
        self.removals = _make_removals(parts, self.member_changes)
        self.promotions = _make_promotions(parts, self.member_changes)
        self.cluster = _make_cluster(parts, self.member_changes, self.removals, self.promotions)
        self.maintenance = _make_maintenance(parts)
        self.roster = Roster(parts.auth, parts.seams.unix_seconds)
        self.monitor = MonitorService(
            parts.member_id, parts.membership, parts.links, parts.permissions, self.roster
        )
        self.auth = _make_auth(parts)
        self.corruption = _make_corruption_checks(parts, self.maintenance)
        self.comparison = _make_comparison(parts)
        self.old_revisions = OldRevisionMeter(parts.store, parts.clients.own, parts.gate)
        self.reclaimer = _make_reclaimer(parts, self.old_revisions)
        self.repair_source = RepairSource(
            parts.backend, parts.core, parts.links, parts.membership, parts.alarms
        )
        self.healing_source = _make_healing_source(parts)
        fast_path = parts.settings._fast_path
        self.registry = GatedRegistry(parts.gate, parts.permissions, fast_path=fast_path)
        self.peer_registry = Registry(fast_path=fast_path)
        self._serve_clients(parts)
        self._observe_calls(parts)
        self._serve_members(parts)
        unless_outvoted = partial(_make_handover(parts).lead, list(self._duties(parts)))
        self.duties: list[Duty] = [self.comparison.run, unless_outvoted]
        # HashKV at a compacted revision is etcd's only where someone is expected to compare it.
        parts.store.hashes_compactions = lambda: bool(
            parts.settings.compact_hash_check_interval or parts.links.etcd_members
        )

    def _serve_clients(self, parts: Components) -> None:
        registry = self.registry
        in_the_name_of = partial(Caller, registry)
        for service in (
            _make_kv(parts),
            WatchService(parts.hub, parts.reads, parts.permissions, parts.settings.release),
            _make_lease(parts),
            self.auth,
            self.cluster,
            self.maintenance,
            self.monitor,
            SnapshotService(
                parts.backend, parts.clients, parts.disk_space.fits_next_to_reserve, parts.log
            ),
            DowngradeService(
                parts.membership, parts.links, parts.proposals, parts.reads, parts.headers
            ),
            _make_quotas(parts),
            HealthService(parts.gate),
            ReflectionService(lambda: registry.services),
            LockService(in_the_name_of, parts.proposals, parts.dispatcher),
            ElectionService(in_the_name_of, parts.proposals, parts.dispatcher),
        ):
            service.register(registry)
        parts.slow.watch(registry)

    def _observe_calls(self, parts: Components) -> None:
        """Wrap all handlers for extensive metrics, the audit log and tracing, if they are on."""
        settings = parts.settings
        self.handling = HandlingTimes()
        if settings.extensive_metrics:
            self.handling.expect(self.registry)
            observe(self.registry, self.handling)
        self.audit: Audit | None = None
        if settings.audit_log is not None:
            self.audit = Audit(parts.permissions, parts.seams.unix_seconds)
            self.audit_file = parts.seams.audit_file(settings.audit_log)
            observe(self.registry, self.audit)
            parts.dispatcher.observer = self.audit
        self.tracing = _make_tracing(parts, settings.tracing) if settings.tracing else None
        if self.tracing is not None:
            observe(self.registry, self.tracing)

    def _serve_members(self, parts: Components) -> None:
        service = PeerService(
            parts.member_id,
            parts.storage.cluster_id,
            parts.raft,
            parts.membership,
            parts.links,
            parts.arbiter,
            BackendTarget(parts.rows, parts.disk_space, self.comparison.own_state.refuses_snapshot),
            parts.seams.backend_executor,
            parts.log,
            parts.links.traffic,
            parts.formats,
        )
        questions = PeerRPCs(
            parts.member_id,
            parts.storage.cluster_id,
            parts.membership,
            parts.store,
            parts.links,
            self.promotions,
            parts.leases_router,
            self.maintenance.hash_kv_of,
            self.corruption.verified_hash,
            self.repair_source.send_database,
        )
        others: dict[str, RPCHandler] = {
            STANDING: parts.self_report.respond,
            HEAL: self.healing_source.heal,
            VOTER_FORMATS: partial(report_formats, parts.membership, parts.formats),
            DISK_SPACE: partial(answer_report, parts.member_id, parts.disk_space),
            DATABASE_SIZE: self.reclaimer.report,
            DEFRAGMENT: self.reclaimer.defragment,
            FINGERPRINT: self.comparison.fingerprints.respond,
            OUTVOTED: self.comparison.accept_result,
        }
        service.register(self.peer_registry, {**questions.answers, **others})
        questions.register_open(self.peer_registry)
        self.peer_questions = questions.answers

    def _duties(self, parts: Components) -> Iterator[Duty]:
        settings, membership, links = parts.settings, parts.membership, parts.links
        yield partial(let_leases_expire, parts.lessor, parts.core, parts.mvcc)
        if parts.backup is not None:
            # It waits, so that a restore's jump cannot fall into the middle of a timeline.
            yield partial(parts.agreed_jump.then, parts.backup.lead)
        yield VersionDuty(parts.member_id, membership, links, parts.proposals, parts.log).run
        yield partial(
            promote_learners, membership, parts.core.status, links, parts.formats, self.promotions
        )
        yield self.corruption.end_alarms
        if settings.auto_reclaim:
            yield self.reclaimer.run
        if settings.corrupt_check_interval:
            yield self.corruption.every(settings.corrupt_check_interval)
        if settings.compact_hash_check_interval:
            yield self.corruption.every_compaction(settings.compact_hash_check_interval)


def _make_kv(parts: Components) -> KVService:
    settings = parts.settings
    return KVService(
        parts.dispatcher,
        parts.store,
        parts.proposals,
        parts.reads,
        parts.headers,
        parts.raft.status,
        parts.permissions,
        parts.state.applier.checked_txns,
        max_txn_ops=settings.max_txn_ops,
        chunk_bytes=settings.max_request_bytes,
    )


def _make_member_changes(parts: Components) -> MemberChanges:
    settings = parts.settings
    return MemberChanges(
        parts.membership,
        parts.raft,
        parts.links,
        parts.log,
        next_id=parts.ids.next,
        timeout=settings.request_timeout,
        strict=settings.strict_reconfig_check,
        not_appending=parts.disk_space.policy.members_behind,
    )


def _make_removals(parts: Components, changes: MemberChanges) -> Removals:
    return Removals(
        changes, parts.membership, parts.raft, parts.links, parts.core.status, parts.log
    )


def _make_promotions(parts: Components, changes: MemberChanges) -> Promotions:
    require_fit = partial(require_fit_to_vote, parts.links, parts.self_report.standing)
    return Promotions(
        changes, parts.membership, parts.raft, parts.core.status, require_fit=require_fit
    )


def _make_cluster(
    parts: Components, changes: MemberChanges, removals: Removals, promotions: Promotions
) -> ClusterService:
    settings, membership, links, reads = parts.settings, parts.membership, parts.links, parts.reads
    registrations = Registrations(
        changes,
        membership,
        links,
        reads,
        parts.clone_check,
        unix_seconds=parts.seams.unix_seconds,
        max_learners=settings.max_learners,
    )
    replicas = ReplicaAdditions(
        parts.member_id, changes, membership, links, reads, parts.clone_check, parts.formats
    )
    forwarder = PromotionForwarder(
        promotions, parts.raft, links, reads, parts.permissions, timeout=settings.request_timeout
    )
    return ClusterService(
        parts.dispatcher, parts.headers, membership, registrations, replicas, removals, forwarder
    )


def _make_maintenance(parts: Components) -> MaintenanceService:
    return MaintenanceService(
        parts.dispatcher,
        parts.store,
        parts.mvcc,
        parts.backend,
        parts.raft,
        parts.membership,
        parts.alarms,
        parts.reads,
        parts.headers,
        parts.quota,
        parts.gate,
        parts.permissions,
        parts.log,
        timeout=parts.settings.request_timeout,
    )


def _make_auth(parts: Components) -> AuthService:
    seams = parts.seams
    return AuthService(
        parts.dispatcher,
        parts.auth,
        parts.tokens,
        Passwords(seams.password_executor, seams.secrets, parts.settings.bcrypt_cost),
        parts.proposals,
        parts.reads,
        parts.headers.write,
        parts.log,
        lambda: may_hold_3_4(parts.membership, parts.links),
        lambda: parts.links.etcd_members.values(),
    )


def _make_lease(parts: Components) -> LeaseService:
    return LeaseService(
        parts.dispatcher,
        parts.leases_router,
        parts.ids,
        parts.headers.write,
        lambda: parts.store.revision,
        parts.permissions,
    )


def _make_quotas(parts: Components) -> QuotaService:
    return QuotaService(
        parts.member_id,
        parts.state.quotas,
        parts.proposals,
        parts.reads,
        parts.membership,
        parts.links,
        parts.formats,
    )


def _make_corruption_checks(parts: Components, maintenance: MaintenanceService) -> CorruptionChecks:
    return CorruptionChecks(
        parts.member_id,
        maintenance.hash_kv_of,
        parts.backend,
        parts.alarms,
        parts.membership,
        parts.links,
        parts.store,
        parts.reads,
        parts.proposals,
        parts.log,
    )


def _make_comparison(parts: Components) -> Comparison:
    fingerprints = Fingerprints(
        parts.state, parts.core, parts.mvcc, parts.backend, parts.gate, parts.clients.own
    )
    own_state = OutvotedState(
        parts.gate,
        parts.client_refusal,
        parts.identity_file,
        parts.backend,
        parts.given_up,
        parts.log,
        give_up_proposals=parts.dispatcher.pending.give_up,
    )
    return Comparison(
        fingerprints,
        own_state,
        parts.core,
        parts.membership,
        parts.links,
        parts.reads,
        parts.gate,
        parts.log,
        request_timeout=parts.proposals.timeout,
        renew_backup=parts.backup.renew_snapshot if parts.backup else None,
    )


def _make_handover(parts: Components) -> OutvotedHandover:
    return OutvotedHandover(
        parts.gate,
        parts.raft,
        parts.membership,
        parts.links,
        parts.seams.rng,
        parts.log,
        election_timeout=parts.settings.election_timeout,
        heartbeat_interval=parts.settings.heartbeat_interval,
    )


def _make_reclaimer(parts: Components, old_revisions: OldRevisionMeter) -> Reclaimer:
    return Reclaimer(
        parts.member_id,
        parts.store,
        parts.backend,
        parts.quota,
        parts.gate,
        parts.disk_space,
        old_revisions,
        parts.revision_times,
        parts.membership,
        parts.alarms,
        parts.proposals,
        parts.links,
        parts.log,
    )


def _make_healing_source(parts: Components) -> HealingSource:
    return HealingSource(
        parts.raft,
        parts.core,
        parts.links,
        parts.self_report,
        parts.arbiter,
        parts.reads,
        parts.proposals,
        parts.log,
    )


def _make_tracing(parts: Components, settings: TracingSettings) -> Tracing | None:
    try:
        from trioetcd.server.api.observe.tracing import Tracing
    except ImportError as error:
        message = "distributed tracing is off, because the extra tracing is not installed"
        parts.log.warning(message, error=str(error), hint=install_command("tracing"))
        return None
    return Tracing(parts.proposals.times, parts.seams.unix_seconds, **asdict(settings))
