"""Metrics of the continuous backup; a member without `--backup-to` has none."""

import math
from collections.abc import Iterator
from typing import TYPE_CHECKING

import trio

from trioetcd.server.metrics.families import Family, counter, gauge

if TYPE_CHECKING:
    from trioetcd.actors.backup.actor import BackupActor
    from trioetcd.actors.backup.status import BackupStatus

NAME = "trioetcd_backup"


def families(backup: BackupActor | None) -> Iterator[Family]:
    if backup is None:
        return
    access, status, now = backup.access, backup.status, trio.current_time()
    archive = access.archive
    yield gauge(f"{NAME}_info", "Where this member archives, and the id of its key.").add(
        1, destination=archive.destination.url, key=archive.key.id if archive.key else ""
    )
    retention = 0 if math.isinf(backup.retention) else backup.retention
    yield gauge(f"{NAME}_retention_seconds", "The value of --backup-retention.", retention)
    yield gauge(f"{NAME}_interval_seconds", "The value of --backup-interval.", access.interval)
    errors = gauge(f"{NAME}_error", "Activities whose last attempt failed; 1 each.")
    for activity, reason in sorted(status.errors.items()):
        errors.add(1, activity=activity, reason=reason)
    yield errors
    yield counter(f"{NAME}_failures_total", "Failed attempts.", status.failures)
    yield counter(f"{NAME}_gaps_total", "Gaps that this member has recorded.", status.gaps)
    if status.current_at is None:
        yield from _following(status, now)
    else:
        meaning = "For how long the archive is not known to have all entries; on the leader."
        yield gauge(f"{NAME}_lag_seconds", meaning, round(now - status.current_at, 3))
        yield from _leading(status, now)


def _leading(status: BackupStatus, now: float) -> Iterator[Family]:
    if status.history is None or status.archived is None:
        return
    yield gauge(f"{NAME}_revision", "The last archived revision.", status.archived.revision)
    yield gauge(
        f"{NAME}_last_entry_age_seconds",
        "Age of the last archived entry; it also grows while the cluster is idle.",
        round(now - status.archived_at, 3),
    )
    yield gauge(
        f"{NAME}_clock_difference_seconds",
        "Difference between the leader's clock and the times that the destination gives its files.",
        round(status.clock_difference, 3),
    )
    yield gauge(f"{NAME}_history_seconds", "For how long the leader writes to its timeline.").add(
        round(now - status.history_since, 3), history=status.history.id
    )


def _following(status: BackupStatus, now: float) -> Iterator[Family]:
    if status.listed_at is None:
        return
    yield gauge(
        f"{NAME}_listing_age_seconds",
        "Time since this follower listed the destination.",
        round(now - status.listed_at, 3),
    )
    listed = gauge(f"{NAME}_listed_history", "This cluster's timelines in that listing; 1 each.")
    for history in status.listed:
        listed.add(1, history=history.id)
    yield listed
