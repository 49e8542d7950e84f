"""Findings about databases and disks that are full or nearly full, and about free pages.

Compaction frees old revisions, and defragmentation returns free pages to the disk;
`trioetcd ctl reclaim` does both.  Where that would free nothing, present keys fill the database,
and the finding says so.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from trioetcd.cli.ctl.doctor.findings import (
    Finding,
    Severity,
    answering_members,
    format_mib,
    name_of,
)
from trioetcd.cli.ctl.monitor.cluster_facts import ClusterFacts, MemberFacts

FULL_SHARE = 0.90  # share of the quota above which writes soon raise the alarm again
QUOTA_SHARE = 0.80
# Least free bytes and share that are worth a defragmentation, if space is short.
FREE_BYTES, FREE_SHARE = 1 << 20, 0.10
FRAGMENTED_BYTES, FRAGMENTED_SHARE = 100 << 20, 0.5
RECLAIM = "trioetcd ctl reclaim"
FULL_OF_KEYS = (
    "# its keys fill it: delete some (trioetcd ctl del PREFIX --prefix), or start members with a "
    "larger --quota-backend-bytes"
)
# A disk is nearly full with less room than this share of it, unless that many bytes are left.
DISK_SHARE, DISK_BYTES = 0.10, 1 << 30
FULL_DISK_BYTES = 2 << 20  # with less room, writes soon raise the alarm again
FULL_DISK = (
    "# free space on that disk or enlarge it, or delete keys (trioetcd ctl del PREFIX --prefix); "
    "never delete files of the data directory"
)


class DiskFacts(NamedTuple):
    """The file system of a member's data directory, or of its separate WAL directory."""

    member: str
    directory: str  # "data" or "wal"
    free: int
    size: int
    room: int  # bytes that clients can write before NOSPACE

    def __str__(self) -> str:
        return (
            f"{self.member}: {format_mib(self.free)} free of {format_mib(self.size)} for the "
            f"{self.directory} directory, room for {format_mib(self.room)} of writes"
        )

    @property
    def is_nearly_full(self) -> bool:
        return self.room < min(DISK_SHARE * self.size, DISK_BYTES)


def disks_of(one: MemberFacts) -> list[DiskFacts]:
    """A member's disks, that of the database first; none for etcd and earlier releases."""
    if one.metrics is None:
        return []
    found = []
    for directory in ("data", "wal"):
        free, size, room = (
            int(one.metrics.number(f"trioetcd_disk_{what}_bytes", directory=directory))
            for what in ("free", "size", "room")
        )
        found += [DiskFacts(name_of(one), directory, free, size, room)] if size else []
    return found


def _tight_disks(facts: ClusterFacts) -> list[DiskFacts]:
    return [disk for one in facts.members for disk in disks_of(one) if disk.is_nearly_full]


def full(facts: ClusterFacts) -> Iterator[Finding]:
    sick = [member for member, kind in facts.alarms if kind == "NOSPACE"]
    if sick:
        shown = "".join(
            f"; {_of_quota(one)}" for one, _ in answering_members(facts) if quota_of(one)
        )
        is_lasting = any(
            is_nearly_full(one) for one, _ in answering_members(facts)
        ) and not _can_reclaim(facts)
        fix: tuple[str, ...] = (FULL_OF_KEYS, f"# then: {RECLAIM}") if is_lasting else (RECLAIM,)
        what, tight = "the database is full", _tight_disks(facts)
        if tight:
            what, shown = "a disk is nearly full", "".join(f"; {disk}" for disk in tight)
            fix = (FULL_DISK, RECLAIM)
        # Members with this alarm do not compact.
        if any(kind == "CORRUPT" for _, kind in facts.alarms):
            fix = (f"# once all data are right: {RECLAIM}",)
        yield Finding(
            Severity.CRITICAL,
            f"{what}: writes are refused",
            f"alarm NOSPACE of {', '.join(f'{member:x}' for member in sick)}{shown}",
            fix,
        )


def nearly_full(facts: ClusterFacts) -> Iterator[Finding]:
    if any(kind == "NOSPACE" for _, kind in facts.alarms):
        return  # further findings would repeat this one
    if disks := _tight_disks(facts):
        names = ", ".join(dict.fromkeys(disk.member for disk in disks))
        yield Finding(
            Severity.WARNING,
            f"the disk of {names} is nearly full",
            "; ".join(map(str, disks)),
            (FULL_DISK, RECLAIM) if _can_reclaim(facts) else (FULL_DISK,),
        )
    tight = [one for one, _ in answering_members(facts) if is_nearly_full(one)]
    if tight:
        yield Finding(
            Severity.WARNING,
            f"the database of {', '.join(map(name_of, tight))} is nearly full",
            ", ".join(map(_of_quota, tight)),
            (RECLAIM,) if _can_reclaim(facts) else (FULL_OF_KEYS,),
        )


def fragmented(facts: ClusterFacts) -> Iterator[Finding]:
    loose = [one for one, _ in answering_members(facts) if _is_mostly_free(one)]
    if loose:
        yield Finding(
            Severity.ADVICE,
            f"most of the database of {', '.join(map(name_of, loose))} is free",
            ", ".join(
                f"{format_mib(used_of(one))} in use of {format_mib(size_of(one))}" for one in loose
            ),
            (f"{RECLAIM} --keep-history",),
        )


def _can_reclaim(facts: ClusterFacts) -> bool:
    """Whether compaction or defragmentation would free space."""
    latest = max((status.header.revision for _, status in answering_members(facts)), default=0)
    compacted = max(map(_compact_revision, facts.members), default=0)
    return latest > compacted or any(is_fragmented(one) for one, _ in answering_members(facts))


def _compact_revision(one: MemberFacts) -> int:
    """From 3.6 on, a hash at the compacted revision names the compaction before the last one."""
    metric = one.metrics.number("etcd_debugging_mvcc_compact_revision") if one.metrics else 0.0
    return max(int(metric), one.hash[2] if one.hash else 0)


def size_of(one: MemberFacts) -> int:
    return one.status.dbSize if one.status is not None else 0


def used_of(one: MemberFacts) -> int:
    return one.status.dbSizeInUse if one.status is not None else 0


def quota_of(one: MemberFacts) -> int:
    """The member's quota in bytes; 0: unknown, or none."""
    reported = one.status.dbSizeQuota if one.status is not None else 0
    shown = one.metrics.number("etcd_server_quota_backend_bytes") if one.metrics else 0.0
    return max(reported or int(shown), 0)


def is_nearly_full(one: MemberFacts, share: float = QUOTA_SHARE) -> bool:
    return 0 < share * quota_of(one) < size_of(one)


def is_fragmented(one: MemberFacts) -> bool:
    """Whether defragmentation frees enough to be worth it."""
    return size_of(one) - used_of(one) > max(FREE_BYTES, FREE_SHARE * size_of(one))


def _is_mostly_free(one: MemberFacts) -> bool:
    size, used = size_of(one), used_of(one)
    return size - used > FRAGMENTED_BYTES and used < FRAGMENTED_SHARE * size


def _of_quota(one: MemberFacts) -> str:
    return f"{name_of(one)}: {format_mib(size_of(one))} of {format_mib(quota_of(one))}"
