"""Builds the services for clients from a member's parts, and registers them.

`Components` calls these functions once proposals, reads and permissions are built.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from trioetcd.actors.cluster.versions import is_below
from trioetcd.server.api.pipeline.admission import FilteredRegistry
from trioetcd.server.api.pipeline.local_calls import Caller
from trioetcd.server.api.services.auth import AuthService, Passwords
from trioetcd.server.api.services.cluster import ClusterService
from trioetcd.server.api.services.concurrency import ElectionService, LockService
from trioetcd.server.api.services.health import HealthService
from trioetcd.server.api.services.kv import KVService
from trioetcd.server.api.services.lease import LeaseService
from trioetcd.server.api.services.maintenance import DowngradeService, MaintenanceService
from trioetcd.server.api.services.reflection import ReflectionService
from trioetcd.server.api.services.snapshot import SnapshotService
from trioetcd.server.api.services.watch import WatchService
from trioetcd.server.node.duties.cluster_version import may_hold_3_4
from trioetcd.wire.grpc.server.service import Context

if TYPE_CHECKING:
    from trioetcd.server.node.components import Components, Seams


def register_all(parts: Components) -> FilteredRegistry:
    """A registry with all services: those that `parts` already has, and the others."""

    def in_the_name_of(context: Context) -> Caller:
        return Caller(registry, context)

    async def permissions_applied() -> None:
        if parts.auth.enabled:
            await parts.reads.leader_applied()

    services = (
        parts.kv,
        WatchService(
            parts.hub, parts.permissions.require_read, permissions_applied, parts.settings.release
        ),
        LeaseService(
            parts.lessors,
            parts.proposals,
            parts.quota,
            parts.ids,
            parts.headers.write,
            lambda: parts.store.revision,
            parts.permissions,
        ),
        parts.auth_service,
        parts.cluster,
        parts.maintenance,
        SnapshotService(parts.backend, parts.log_to),
        DowngradeService(
            parts.membership, parts.links, parts.proposals, parts.reads, parts.headers
        ),
        HealthService(),
        ReflectionService(lambda: registry.services),
        LockService(in_the_name_of, parts.proposals),
        ElectionService(in_the_name_of, parts.proposals),
    )
    registry = FilteredRegistry(parts.gate, parts.permissions)
    for service in services:
        service.register(registry)
    parts.slow.watch(registry)
    return registry


def make_kv(parts: Components) -> KVService:
    settings = parts.settings
    parts.store.keys_only_has_lease = is_below(settings.release, "3.7.0")
    return KVService(
        parts.store,
        parts.proposals,
        parts.reads,
        parts.headers,
        parts.raft.status,
        parts.quota,
        parts.gate,
        parts.permissions,
        parts.slow,
        parts.applier.checked_txns,
        max_txn_ops=settings.max_txn_ops,
        chunk_bytes=settings.max_request_bytes,
    )


def make_cluster(parts: Components) -> ClusterService:
    settings = parts.settings
    return ClusterService(
        parts.membership,
        parts.raft,
        parts.links,
        parts.reads,
        parts.headers,
        parts.core.status,
        parts.permissions,
        parts.log_to,
        next_id=parts.ids.next,
        unix_seconds=parts.unix_seconds,
        timeout=settings.request_timeout,
        strict=settings.strict_reconfig_check,
        max_learners=settings.max_learners,
    )


def make_maintenance(parts: Components) -> MaintenanceService:
    return MaintenanceService(
        parts.store,
        parts.apply_actor,
        parts.backend,
        parts.raft,
        parts.membership,
        parts.alarms,
        parts.proposals,
        parts.reads,
        parts.headers,
        parts.quota,
        parts.permissions,
        parts.log_to,
        timeout=parts.settings.request_timeout,
    )


def make_auth(parts: Components, seams: Seams) -> AuthService:
    return AuthService(
        parts.auth,
        parts.tokens,
        Passwords(seams.password_worker, seams.secrets, parts.settings.bcrypt_cost),
        parts.proposals,
        parts.reads,
        parts.headers.write,
        parts.log_to,
        lambda: parts.membership.members.keys() - {parts.member_id},
        parts.formats,
        lambda: may_hold_3_4(parts.membership, parts.links),
        lambda: parts.links.etcd_members.values(),
    )
