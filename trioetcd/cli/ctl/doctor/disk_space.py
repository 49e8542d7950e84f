"""Findings about databases that are full, nearly full, or mostly free pages.

Compaction frees old revisions, and defragmentation returns free pages to the disk;
`trioetcd ctl reclaim` does both.  Where that would free nothing, present keys fill the database,
and the finding says so.
"""

from __future__ import annotations

from collections.abc import Iterator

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
        # Members with this alarm do not compact.
        if any(kind == "CORRUPT" for _, kind in facts.alarms):
            fix = (f"# once all data are right: {RECLAIM}",)
        yield Finding(
            Severity.CRITICAL,
            "the database is full: writes are refused",
            f"alarm NOSPACE of {', '.join(f'{member:x}' for member in sick)}{shown}",
            fix,
        )


def nearly_full(facts: ClusterFacts) -> Iterator[Finding]:
    if any(kind == "NOSPACE" for _, kind in facts.alarms):
        return  # further findings would repeat this one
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
