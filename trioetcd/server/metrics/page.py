"""The /metrics endpoint, which collects all metrics of a member on each scrape."""

import zlib
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.wal.disk import RealDisk
from trioetcd.server.metrics import backup, clients, healing, member, peers, process, rpc, storage
from trioetcd.server.metrics.disk_probe import DiskProbe
from trioetcd.server.metrics.families import CONTENT_TYPE, Family, counter, gauge, render
from trioetcd.server.metrics.member import Health
from trioetcd.wire.http import HTTPRequest, HTTPResponse

if TYPE_CHECKING:
    from trioetcd.server.node.components import Components
    from trioetcd.server.node.services import Services


class MetricsPage:
    """The endpoint of one member; members in one process share nothing."""

    def __init__(
        self,
        parts: Components,
        services: Services,
        health: Health,
        reload_failures: Callable[[], set[str]],
        expiries: Callable[[], dict[str, float]],
    ) -> None:
        self._parts = parts
        self._services = services
        self._health = health
        self._reload_failures = reload_failures
        self._expiries = expiries
        self._scrapes = 0
        directories = {"data": parts.snapshot_directory, "wal": parts.log_writer.directory}
        self._disk_probes = {
            name: DiskProbe(parts.disk, directory)
            for name, directory in directories.items()
            if isinstance(parts.disk, RealDisk)
        }

    async def __call__(self, request: HTTPRequest) -> HTTPResponse:
        """Written in steps of less than a millisecond, so that scrapes do not delay calls."""
        families = await clients.families(self._services.roster)
        for source in self._sources():
            families += source
            await trio.lowlevel.checkpoint()
        body = render(families)
        self._scrapes += 1
        headers = [(b"content-type", CONTENT_TYPE)]
        if request.accepts_gzip:
            await trio.lowlevel.checkpoint()
            headers.append((b"content-encoding", b"gzip"))
            body = _gzip(body)
        return HTTPResponse(200, body, headers)

    def _sources(self) -> Iterator[Iterator[Family]]:
        yield self._member()
        yield self._storage()
        parts = self._parts
        yield healing.families(
            parts.healer, parts.origins, parts.client_refusal, parts.arbiter.refused
        )
        yield backup.families(self._parts.backup)
        yield peers.families(self._parts.member_id, self._parts.membership, self._parts.links)
        yield rpc.families(self._services.registry, self._services.handling)
        yield rpc.fairness(self._parts.clients)
        yield process.families()
        yield self._certificates()
        yield self._scraping()

    def _member(self) -> Iterator[Family]:
        parts, status = self._parts, self._parts.raft.status
        yield from member.identity(parts.member_id, parts.settings, parts.membership)
        yield peers.advertised_urls(parts.settings.peer_urls)
        yield from member.admission(parts.quota.limit_bytes, parts.auth.revision, parts.alarms)
        yield from member.raft(
            status, parts.rows.applied_index, parts.dispatcher, parts.proposals, parts.reads
        )
        yield from member.replicas(parts.core, status, parts.membership, parts.started_at)
        yield from member.applying(parts.mvcc, parts.applier.times, parts.slow.listings)
        yield from member.request_times(parts.proposals.times)
        yield from member.promotions(self._services.promotions)
        yield from member.health_checks(self._health)

    def _storage(self) -> Iterator[Family]:
        parts, maintenance = self._parts, self._services.maintenance
        yield from storage.disks(parts.disk_space, parts.gate.is_aside, parts.monitor.steps_aside)
        yield storage.disk_stalls(self._disk_probes)
        yield from storage.auto_reclaim(parts.reclaimer.actions)
        yield from storage.log(parts.wal, parts.log_writer.written_bytes, parts.snapshotter.saves)
        yield from storage.database(
            parts.backend, parts.rows.engine, parts.commit_times, maintenance
        )
        yield from storage.damage(parts.repair, parts.backend.scrubs)
        yield from storage.different_data(self._services.comparison)
        yield from storage.keys(parts.store, parts.proposals.times, parts.applier.times)
        yield from storage.compaction(parts.mvcc.compactions, parts.unix_seconds())
        yield from storage.watchers(parts.hub.watches, parts.store)
        yield from storage.leases(parts.lease_table, parts.lessor)

    def _certificates(self) -> Iterator[Family]:
        failed = gauge("trioetcd_tls_reload_failed", "TLS files that cannot be loaded; 1 each.")
        for files in sorted(self._reload_failures()):
            failed.add(1, files=files)
        yield failed
        expiry = gauge(
            "trioetcd_tls_certificate_expiry_timestamp_seconds",
            "When a certificate or a CA that is in use expires, in Unix seconds.",
        )
        for file, unix_seconds in sorted(self._expiries().items()):
            expiry.add(unix_seconds, file=file)
        yield expiry

    def _scraping(self) -> Iterator[Family]:
        yield gauge("promhttp_metric_handler_requests_in_flight", "Scrapes in progress.", 1)
        answered = counter("promhttp_metric_handler_requests_total", "Scrapes served.")
        for code, count in (("200", self._scrapes), ("500", 0), ("503", 0)):
            answered.add(count, code=code)
        yield answered


def _gzip(body: bytes) -> bytes:
    """Compress at the fastest level: the default takes four times as long and saves a tenth."""
    packing = zlib.compressobj(level=1, wbits=zlib.MAX_WBITS | 16)  # 16: in gzip's format
    return packing.compress(body) + packing.flush()
