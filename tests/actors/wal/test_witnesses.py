"""Damage that looks like a torn end is told from one, and a real torn end is never taken for it."""

import random
from itertools import product

import pytest

from tests.actors.wal.logs import (
    DIRECTORY,
    METADATA,
    SEGMENT,
    entry,
    fill,
    last_path,
    new_log,
    read,
    resume,
    write,
)
from trioetcd.actors.raft.types import ConfState, HardState
from trioetcd.actors.wal.log_end import LogEnd, read_end, write_end
from trioetcd.actors.wal.reader import read_metadata, read_past_damage
from trioetcd.actors.wal.records import Encoder, SnapshotRecord
from trioetcd.actors.wal.segments import SECTOR_BYTES, LogCorrupt, segments
from trioetcd.actors.wal.writer import TORN_END, LogWriter
from trioetcd.testing.disk import SimulatedDisk

LARGE = 1 << 16  # bytes of a segment that holds the whole log
END = "member/log-end"


def zeroed(data: bytes, start: int, stop: int) -> bytes:
    return data[:start] + bytes(len(data[start:stop])) + data[stop:]


@pytest.mark.parametrize("commit_moves", [True, False])
def test_a_zeroed_sector_before_the_last_write_is_damage(disk: SimulatedDisk, commit_moves: bool):
    log = new_log(disk, LARGE)
    for index in range(1, 12):
        last_write = log.end.offset
        write(log, entry(index, 1, b"v" * 700), state=HardState(1, 1, commit_moves * (index - 1)))
    path, whole = last_path(log), disk.peek(last_path(log))
    for start in range(0, last_write, SECTOR_BYTES):
        disk.poke(path, zeroed(whole, start, start + SECTOR_BYTES))
        with pytest.raises(LogCorrupt) as caught:
            read(disk)
        assert caught.value.path == path
        assert caught.value.offset <= start


def test_a_lost_vote_is_damage(disk: SimulatedDisk):
    log = new_log(disk, LARGE)
    write(log, entry(1), state=HardState(1, 1, 1))
    while (before := log.end.offset) % SECTOR_BYTES < SECTOR_BYTES - 32:
        write(log, state=HardState(before, 1, 1))
    write(log, state=HardState(before, 2, 1))
    write(log, entry(2, before))
    path = last_path(log)
    disk.poke(path, zeroed(disk.peek(path), before, before - before % SECTOR_BYTES + SECTOR_BYTES))
    with pytest.raises(LogCorrupt, match=f"offset {before}$"):
        read(disk)


def test_the_commit_index_is_the_witness_in_logs_of_earlier_releases(disk, monkeypatch):
    state = Encoder.state
    monkeypatch.setattr(Encoder, "state", lambda self, one, synced: state(self, one))
    log = new_log(disk, LARGE)
    fill(log, 10)
    disk.poke(last_path(log), zeroed(disk.peek(last_path(log)), 2048, 2560))
    with pytest.raises(LogCorrupt, match="later records show"):
        read(disk)


@pytest.mark.slow
def test_any_sectors_of_a_last_write_that_commits_its_own_entries_may_be_missing(disk):
    """A follower that catches up writes so, and several of raft's writes share one sync."""
    log = new_log(disk, LARGE)
    write(log, entry(1), state=HardState(1, 1, 1))
    start = log.end.offset
    for index in range(2, 7):
        log.append([entry(index, 2, b"v" * 500)], HardState(2, 0, index))
    write(log)
    path, whole = last_path(log), disk.peek(last_path(log))
    sectors = range(0, log.end.offset, SECTOR_BYTES)
    for missing in product((False, True), repeat=len(sectors)):
        torn = whole
        for at, is_missing in zip(sectors, missing, strict=True):
            torn = zeroed(torn, max(at, start), at + SECTOR_BYTES) if is_missing else torn
        disk.poke(path, torn)
        contents = read(disk)
        assert contents.entries[0] == entry(1)
        resume(disk, contents)
        if any(torn[contents.end :]):
            kept = disk.peek(f"{DIRECTORY}/{TORN_END}")
            assert kept.rstrip(b"\0") == torn[contents.end :].rstrip(b"\0")


@pytest.mark.parametrize("segment_bytes", [SEGMENT, LARGE])
@pytest.mark.parametrize("fill_with", [bytes, random.Random(1).randbytes])
def test_the_log_behind_damage_is_complete_or_not_used(disk, segment_bytes, fill_with):
    log = new_log(disk, segment_bytes)
    entries = fill(log, 20, size=300)
    applied, used = SnapshotRecord(14, 1), 0
    for segment in log.segments:
        path = f"{DIRECTORY}/{segment.name}"
        whole = disk.peek(path)
        harmless = whole.find(entries[10].data) if entries[10].data in whole else 0
        for at in range(0, len(whole.rstrip(b"\0")) - 2 * SECTOR_BYTES, SECTOR_BYTES):
            disk.poke(path, whole[:at] + fill_with(SECTOR_BYTES) + whole[at + SECTOR_BYTES :])
            contents = read_past_damage(disk, DIRECTORY, METADATA, applied)
            if contents is None:
                assert at >= harmless
            else:
                used += 1
                assert (contents.entries, contents.hard_state) == (entries[14:], (1, 1, 20))
        disk.poke(path, whole)
    assert used >= 6


def test_a_log_that_restarts_leaves_the_old_segments_until_they_are_released(disk: SimulatedDisk):
    log = new_log(disk)
    fill(log, 30)
    reached = log.end
    assert read_metadata(disk, DIRECTORY) == METADATA
    before = disk.list(DIRECTORY)
    log = LogWriter.without_log(disk, DIRECTORY, METADATA, reached, SEGMENT)
    assert disk.list(DIRECTORY) == before
    promised = log.end
    assert promised > reached
    position = SnapshotRecord(50, 3, ConfState((1, 2)))
    log.restart(position, [entry(51, 3)], HardState(3, 2, 50))
    write(log, entry(52, 3))
    disk.crash()
    contents = read(disk, position)
    assert (contents.entries, contents.hard_state) == ([entry(51, 3), entry(52, 3)], (3, 2, 50))
    assert contents.position == log.end > promised
    assert segments(disk.list(DIRECTORY)) == list(log.segments)
    assert disk.list(DIRECTORY)[:-1] == before
    assert log.release(50, keep=1) == before


def test_a_restart_during_the_removal_of_segments_loses_none_of_the_new_log(disk: SimulatedDisk):
    log = new_log(disk)
    fill(log, 30)
    obsolete = log.obsolete(30, keep=1)
    disk.unlink(f"{DIRECTORY}/{obsolete[0].name}")  # as far as the removal has come
    log.abandon()
    position = SnapshotRecord(50, 3, ConfState((1, 2)))
    log.restart(position, [entry(51, 3)], HardState(3, 2, 50))
    log.remove(obsolete)
    assert segments(disk.list(DIRECTORY)) == list(log.segments)
    assert not set(obsolete) & set(log.segments)
    assert read(disk, position).entries == [entry(51, 3)]


def test_the_recorded_end_proves_nothing_if_it_is_damaged_or_of_another_log(disk: SimulatedDisk):
    disk.mkdir("member")
    assert read_end(disk, END, METADATA) == LogEnd()
    for end in (LogEnd(3, 4096), LogEnd(4, 64)):
        write_end(disk, END, METADATA, end)
        disk.crash()
        assert read_end(disk, END, METADATA) == end
    assert read_end(disk, END, METADATA + b"x") == LogEnd()
    whole = disk.peek(END)
    for at in range(len(whole)):
        disk.poke(END, whole[:at])
        assert read_end(disk, END, METADATA) == LogEnd()
        disk.poke(END, whole)
        disk.flip_bit(END, at)
        assert read_end(disk, END, METADATA) == LogEnd()
