"""Gives each group of metrics the parts of a member that it reads."""

from collections.abc import Iterator, Mapping

from trioetcd.actors.wal.disk import RealDisk
from trioetcd.server.metrics import backup, healing, member, peers, rpc, settings, storage
from trioetcd.server.metrics.disk_probe import DiskProbe
from trioetcd.server.metrics.families import Family
from trioetcd.server.metrics.member import Health
from trioetcd.server.metrics.page import Sources
from trioetcd.server.node.components import Components
from trioetcd.server.node.services import Services


def metric_sources(parts: Components, services: Services, health: Health) -> Sources:
    """Call this once for a member, because the probes of its disks last from scrape to scrape."""
    disk, files = parts.seams.disk, parts.storage
    directories = {"data": files.snapshot_directory, "wal": files.log_writer.directory}
    disk_probes = {
        name: DiskProbe(disk, directory)
        for name, directory in directories.items()
        if isinstance(disk, RealDisk)
    }

    def sources() -> Iterator[Iterator[Family]]:
        yield _member(parts, services, health)
        yield _storage(parts, services, disk_probes)
        yield healing.families(
            parts.healer, parts.given_up, parts.origins, parts.client_refusal, parts.arbiter.refused
        )
        yield settings.families(parts.settings)
        yield backup.families(parts.backup)
        yield peers.families(parts.member_id, parts.membership, parts.links)
        yield rpc.families(services.registry, services.handling)
        yield rpc.fairness(parts.clients)

    return sources


def _member(parts: Components, services: Services, health: Health) -> Iterator[Family]:
    status = parts.raft.status
    yield from member.identity(parts.member_id, parts.settings, parts.membership)
    yield peers.advertised_urls(parts.settings.peer_urls)
    yield from member.admission(parts.quota.limit_bytes, parts.auth.revision, parts.alarms)
    yield from member.raft(
        status, parts.rows.applied_index, parts.dispatcher, parts.proposals, parts.reads
    )
    yield from member.replicas(parts.core, status, parts.membership, parts.started_at)
    yield from member.applying(parts.mvcc, parts.state.applier.times, parts.slow.listings)
    yield from member.request_times(parts.proposals.times)
    yield from member.promotions(services.promotions)
    yield from member.health_checks(health)


def _storage(
    parts: Components, services: Services, disk_probes: Mapping[str, DiskProbe]
) -> Iterator[Family]:
    times, log_writer = parts.state.applier.times, parts.storage.log_writer
    yield from storage.disks(parts.disk_space, parts.gate.is_aside, parts.monitor.steps_aside)
    yield storage.disk_stalls(disk_probes)
    yield from storage.auto_reclaim(services.reclaimer.actions)
    yield from storage.log(parts.wal, log_writer.written_bytes, parts.snapshotter.saves)
    yield from storage.database(
        parts.backend, parts.rows.engine, parts.commit_times, services.maintenance
    )
    yield from storage.damage(parts.repair, parts.backend.scrubs)
    yield from storage.different_data(services.comparison)
    yield from storage.keys(parts.store, parts.proposals.times, times)
    yield from storage.compaction(parts.mvcc.compactions, parts.seams.unix_seconds())
    yield from storage.watchers(parts.hub.watches, parts.store)
    yield from storage.leases(parts.state.leases, parts.lessor)
