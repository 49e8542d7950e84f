"""Diagnoses a cluster from its facts, and names the commands that repair it.

Pure: facts in, findings out.  Limits are those of etcd's alert rules where it has them.
"""

from __future__ import annotations

import datetime
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from trioetcd.cli.ctl.doctor import backup, disk_space, histories, peers, replicas
from trioetcd.cli.ctl.doctor.findings import Finding, Severity, answering_members, name_of
from trioetcd.cli.ctl.doctor.mixed_cluster import mixed
from trioetcd.cli.ctl.member_http import STARTING
from trioetcd.cli.ctl.monitor.cluster_facts import (
    HIDDEN_BY_PROXY,
    NO_LOGIN,
    ClusterFacts,
    MemberFacts,
)
from trioetcd.cli.ctl.monitor.prometheus import quantile
from trioetcd.wire.errors import (
    AuthFailed,
    InvalidAuthToken,
    LogIncomplete,
    MemberDamaged,
    MemberDiskFull,
    OtherHistory,
    PermissionDenied,
    UserEmpty,
)

# 99th percentiles that etcd's documentation calls good.
FSYNC_SECONDS, COMMIT_SECONDS = 0.010, 0.025
RTT_SECONDS = 0.150
SAMPLES = 100  # with fewer samples the 99th percentile is only the largest
BEHIND_ENTRIES = 5_000  # entries that a leader keeps for followers that lag
LEADER_CHANGES = 4
CERTIFICATE_DAYS = 30
READY_SHARE = 0.9  # share of the leader's log that a learner needs for promotion; etcd's value
CLOCK_SECONDS = 3.0  # members report their time in whole seconds
_KEEP_ALL_DATA = (
    "# keep the data of every member: any of them may be the only good copy",
    "# to check a single member, stop it and run: trioetcd util verify DATA_DIR",
)
_VERIFY = "# first restart the other members one at a time, to verify their own checksums"
_STOP = "# if this member still differs, stop it and keep a copy of its data; then:"
_MAY_BE_OLDER = (
    "# if the others were bootstrapped or restored without it, only this member has the old data"
)
_THEN_DISARM = "# once all members hold the same data: trioetcd ctl alarm disarm"
_LOOPBACK = ("127.", "localhost", "[::1]", "/", "unix", "node:")


@dataclass(frozen=True)
class Certificate:
    """A certificate's owner, its expiry, and the command that renews it."""

    whose: str
    ends: datetime.datetime
    renew: str  # a line of `Finding.fix`
    deprecation: str = ""  # why etcd 3.6 rejects it
    is_of_member: bool = False

    def finding(self, severity: Severity, words: str, evidence: str, fix: str) -> Finding:
        what = "the certificate of ", self.whose, f" {words}"
        if self.is_of_member:
            return Finding.about(severity, what, evidence, (fix,))
        return Finding(severity, "".join(what), evidence, (fix,))


def diagnose(
    facts: ClusterFacts, certificates: list[Certificate], now: datetime.datetime
) -> list[Finding]:
    """All findings, the most severe first."""
    found = [
        *(finding for check in CHECKS for finding in check(facts)),
        *_certificates(certificates, now),
    ]
    return sorted(found, key=lambda finding: -finding.severity)


_STRANGERS = {error.text for error in (UserEmpty, AuthFailed, PermissionDenied, InvalidAuthToken)}


def _unreachable(facts: ClusterFacts) -> Iterator[Finding]:
    running = ("", MemberDamaged.text, LogIncomplete.text, OtherHistory.text, MemberDiskFull.text)
    lost = [one for one in facts.members if one.error not in running]
    absent = len([one for one in lost if not one.is_learner]) + len(facts.unstarted_voters)
    is_majority_absent = absent * 2 >= facts.voter_count > 0
    # Without a majority the leader steps down.  So if there is a leader, silent members of the
    # majority run, and only this client cannot reach them.
    is_quorum_lost = is_majority_absent and not facts.has_leader
    cannot_commit = is_quorum_lost or disk_space.lacks_writing_majority(facts)
    leaders = {status.leader for _, status in answering_members(facts)}
    for one in lost:
        if one.error.startswith(STARTING):
            continue  # see `_starting`
        if (is_majority_absent and facts.has_leader) or one.member_id in leaders - {0}:
            yield Finding.about(
                Severity.WARNING,
                ("", name_of(one), " cannot be reached from here, while the cluster has a leader"),
                f"{one.endpoint}: {one.error}",
                ("# run doctor where that URL is reachable, or name all members with --endpoints",),
            )
            continue
        severity = Severity.CRITICAL if is_quorum_lost else Severity.WARNING
        state = " does not answer"  # findings with the same words are shown together
        fix: tuple[str, ...] = (f"# check the log of {name_of(one)}, and start it again",)
        if "certificate has expired" in one.error:
            fix = (
                "# renew it on the machine that has the CA's key: trioetcd util certs renew NAME",
                "# also check that this machine's clock is correct",
            )
        elif "tls: " in one.error:
            fix = ("# it is running, but TLS fails: check --cacert, --cert and --key",)
        elif one.error in _STRANGERS:
            state = " does not answer this user"
            fix = ("# it is running, but rejects this user: check --user and --password",)
        elif one.error == NO_LOGIN:
            state = " is running without a quorum"
            fix = ("# it is running, but has no quorum: start or reconnect the other members",)
        elif not facts.has_leader:
            fix += ("# if it logs `no leader yet`, it is waiting for the members named there",)
        elif one.member_id and not (cannot_commit or histories.have_split(facts)):
            fix += ("# if its data is lost:", *_rejoin_steps(one))
        yield Finding.about(severity, ("", name_of(one), state), one.error, fix)
    if facts.list_error not in ("", HIDDEN_BY_PROXY) and not any(
        one.error for one in facts.members
    ):
        yield Finding(Severity.CRITICAL, "the members cannot be listed", facts.list_error)


def _starting(facts: ClusterFacts) -> Iterator[Finding]:
    """Report members that wait to start; their own reason says what ends the wait."""
    for url, reason in facts.silent.items():
        if reason.startswith(STARTING):
            severity = Severity.WARNING if facts.has_leader else Severity.CRITICAL
            what = "the member at ", url, " does not serve yet"
            yield Finding.about(severity, what, reason.removeprefix(STARTING), ())


def _damaged(facts: ClusterFacts) -> Iterator[Finding]:
    check_disk = "# check its disk and its memory: dmesg, smartctl"
    for one in facts.members:
        if one.error == MemberDamaged.text:
            yield Finding.about(
                Severity.CRITICAL,
                ("the database of ", name_of(one), " is damaged"),
                "it refuses clients until it has fetched a copy from another member",
                (
                    "# wait; if this persists, its log says why no member sends a copy",
                    "# keep its data directory: its log may have writes that others lack",
                    check_disk,
                ),
            )
        elif one.metrics and (repairs := one.metrics.number("trioetcd_database_repairs_total")):
            yield Finding.about(
                Severity.WARNING,
                ("", name_of(one), " has repaired a damaged database"),
                f"repairs since it started: {repairs:.0f}",
                (check_disk, "# then delete member/snap/db.lmdb.damaged in its data directory"),
            )


def _no_leader(facts: ClusterFacts) -> Iterator[Finding]:
    fix: tuple[str, ...] = (
        "# start members until a quorum (more than half) is running and connected",
        "# if the quorum is lost permanently: start the member with the latest data once with "
        "--force-new-cluster, and the other members with --join",
        "# with a configuration file, flags are ignored: add `force-new-cluster: true` to the "
        "file, and remove it after that start",
    )
    if any(status.leader == status.header.member_id for _, status in answering_members(facts)):
        fix = ("# the cluster has a leader: check the network between their peer URLs",)
    for one, status in answering_members(facts):
        if not (status.leader or disk_space.lacks_writing_majority(facts)):
            what = "", name_of(one), " knows of no leader"
            yield Finding.about(Severity.CRITICAL, what, f"term {status.raftTerm}", fix)
    leaders = {status.leader for _, status in answering_members(facts) if status.leader}
    if len(leaders) > 1:
        shown = ", ".join(f"{leader:x}" for leader in sorted(leaders))
        yield Finding(Severity.WARNING, "members disagree about which one is the leader", shown)


def _corrupt(facts: ClusterFacts) -> Iterator[Finding]:
    """Blame the members whose hash differs from that of a majority of all voters.

    An alarm blames no member: a corrupt leader that runs etcd or an earlier release raises alarms
    for its healthy followers.  Only hashes of the same revision and compaction are compared.
    """
    if histories.have_split(facts):
        return
    alarms = ", ".join(
        f"alarm {kind} of " + (f"member {member:x}" if member else "no member")
        for member, kind in facts.alarms
        if kind != "NOSPACE"  # reported by `disk_space.full`
    )
    disarm = (_THEN_DISARM,) if alarms else ()
    groups: dict[tuple[int, ...], list[tuple[MemberFacts, int]]] = {}
    for one in facts.members:
        if one.hash is not None:
            groups.setdefault(one.hash[1:], []).append((one, one.hash[0]))
    differing = {at: group for at, group in groups.items() if len({h for _, h in group}) > 1}
    for (revision, _), group in differing.items():
        shown = ", ".join(f"{name_of(one)}: {value:x}" for one, value in group)
        votes = Counter(value for one, value in group if not one.is_learner)
        right = next(
            (value for value, count in votes.items() if count * 2 > facts.voter_count), None
        )
        if right is None or facts.list_error:  # without the list, the voters are unknown
            what = f"members hold different data at revision {revision}, and no majority agrees"
            yield Finding(Severity.CRITICAL, what, shown, (*_KEEP_ALL_DATA, *disarm))
            continue
        for one, value in group:
            if value != right:
                said = "the data of ", name_of(one), " differs from that of the other members"
                fix: tuple[str, ...] = (_VERIFY, _STOP, *_rejoin_steps(one))
                if not all(histories.origin_of(other) for other, _ in group):
                    fix = (_VERIFY, _MAY_BE_OLDER, *_KEEP_ALL_DATA)
                yield Finding.about(Severity.CRITICAL, said, shown, (*fix, *disarm))
    if len(groups) > 1:
        yield Finding(
            Severity.ADVICE,
            "the members' data could not be compared",
            "; ".join(
                f"{', '.join(name_of(one) for one, _ in group)}: revision {revision}, compacted "
                f"at {compacted}"
                for (revision, compacted), group in groups.items()
            ),
            ("# try again; if this persists, keep the data of every member",),
        )
    if alarms and not differing:
        agree = [len(group) for group in groups.values()] == [len(facts.members)]
        why = "all members have the same hash" if agree else "no majority shows a corrupt member"
        what = f"a corruption alarm is active, but {why}"
        yield Finding(Severity.CRITICAL, what, alarms, (*_KEEP_ALL_DATA, *disarm))


def _slow_disk(facts: ClusterFacts) -> Iterator[Finding]:
    for name, most, what in (
        ("etcd_disk_wal_fsync_duration_seconds", FSYNC_SECONDS, "log"),
        ("etcd_disk_backend_commit_duration_seconds", COMMIT_SECONDS, "database"),
    ):
        found = {name_of(one): _p99(one, name) or 0.0 for one, _ in answering_members(facts)}
        slow = [f"{one}: {p99 * 1000:.1f} ms" for one, p99 in found.items() if p99 > most]
        if slow:
            yield Finding(
                Severity.WARNING,
                f"the disk is slow to write the {what}",
                f"99th percentile of {', '.join(slow)}; should be under {most * 1000:.0f} ms",
                ("# give members a faster or a dedicated disk (--wal-dir for the log)",),
            )


def _slow_peers(facts: ClusterFacts) -> Iterator[Finding]:
    for one, _ in answering_members(facts):
        slow = _p99(one, "etcd_network_peer_round_trip_time_seconds")
        if slow is not None and slow > RTT_SECONDS:
            yield Finding.about(
                Severity.WARNING,
                ("", name_of(one), " has a high latency to other members"),
                f"99th percentile of a round trip {slow * 1000:.0f} ms",
                ("# raise --heartbeat-interval and --election-timeout on all members",),
            )


def _behind(facts: ClusterFacts) -> Iterator[Finding]:
    most = max((status.raftAppliedIndex for _, status in answering_members(facts)), default=0)
    for one, status in answering_members(facts):
        behind = most - status.raftAppliedIndex
        if behind > BEHIND_ENTRIES and not disk_space.is_aside(one):
            yield Finding.about(
                Severity.WARNING,
                ("", name_of(one), " is behind the others"),
                f"{behind} entries",
                ("# wait for it; if it does not catch up, check its disk and its network",),
            )


def _differences(facts: ClusterFacts) -> Iterator[Finding]:
    alive = answering_members(facts)
    versions = {status.version for _, status in alive}
    if len(versions) > 1:
        yield Finding(
            Severity.ADVICE,
            "members run different versions",
            ", ".join(f"{name_of(one)}: {status.version}" for one, status in alive),
            ("# upgrade the members one at a time, until all run the same version",),
        )
    terms = {status.raftTerm for _, status in alive}
    if len(terms) > 1:
        shown = ", ".join(f"{name_of(one)}: {status.raftTerm}" for one, status in alive)
        yield Finding(Severity.WARNING, "members are in different terms", shown)


def _clocks(facts: ClusterFacts) -> Iterator[Finding]:
    clocks = {name_of(one): one.clock for one in facts.members if one.clock is not None}
    first = min(clocks.values(), default=0.0)
    if any(clock - first > CLOCK_SECONDS for clock in clocks.values()):
        shown = ", ".join(f"{name}: {clock - first:+.0f} s" for name, clock in clocks.items())
        yield Finding(
            Severity.WARNING,
            "the clocks of members differ",
            shown,
            ("# enable time synchronization on each machine: timedatectl set-ntp true",),
        )


def _missing_hashes(facts: ClusterFacts) -> Iterator[Finding]:
    """Report voters that sent no hash; learners never send one."""
    errors = {one.hash_error for one in facts.members if one.hash_error and not one.is_learner}
    if errors and len(facts.members) > 1:
        yield Finding(
            Severity.ADVICE,
            "the members' data was not compared",
            ", ".join(sorted(errors)),
            ("# pass --user with a user that has the role root",) if facts.auth_enabled else (),
        )


def _membership(facts: ClusterFacts) -> Iterator[Finding]:
    for added in () if histories.have_split(facts) else facts.unstarted:
        kind, counts = ("learner", "does not count") if added.isLearner else ("member", "counts")
        # Without a leader no member can be removed.
        back: tuple[str, ...]
        back = ("# or remove it again:", f"#   {_remove(added.ID)}") if facts.has_leader else ()
        if added.name:  # a first member; the others may have lost their data while it was down
            back = (_MAY_BE_OLDER,)
        yield Finding(
            Severity.ADVICE if added.isLearner else Severity.WARNING,
            f"a {kind} at {', '.join(added.peerURLs)} was added and has never started",
            f"it {counts} towards the quorum",
            ("# start it with --join, or with the variables that `member add` printed", *back),
        )
    for one in facts.members:
        if one.is_learner:
            yield Finding.about(
                Severity.ADVICE,
                ("", name_of(one), " is a learner"),
                "it does not vote",
                (_promote(one, facts),),
            )
    voters = facts.voter_count
    if voters > 1 and voters % 2 == 0 and not facts.list_error:
        yield Finding(
            Severity.ADVICE,
            f"the cluster has {voters} voters, an even number",
            f"it tolerates no more failures than a cluster of {voters - 1}",
            ("# add a member, or remove one",),
        )


def _outsiders(facts: ClusterFacts) -> Iterator[Finding]:
    for endpoint, answers in facts.outsiders.items():
        yield Finding.about(
            Severity.WARNING,
            ("", endpoint, " is not in this cluster"),
            f"it {'answers' if answers else 'does not answer'}, and is not in the member list",
            (
                "# it was removed, belongs to another cluster, or was left out of a restore or "
                "--force-new-cluster",
                "# remove it from the clients' endpoints; keep its data, which may be newer",
            ),
        )


def _proxies(facts: ClusterFacts) -> Iterator[Finding]:
    for endpoint in facts.proxies:
        what = f"{endpoint} is a gRPC proxy"
        if facts.list_error:
            yield Finding(
                Severity.WARNING,
                what,
                "it hides the members, so only the member to which it forwards was examined",
                ("# to examine the whole cluster, give doctor the members' URLs with --endpoints",),
            )
        else:
            yield Finding(Severity.ADVICE, what, "the members were examined at their own URLs")


def _leader_changes(facts: ClusterFacts) -> Iterator[Finding]:
    """Report members that have seen many changes of leader since they started."""
    for one, _ in answering_members(facts):
        if one.metrics is None:
            continue
        count = one.metrics.number("etcd_server_leader_changes_seen_total")
        if count >= LEADER_CHANGES:
            yield Finding.about(
                Severity.ADVICE,
                ("", name_of(one), " has seen the leader change often"),
                f"{count:.0f} times since it started",
                ("# check the disks and the network; --election-timeout may be too short",),
            )


def _access(facts: ClusterFacts) -> Iterator[Finding]:
    if facts.auth_enabled is not False:
        return
    is_open = [
        one.endpoint
        for one, _ in answering_members(facts)
        if one.certificate is None and not one.endpoint.rpartition("://")[2].startswith(_LOOPBACK)
    ]
    if is_open:
        yield Finding(
            Severity.ADVICE,
            f"any client that reaches {', '.join(is_open)} has full access",
            "neither TLS nor authentication is enabled",
            (
                "# require certificates: trioetcd util certs init, and --client-cert-auth; or",
                "# require passwords: trioetcd ctl user add root && trioetcd ctl auth enable",
            ),
        )


def _certificates(certificates: list[Certificate], now: datetime.datetime) -> Iterator[Finding]:
    for one in certificates:
        if one.deprecation:
            fix = "# replace it; `trioetcd util certs` creates a new CA and new certificates"
            yield one.finding(Severity.WARNING, "is deprecated", one.deprecation, fix)
        left = (one.ends - now).days
        if left < CERTIFICATE_DAYS:
            severity = Severity.CRITICAL if left < 0 else Severity.WARNING
            words = f"expires in {left} day{'s' * (left != 1)}" if left >= 0 else "has expired"
            until = f"valid until {one.ends:%Y-%m-%d %H:%M} UTC"
            yield one.finding(severity, words, until, one.renew)


def _reload_failures(facts: ClusterFacts) -> Iterator[Finding]:
    for one in facts.members:
        failed = one.metrics.values.get("trioetcd_tls_reload_failed", {}) if one.metrics else {}
        if failed:
            yield Finding.about(
                Severity.CRITICAL,
                ("", name_of(one), " failed to reload its TLS files, and would not start again"),
                "; ".join(dict(labels).get("files", "") for labels in failed),
                (
                    "# do not restart it; its log has the cause",
                    "# copy a certificate together with its key, and let the service read both",
                ),
            )


def _remove(member_id: int) -> str:
    return f"trioetcd ctl member remove {member_id:x}"


def _promote(one: MemberFacts, facts: ClusterFacts) -> str:
    """The command that promotes a learner; it is refused before the learner has caught up."""
    command = f"trioetcd ctl member promote {one.member_id:x}"
    newest = max((status.raftIndex for _, status in answering_members(facts)), default=0)
    is_ready = one.status is not None and one.status.raftAppliedIndex >= READY_SHARE * newest
    return command if is_ready else f"# once it has caught up: {command}"


def _rejoin_steps(one: MemberFacts) -> tuple[str, ...]:
    """Steps by which a member rejoins with an empty data directory.

    They are comments, because a user who pastes all lines must not run them.
    """
    how = "as a new learner" if one.is_learner else "with --join and another member's client URL"
    return (
        f"#   {_remove(one.member_id)}",
        f"#   and start it with an empty data directory, {how}",
    )


def _p99(one: MemberFacts, name: str) -> float | None:
    buckets = one.metrics.buckets(name) if one.metrics is not None else {}
    return quantile(0.99, buckets) if max(buckets.values(), default=0) >= SAMPLES else None


# Long steps of the event loop

COUNT, LONGEST = "trioetcd_long_steps_total", "trioetcd_longest_step_seconds"
MANY = 10  # steps since the member started; a busy machine may cause a few

KINDS = {
    "calls": (
        "decoding large or many requests",
        "# send less at once: fewer operations in a transaction, smaller values",
    ),
    "reads": ("reading long ranges", "# read long ranges in pages, with a limit"),
    "entries": (
        "applying large writes",
        "# change less at once: fewer operations in a transaction, smaller values",
    ),
    "log": (
        "syncing the log to disk",
        "# give the log a disk of its own with --wal-dir, or a faster one",
    ),
    "commits": ("writing to the database", "# write smaller values, or fewer of them a second"),
    "scrub": (
        "reading the database to verify it",
        "# give the member enough memory to cache its whole database",
    ),
    "watches": (
        "sending events to watchers",
        "# share one watch among many readers, or watch prefixes that change less often",
    ),
    "compaction": (
        "compacting",
        "# compact more often: --auto-compaction-mode and --auto-compaction-retention",
    ),
    "collector": (
        "collecting garbage",
        "# keep fewer connections, watches and leases at one member",
    ),
}


def long_steps(facts: ClusterFacts) -> Iterator[Finding]:
    for one, _ in answering_members(facts):
        if one.metrics is None:
            continue
        for kind, (doing, fix) in KINDS.items():
            count = one.metrics.number(COUNT, kind=kind)
            if count >= MANY:
                longest = one.metrics.number(LONGEST, kind=kind)
                yield Finding.about(
                    Severity.ADVICE,
                    ("", name_of(one), f" stalled while {doing}"),
                    f"{count:.0f} pauses since it started, up to {longest * 1000:.0f} ms each",
                    (fix, "# if clients send little, the member needs more CPU time instead"),
                )


THROTTLED_SECONDS = 1.0  # any client waits now and then


def _throttled(facts: ClusterFacts) -> Iterator[Finding]:
    for one in facts.members:
        for client in one.clients:
            if client.refused or (client.throttled and client.waited_seconds >= THROTTLED_SECONDS):
                yield Finding.about(
                    Severity.ADVICE,
                    (f"{client.name} was throttled by ", name_of(one), ""),
                    f"it used {client.used_seconds:.1f} s and waited {client.waited_seconds:.1f} s;"
                    f" {client.refused} of {client.calls} calls were refused",
                    (
                        "trioetcd ctl top --clients",
                        "# make that client send smaller requests, and read in pages",
                    ),
                )


CHECKS: tuple[Callable[[ClusterFacts], Iterator[Finding]], ...] = (
    disk_space.waiting_repairs,
    _damaged,
    histories.findings,
    _starting,
    _unreachable,
    _no_leader,
    peers.findings,
    disk_space.full,
    disk_space.stepped_aside,
    _corrupt,
    _reload_failures,
    backup.findings,
    disk_space.nearly_full,
    disk_space.unmeasured,
    disk_space.fragmented,
    _slow_disk,
    _slow_peers,
    _behind,
    replicas.findings,
    _differences,
    _clocks,
    _missing_hashes,
    _membership,
    _outsiders,
    _proxies,
    _leader_changes,
    long_steps,
    _throttled,
    mixed,
    _access,
)
