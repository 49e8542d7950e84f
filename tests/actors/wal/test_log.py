"""What is written is read again: from the beginning, from a snapshot, over many segments."""

import random

import pytest

from tests.actors.wal.logs import (
    DIRECTORY,
    METADATA,
    SEGMENT,
    START,
    entry,
    fill,
    last_path,
    new_log,
    read,
    resume,
    write,
)
from trioetcd.actors.raft.types import ConfState, HardState
from trioetcd.actors.wal.disk import DiskFull, RealDisk
from trioetcd.actors.wal.reader import SnapshotUnknown, read_log
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.segments import SECTOR_BYTES, LogCorrupt, Segment, SegmentsBroken, segments
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.testing.disk import SimulatedDisk


def test_a_log_returns_what_was_written(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, entry(1), entry(2, 2, b""), state=HardState(2, 7, 1))
    contents = read(disk)
    assert contents.metadata == METADATA
    assert contents.entries == [entry(1), entry(2, 2, b"")]
    assert contents.hard_state == HardState(2, 7, 1)
    assert not contents.torn


def test_a_segment_is_preallocated(disk: SimulatedDisk):
    log = new_log(disk)
    assert len(disk.peek(f"{DIRECTORY}/{log.segments[0].name}")) == SEGMENT
    fill(log, 10)
    assert len(disk.peek(f"{DIRECTORY}/{log.segments[-1].name}")) == SEGMENT


def test_cutting_a_segment_needs_few_syncs(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, entry(1, data=bytes(SEGMENT)))
    before = disk.syncs
    log.cut()
    assert disk.syncs - before == 2  # its contents, and its name
    assert read(disk).entries == [entry(1, data=bytes(SEGMENT))]


def test_a_new_leaders_entries_replace_what_follows(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, entry(1), entry(2), entry(3))
    write(log, entry(2, 2, b"new"), state=HardState(2, 0, 0))
    assert read(disk).entries == [entry(1), entry(2, 2, b"new")]


def test_reading_starts_at_the_snapshot(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, *(entry(n) for n in range(1, 6)), state=HardState(1, 1, 5))
    record = SnapshotRecord(3, 1, ConfState(voters=(1, 2), learners=(3,)))
    log.append((), snapshot=record)
    write(log, entry(6))
    assert read(disk, record).entries == [entry(4), entry(5), entry(6)]
    with pytest.raises(SnapshotUnknown, match="no record of the snapshot at 4"):
        read(disk, SnapshotRecord(4, 1))
    with pytest.raises(LogCorrupt, match="snapshot term mismatch"):
        read(disk, SnapshotRecord(3, 2))


def test_a_leaders_snapshot_replaces_the_whole_log(disk: SimulatedDisk):
    """Thesis §5.1: entries of a dead term must not follow a snapshot of a later one."""
    log = new_log(disk)
    write(log, *(entry(n, 3) for n in range(1, 121)), state=HardState(3, 0, 50))
    record = SnapshotRecord(100, 5)
    log.append([], HardState(5, 0, 100), record)
    write(log)
    contents = read(disk, record)
    assert contents.entries == []
    write(resume(disk, contents), entry(101, 5))
    assert read(disk, record).entries == [entry(101, 5)]


def test_a_snapshot_of_our_own_keeps_what_follows(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, *(entry(n) for n in range(1, 8)), state=HardState(1, 1, 5))
    record = SnapshotRecord(5, 1)
    for _ in range(2):  # and is told of twice
        log.append((), snapshot=record)
        write(log)
    assert read(disk, record).entries == [entry(6), entry(7)]


def test_what_a_new_leader_cut_off_before_the_snapshot_does_not_follow_it(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, *(entry(n) for n in range(1, 10)))
    write(log, entry(4, 2), entry(5, 2), state=HardState(2, 0, 5))
    record = SnapshotRecord(5, 2)
    log.append((), snapshot=record)
    write(log)
    assert read(disk, record).entries == []


def test_a_crash_keeps_no_entry_without_its_term(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, entry(1), state=HardState(1, 1, 1))
    term_two = [entry(2, 2, b"y" * 300), entry(3, 2, b"y" * 600)]
    write(log, *term_two, state=HardState(2, 3, 2))
    path, whole, end = last_path(log), disk.peek(last_path(log)), read(disk).end
    for sector in range(1, end // SECTOR_BYTES + 1):
        kept = whole[: sector * SECTOR_BYTES]
        disk.poke(path, kept.ljust(len(whole), b"\0"))
        contents = read(disk)
        assert contents.hard_state in (HardState(1, 1, 1), HardState(2, 3, 1))
        assert contents.hard_state.term >= contents.entries[-1].term


def test_without_the_leaders_snapshot_the_log_after_it_is_refused(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, *(entry(n, 3) for n in range(1, 51)), state=HardState(3, 0, 20))
    log.append([], HardState(5, 0, 40), SnapshotRecord(40, 5))
    write(log)
    with pytest.raises(LogCorrupt, match="does not match the snapshot of index 40"):
        read(disk)


def test_segments_continue_each_other(disk: SimulatedDisk):
    log = new_log(disk)
    entries = fill(log, 40)
    assert len(log.segments) > 4
    contents = read(disk)
    assert contents.entries == entries
    assert contents.segments == list(log.segments)
    assert contents.segments[1].first_index > 1


def test_a_segment_begins_where_the_one_before_ended(disk: SimulatedDisk):
    log = new_log(disk)
    fill(log, 40)
    for segment in log.segments[1:-1]:
        record = SnapshotRecord(segment.first_index, 1)
        log.append((), snapshot=record)
        write(log)
        assert read(disk, record).entries[0].index == segment.first_index + 1


def test_released_segments_hold_nothing_that_is_still_read(disk: SimulatedDisk):
    log = new_log(disk)
    entries = fill(log, 40)
    record = SnapshotRecord(30, 1)
    log.append((), snapshot=record)
    write(log)
    assert log.release(30, keep=0) == []
    before = len(log.segments)
    removed = log.release(30, keep=2)
    assert 0 < len(removed) < before
    assert read(disk, record).entries == entries[30:]
    assert log.release(0, keep=1) == []


def test_no_fewer_segments_than_asked_for_are_kept(disk: SimulatedDisk):
    log = new_log(disk)
    fill(log, 40)
    log.release(40, keep=3)
    assert len(log.segments) == 3


def test_removed_segments_may_reappear_after_a_crash(disk: SimulatedDisk):
    """A crash may undo some removals and not others."""
    log = new_log(disk)
    entries = fill(log, 40)
    record = SnapshotRecord(35, 1)
    log.append((), snapshot=record)
    write(log)
    removed = [f"{DIRECTORY}/{segment.name}" for segment in log.segments]
    contents = {path: disk.peek(path) for path in removed}
    removed = [f"{DIRECTORY}/{name}" for name in log.release(35, keep=1)]
    assert len(removed) > 3
    for path in removed[::2]:
        disk.poke(path, contents[path])
    assert read(disk, record).entries == entries[35:]


def test_writing_continues_where_reading_ended(disk: SimulatedDisk):
    log = new_log(disk)
    fill(log, 10)
    again = resume(disk, read(disk))
    write(again, entry(11))
    again.cut()
    write(again, entry(12))
    contents = read(disk)
    assert [one.index for one in contents.entries] == list(range(1, 13))
    assert contents.hard_state == HardState(1, 1, 10)
    assert contents.segments[-1].first_index == 12


def test_a_cut_that_was_not_finished_leaves_nothing(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, entry(1))
    disk.room_bytes = 0
    with pytest.raises(DiskFull):
        log.cut()
    disk.kill()
    disk.room_bytes = None
    contents = read(disk)
    assert contents.entries == [entry(1)]
    log = resume(disk, contents)
    assert disk.list(DIRECTORY) == [segment.name for segment in log.segments]


def test_creation_is_all_or_nothing():
    for seed in range(50):
        disk = SimulatedDisk(random.Random(seed))
        new_log(disk)
        disk.crash()
        assert read(disk).metadata == METADATA
        other = SimulatedDisk(random.Random(seed))
        other.fail_next_sync = True
        with pytest.raises(OSError, match="input/output"):
            new_log(other)
        other.crash()
        assert segments(other.list(DIRECTORY)) == []
        new_log(other)
        assert read(other).metadata == METADATA


def test_a_missing_segment_is_refused(disk: SimulatedDisk):
    log = new_log(disk)
    fill(log, 40)
    disk.unlink(f"{DIRECTORY}/{log.segments[2].name}")
    with pytest.raises(SegmentsBroken, match=rf"between {log.segments[1].name} and"):
        read(disk)


def test_a_missing_beginning_is_refused(disk: SimulatedDisk):
    log = new_log(disk)
    fill(log, 40)
    disk.unlink(f"{DIRECTORY}/{log.segments[0].name}")
    with pytest.raises(SegmentsBroken, match="no segment holds index 0"):
        read(disk)


def test_no_log_at_all_is_refused(disk: SimulatedDisk):
    with pytest.raises(SegmentsBroken, match="no log in member/wal"):
        read(disk)


def test_other_files_are_not_segments():
    names = ["0.tmp", "0000000000000000-0000000000000000.wal", "x.wal", "1-2.wal"]
    assert segments(names) == [Segment(0, 0)]


def test_a_full_disk_is_an_error_and_the_log_is_good_afterwards(disk: SimulatedDisk):
    log = new_log(disk)
    write(log, entry(1))
    for room in range(0, 8000, 371):
        disk.room_bytes = room
        log.append([entry(2, 1, b"y" * 12000)])
        with pytest.raises(DiskFull, match=r"no space left on device: 'member/wal/0{16}-0{16}.wal"):
            log.write()
        disk.crash()
        disk.room_bytes = None
        contents = read(disk)
        assert contents.entries == [entry(1)]
        log = resume(disk, contents)
    write(log, entry(2))
    assert len(read(disk).entries) == 2


def test_the_real_disk_keeps_the_contract(tmp_path):
    disk = RealDisk()
    directory = f"{tmp_path}/member/wal"
    disk.mkdir(f"{tmp_path}/member")
    log = LogWriter.create(disk, directory, METADATA, SEGMENT)
    entries = fill(log, 40)
    log.close()
    contents = read_log(disk, directory, START)
    assert contents.entries == entries
    again = LogWriter.resume(disk, directory, contents, SEGMENT)
    write(again, entry(41))
    again.close()
    assert len(read_log(disk, directory, START).entries) == 41


@pytest.mark.parametrize("metadata", [METADATA, b""], ids=["same member", "another"])
def test_what_follows_a_snapshot_is_replaced_whole_even_if_it_was_committed(
    disk: SimulatedDisk, metadata: bytes
):
    log = new_log(disk)
    fill(log, 20)
    record = SnapshotRecord(12, 1, ConfState(voters=(1,)))
    log.append((), snapshot=record)
    write(log, entry(21), state=HardState(1, 1, 21))
    replaced = [*(entry(index, 1, b"other") for index in range(13, 22)), entry(22, 2)]
    log.replace(metadata, record, replaced, HardState(2, 1, 22))
    disk.crash()
    contents = read(disk, record)
    assert (contents.metadata, contents.entries) == (metadata, replaced)
    assert contents.hard_state == HardState(2, 1, 22)
    log = resume(disk, contents)
    more = [entry(index, 2, b"x" * 500) for index in range(23, 48)]
    for one in more:
        write(log, one)
        if log.is_full:
            log.cut()
    assert read(disk, record).entries == [*replaced, *more]
    if metadata != METADATA:
        with pytest.raises(SegmentsBroken):
            read(disk)


@pytest.mark.parametrize(("applied", "omitted"), [(0, 0), (3, 0), (20, 16), (40, 36), (99, 36)])
def test_only_recent_applied_entries_keep_their_data(
    disk: SimulatedDisk, monkeypatch: pytest.MonkeyPatch, applied: int, omitted: int
):
    monkeypatch.setattr("trioetcd.actors.wal.reader.RECENT_BYTES", 2000)
    entries = fill(new_log(disk), 40, size=500)
    contents = read_log(disk, DIRECTORY, SnapshotRecord(0, 0), applied)
    assert contents.omitted == omitted
    assert contents.entries[:omitted] == [one._replace(data=b"") for one in entries[:omitted]]
    assert contents.entries[omitted:] == entries[omitted:]


def test_entries_that_replace_omitted_ones_keep_their_data(
    disk: SimulatedDisk, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("trioetcd.actors.wal.reader.RECENT_BYTES", 200)
    log = new_log(disk)
    write(log, *(entry(index, 1, bytes(100)) for index in range(1, 11)), state=HardState(1, 1, 1))
    write(log, entry(2, 2, b"new"), state=HardState(2, 2, 2))
    contents = read_log(disk, DIRECTORY, SnapshotRecord(0, 0), 10)
    assert (contents.omitted, contents.entries[1:]) == (1, [entry(2, 2, b"new")])


@pytest.mark.slow
def test_a_segment_that_does_not_fit_grows_until_it_can_be_allocated(disk: SimulatedDisk):
    mib = 1 << 20
    log = new_log(disk, 8 * mib)
    write(log, entry(1, 1, bytes(8 * mib)))
    disk.room_bytes = 4 * mib
    log.cut()
    assert (disk.room_bytes, log.unallocated_bytes) == (3 * mib, 7 * mib)
    write(log, entry(2, 1, bytes(2 * mib)))
    disk.crash()
    log = LogWriter.resume(disk, DIRECTORY, read(disk), 8 * mib)
    write(log, entry(3))
    assert log.segment_left == 0
    disk.room_bytes = 100 * mib
    write(log, entry(4))
    assert (log.segment_left // mib, log.unallocated_bytes) == (5, 0)
    assert [one.index for one in read(disk).entries] == [1, 2, 3, 4]
