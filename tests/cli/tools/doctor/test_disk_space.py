"""What makes room in a database, and when there is none to make."""

from dataclasses import replace

import pytest

from tests.cli.tools.doctor.samples import GOOD, cluster, member, said_of
from trioetcd.cli.ctl.prometheus import parse
from trioetcd.cli.ctl.session import error_text
from trioetcd.cli.tools.doctor import disk_space
from trioetcd.cli.tools.monitor.cluster_facts import ClusterFacts, KeysHash, MemberFacts
from trioetcd.wire.errors import LogIncomplete, MemberDamaged
from trioetcd.wire.pb import etcdserverpb as pb

MIB = 1 << 20


def holding(number: int, size: int, used: int, *, compacted: int) -> MemberFacts:
    """A member at revision 500 whose database is so large, of 100 MiB that it may be."""
    one = member(number, GOOD.replace("2147483648", str(100 * MIB)))
    assert one.status is not None
    one.status.dbSize, one.status.dbSizeInUse = size * MIB, used * MIB
    one.status.header.CopyFrom(pb.ResponseHeader(revision=500))
    return replace(one, hash=KeysHash(77, 500, compacted))


def all_holding(size: int, used: int, *, compacted: int) -> ClusterFacts:
    return cluster(*(holding(number, size, used, compacted=compacted) for number in (1, 2, 3)))


def test_the_past_can_be_compacted_and_given_back():
    facts = all_holding(90, 90, compacted=3)
    [finding] = disk_space.nearly_full(facts)
    assert finding.evidence == ", ".join(f"m{number}: 90 MiB of 100 MiB" for number in (1, 2, 3))
    assert finding.fix == (disk_space.RECLAIM,)


def test_what_is_compacted_already_is_only_given_back():
    facts = all_holding(20, 20, compacted=500)
    facts.members[1] = holding(2, 90, 40, compacted=500)
    [finding] = disk_space.nearly_full(facts)
    assert finding.fix == (disk_space.RECLAIM,)


def test_todays_keys_may_be_too_many():
    facts = all_holding(90, 89, compacted=500)
    [finding] = disk_space.nearly_full(facts)
    assert finding.fix == (disk_space.FULL_OF_KEYS, f"# then: {disk_space.RECLAIM}")
    facts.alarms = [(2, "NOSPACE")]
    assert list(disk_space.nearly_full(facts)) == []
    [finding] = disk_space.full(facts)
    assert finding.fix == (disk_space.FULL_OF_KEYS, f"# then: {disk_space.RECLAIM}")
    assert "m2: 90 MiB of 100 MiB" in finding.evidence


def test_an_alarm_outlives_its_cause_until_it_is_disarmed():
    facts = all_holding(20, 20, compacted=500)
    facts.alarms = [(2, "NOSPACE"), (3, "NOSPACE")]
    [finding] = disk_space.full(facts)
    assert "is full" not in finding.what
    assert finding.fix == (disk_space.KEEP_HISTORY,)


def test_members_with_wrong_data_compact_nothing():
    facts = all_holding(20, 20, compacted=500)
    facts.alarms = [(2, "NOSPACE"), (3, "CORRUPT")]
    [finding] = disk_space.full(facts)
    assert finding.fix == (f"# once all members hold the same data: {disk_space.RECLAIM}",)


def test_old_revisions_are_left_alone_where_only_free_space_is_given_back():
    assert not list(disk_space.fragmented(all_holding(300, 20, compacted=3))), "it is nearly full"
    facts = cluster(member(3, dbSize=300 * MIB, dbSizeInUse=20 * MIB))
    [finding] = disk_space.fragmented(facts)
    assert finding.fix == (f"{disk_space.RECLAIM} --keep-history",)


@pytest.mark.parametrize(
    ("free", "missing", "copy", "share", "helps"),
    [
        (110, 8, 100, 0.5, True),
        (110, 8, 100, 0.01, False),  # live keys
        (0, 62, 100, 0.9, False),  # another program has left no space for a defragmentation
        (88, 1, 0, 0.2, True),  # none is kept, but new rows go to the freed pages
        (0, 16, 0, 0.6, True),
        (0, 49, 0, 0.4, False),
    ],
)
def test_a_short_disk_is_compacted_only_if_it_then_has_room(free, missing, copy, share, helps):
    figures = {"free": free, "size": 400, "room": 0, "missing": missing}
    lines = [f'trioetcd_disk_{k}_bytes{{directory="data"}} {v * MIB}' for k, v in figures.items()]
    one = member(1, "\n".join([GOOD, *lines, f"trioetcd_disk_copy_bytes {copy * MIB}\n"]))
    assert one.status is not None
    one.status.dbSize = one.status.dbSizeInUse = 100 * MIB
    facts = replace(cluster(one), history_share=share)
    [finding] = disk_space.nearly_full(facts)
    assert (disk_space.RECLAIM in finding.fix) == disk_space.compaction_helps(facts) == helps


def on_disk(
    one: MemberFacts,
    free: int,
    *,
    directory: str = "data",
    aside: int = 0,
    missing: int = 1,
    room: int = 0,
) -> MemberFacts:
    """The member on a disk of 300 MiB."""
    figures = {"free": free, "size": 300, "room": room, "missing": missing}
    lines = [GOOD.replace("2147483648", str(100 * MIB))]
    lines += [f"trioetcd_disk_aside {aside}", "trioetcd_disk_copy_bytes 0"]
    for what, value in figures.items():
        lines.append(f'trioetcd_disk_{what}_bytes{{directory="{directory}"}} {value * MIB}')
    return replace(one, metrics=parse("\n".join(lines)))


def test_the_stale_size_of_a_member_that_is_aside_blames_no_keys():
    facts = all_holding(1, 1, compacted=500)
    facts.members[2] = on_disk(holding(3, 100, 100, compacted=3), 0, aside=1)
    facts.alarms, facts.history_share = [(3, "NOSPACE")], 0.0
    [finding] = disk_space.full(facts)
    assert finding.what.startswith("an alarm is still active although its cause is gone")
    assert finding.fix == (disk_space.KEEP_HISTORY,)


def test_a_member_that_is_aside_and_a_dead_one_are_an_outage():
    short = on_disk(holding(3, 58, 58, compacted=3), 30, aside=1)
    assert "CRITICAL" not in said_of(cluster(short))
    found = said_of(cluster(MemberFacts("http://m2", 2, "m2", error="connection refused"), short))
    assert found.startswith("CRITICAL too few members have disk space to form a quorum: even")
    assert "# start m2, or enlarge the disk of m3" in found
    assert not any(command in found for command in ("ctl del", "reclaim", "member remove"))


def test_a_leader_that_is_missing_for_lack_of_space_needs_no_new_cluster():
    found = said_of(ClusterFacts([on_disk(member(1, leader=0), 0, aside=1)]))
    assert "# enlarge the disk of m1" in found
    assert "force-new-cluster" not in found


@pytest.mark.parametrize(
    ("error", "directory", "free", "waits"),
    [
        (MemberDamaged, "data", 50, True),
        (MemberDamaged, "data", 70, False),
        (MemberDamaged, "wal", 20, False),
        (LogIncomplete, "data", 70, True),
        (LogIncomplete, "wal", 20, True),
        (LogIncomplete, "wal", 70, False),
    ],
)
def test_a_repair_that_waits_for_space_is_shown(error, directory, free, waits):
    facts = all_holding(50, 50, compacted=500)
    waiting = MemberFacts("http://m3", 3, "m3", error=error_text(error()))
    facts.members[2] = on_disk(waiting, free, directory=directory)
    assert ("CRITICAL the disk of m3 is too full for its repair" in said_of(facts)) == waits


@pytest.mark.parametrize(
    ("one", "useless"),
    [
        (on_disk(holding(3, 70, 40, compacted=500), 30), "--keep-history"),
        (on_disk(holding(3, 70, 40, compacted=500), 0, directory="wal"), "ctl "),
        (on_disk(holding(3, 5, 5, compacted=500), 0, missing=20), "ctl del"),
    ],
)
def test_nothing_is_advised_that_gives_the_disk_no_room(one: MemberFacts, useless: str):
    [finding] = disk_space.nearly_full(replace(cluster(one), history_share=0.0))
    assert useless not in " ".join(finding.fix)


@pytest.mark.parametrize(("free", "warns"), [(90, True), (110, False)])
def test_missing_space_for_a_defragmentation_is_a_warning(free: int, warns: bool):
    found = said_of(cluster(on_disk(holding(3, 100, 100, compacted=500), free, room=70)))
    assert ("WARNING the disk of m3 has no space for a defragmentation" in found) == warns


def test_a_nearly_full_disk_is_one_finding():
    found = said_of(cluster(on_disk(holding(3, 100, 100, compacted=3), 20)))
    assert found.count("the disk of m3") == 1
