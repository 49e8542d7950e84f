"""Reading committed entries from a log that is in use."""

import random

import pytest

from trioetcd.actors.raft.types import Entry, HardState
from trioetcd.actors.wal import tail
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.writer import LogWriter


@pytest.mark.quick(3)
@pytest.mark.parametrize("seed", range(20))
def test_exactly_the_committed_entries_are_read_whatever_was_replaced(seed, monkeypatch):
    rng, disk = random.Random(seed), MemoryDisk()
    monkeypatch.setattr(tail, "CHUNK_BYTES", rng.choice((300, 2000, 1 << 20)))
    monkeypatch.setattr(tail, "SLICE_BYTES", rng.choice((1, 1000)))
    disk.mkdir("/member")
    writer = LogWriter.create(disk, "/member/wal", b"member", 8000)
    log, term, commit, last = {}, 1, 0, 0
    for _ in range(100):
        snapshot, choice = None, rng.random()
        if choice < 0.2:  # a new leader replaces what is not committed
            term, last = term + 1, commit
            log = {index: entry for index, entry in log.items() if index <= commit}
            if choice < 0.03:  # by a snapshot
                last = commit = commit + rng.randint(1, 10)
                snapshot = SnapshotRecord(commit, term)
        elif choice < 0.3 and commit in log:
            snapshot = SnapshotRecord(commit, log[commit].term)
        indexes = range(last + 1, last + rng.randint(2, 6))
        entries = [Entry(0, term, index, rng.randbytes(rng.randrange(99))) for index in indexes]
        log |= {entry.index: entry for entry in entries}
        last = indexes[-1]
        commit = rng.randint(commit, last)
        writer.append(entries, HardState(term, 0, commit), snapshot)
        writer.write()
        if writer.is_full:
            writer.cut()
    for first, end in (sorted(rng.sample(sorted(log), 2)) for _ in range(10)):
        slices = tail.committed_entries(disk, "/member/wal", first, end, log[end].term)
        expected = [entry for index, entry in sorted(log.items()) if first <= index <= end]
        assert [entry for entries in slices for entry in entries] == expected
    slices = tail.committed_entries(disk, "/member/wal", first, 0, 0)
    expected = [entry for index, entry in sorted(log.items()) if first <= index <= commit]
    assert [entry for entries in slices for entry in entries] == expected
