"""Facts about healthy and sick members, and what `doctor` reports about them."""

import datetime
from dataclasses import replace

from trioetcd.cli.ctl.prometheus import parse
from trioetcd.cli.tools.doctor.diagnosis import Certificate, diagnose
from trioetcd.cli.tools.monitor.cluster_facts import ClusterFacts, KeysHash, MemberFacts
from trioetcd.wire.pb import etcdserverpb as pb

NOW = datetime.datetime(2026, 6, 1, tzinfo=datetime.UTC)
GOOD = """
etcd_server_quota_backend_bytes 2147483648
etcd_server_leader_changes_seen_total 1
trioetcd_origin_info{origin="a1"} 1
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.001"} 95
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.008"} 100
etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} 100
etcd_disk_backend_commit_duration_seconds_bucket{le="0.016"} 100
etcd_disk_backend_commit_duration_seconds_bucket{le="+Inf"} 100
etcd_network_peer_round_trip_time_seconds_bucket{To="2",le="0.0128"} 100
etcd_network_peer_round_trip_time_seconds_bucket{To="2",le="+Inf"} 100
"""


def member(number: int, metrics: str = GOOD, **status: object) -> MemberFacts:
    said = pb.StatusResponse(
        version="3.6.0", leader=1, raftTerm=4, raftAppliedIndex=1000, dbSize=1000, dbSizeInUse=900
    )
    for name, value in status.items():
        setattr(said, name, value)
    return MemberFacts(
        f"http://127.0.0.1:{number}2379",
        number,
        f"m{number}",
        status=said,
        metrics=parse(metrics),
        hash=KeysHash(77, 500, 3),
        clock=1_000_000.0,
    )


def cluster(*others: MemberFacts) -> ClusterFacts:
    """Healthy, but for those that are put in the place of the last ones."""
    members = [member(1), member(2), member(3)]
    members[len(members) - len(others) :] = others
    return ClusterFacts(members, auth_enabled=True)


def said_of(facts: ClusterFacts, *certificates: Certificate) -> str:
    found = diagnose(facts, list(certificates), NOW)
    for line in [line for finding in found for line in finding.fix]:
        assert line.startswith(("trioetcd ctl ", "trioetcd util ", "# ")), "it can be pasted"
        assert line.startswith("# ") or "member remove" not in line
    return "\n".join(
        f"{f.severity.name} {f.what} ({f.evidence}) {' ; '.join(f.fix)}" for f in found
    )


def down(number: int = 3) -> MemberFacts:
    endpoint = f"http://127.0.0.1:{number}2379"
    return MemberFacts(endpoint, number, f"m{number}", error="connection refused")


def watched(before: str, now: str, number: int = 3) -> MemberFacts:
    """A member with the metrics of two looks, two seconds apart."""
    return replace(member(number, now), earlier=member(number, before), asked_at=2.0)


def syncs(fast: int, slow: int) -> str:
    counts = {"0.008": fast, "0.064": fast + slow, "+Inf": fast + slow}
    others = "".join(line for line in GOOD.splitlines(keepends=True) if "fsync" not in line)
    name = "etcd_disk_wal_fsync_duration_seconds_bucket"
    return others + "".join(f'{name}{{le="{le}"}} {count}\n' for le, count in counts.items())


SICK = {
    "no leader": (member(3, leader=0), "CRITICAL m3 knows of no leader"),
    "disagreement": (
        member(3, leader=2),
        "WARNING members disagree about which one is the leader (1, 2)",
    ),
    "term": (member(3, raftTerm=5), "WARNING members are in different terms"),
    "version": (member(3, version="3.5.1"), "ADVICE members run different versions"),
    "quota": (
        member(3, GOOD.replace("2147483648", "1100"), dbSize=1000),
        "WARNING the database of m3 is nearly full (m3: 0 MiB of 0 MiB)",
    ),
    "fragmented": (
        member(3, dbSize=900 << 20, dbSizeInUse=100 << 20),
        "ADVICE most of the database of m3 is free (100 MiB in use of 900 MiB) trioetcd ctl",
    ),
    "clock": (
        replace(member(3), clock=1_000_012.0),
        "WARNING the clocks of members differ (m1: +0 s, m2: +0 s, m3: +12 s)",
    ),
    "clock, to the second": (replace(member(3), clock=1_000_002.0), ""),
    "no right": (
        replace(member(3), hash=None, hash_error="permission denied"),
        "ADVICE the members' data was not compared (permission denied) # pass --user",
    ),
    "fsync": (
        watched(syncs(95, 5), syncs(190, 10)),
        "WARNING the disk is slow to write the log (99th percentile of m3: 5",
    ),
    "fsync, recovered": (watched(syncs(5, 95), syncs(55, 95)), ""),
    "fsync, an episode at an idle member": (watched(syncs(95, 5), syncs(95, 5)), ""),
    "fsync, always at an idle member": (
        watched(syncs(5, 95), syncs(5, 95)),
        "WARNING the disk is slow to write the log",
    ),
    "changes in a week": (
        replace(member(3, GOOD.replace("seen_total 1", "seen_total 9")), uptime_seconds=6e5),
        "",
    ),
    "commit": (
        member(
            3,
            GOOD.replace('{le="0.016"} 100', '{le="0.016"} 1').replace(
                'commit_duration_seconds_bucket{le="+Inf"} 100',
                'commit_duration_seconds_bucket{le="0.512"} 100',
            ),
        ),
        "WARNING the disk is slow to write the database (99th percentile of m3: ",
    ),
    "far": (
        member(3, GOOD.replace('le="0.0128"} 100', 'le="0.4096"} 100')),
        "WARNING m3 has a high latency to other members",
    ),
    "few writes": (
        member(
            3,
            GOOD.replace('fsync_duration_seconds_bucket{le="0.001"} 95', "")
            .replace(
                'fsync_duration_seconds_bucket{le="0.008"} 100',
                'fsync_duration_seconds_bucket{le="8.192"} 99',
            )
            .replace(
                'fsync_duration_seconds_bucket{le="+Inf"} 100',
                'fsync_duration_seconds_bucket{le="+Inf"} 99',
            ),
        ),
        "",
    ),
    "behind": (member(3, raftAppliedIndex=1), ""),
    "far behind": (member(1, raftAppliedIndex=9000), "WARNING m2 is behind the others"),
    "changes": (
        member(3, GOOD.replace("seen_total 1", "seen_total 9")),
        "ADVICE m3 has seen the leader change often (9 times",
    ),
}
