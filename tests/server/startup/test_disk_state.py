"""How a startup classifies a data directory by the witnesses against its log and its database."""

from dataclasses import replace

import pytest

from tests.server.startup.member_files import LAST_INDEX, LAST_TERM, VOTERS, MemberFiles, database
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.cluster.origin import FIRST_TERM, digest
from trioetcd.actors.raft.types import (
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    EntryType,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.actors.snapshot.files import save
from trioetcd.actors.wal.log_end import LogEnd
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.server.healing.identity import Identity
from trioetcd.server.startup.disk_state import Condition, classify

INTACT, INCOMPLETE, DAMAGED = Condition.INTACT, Condition.LOG_INCOMPLETE, Condition.DATABASE_DAMAGED


@pytest.mark.parametrize(
    ("segments_ahead", "bytes_ahead", "expected"),
    [(0, -1, INTACT), (0, 0, INTACT), (0, 1, INCOMPLETE), (1, -1, INCOMPLETE)],
)
def test_a_log_must_reach_its_recorded_end(segments_ahead, bytes_ahead, expected):
    files = MemberFiles(database(LAST_INDEX))
    sequence, offset = files.log.end
    files.record_end(LogEnd(sequence + segments_ahead, offset + bytes_ahead))
    assert files.state().condition is expected


@pytest.mark.parametrize(
    ("index", "term", "expected"),
    [
        (LAST_INDEX - 1, LAST_TERM, INTACT),
        (LAST_INDEX, LAST_TERM, INTACT),
        (LAST_INDEX + 1, LAST_TERM, INCOMPLETE),
        (LAST_INDEX, LAST_TERM - 1, INCOMPLETE),
        (LAST_INDEX, LAST_TERM + 1, INCOMPLETE),
    ],
)
def test_a_log_must_include_the_last_applied_entry(index, term, expected):
    state = MemberFiles(database(index, term)).state()
    assert state.condition is expected
    assert not state.log_fits_database


@pytest.mark.parametrize(("has_log_end", "expected"), [(False, INCOMPLETE), (True, INTACT)])
def test_a_snapshot_file_is_a_witness_only_if_there_is_no_other(has_log_end, expected):
    files = MemberFiles(MemoryEngine())
    position = SnapshotMetadata(LAST_INDEX + 1, LAST_TERM, ConfState(VOTERS))
    files.disk.mkdir(files.paths.snap)
    save(files.disk, files.paths.snap, Snapshot(position))
    if has_log_end:
        files.record_end(files.log.end)
    assert files.state().condition is expected


@pytest.mark.parametrize(("applied", "expected"), [(4, DAMAGED), (5, INTACT), (6, INTACT)])
def test_a_database_must_reach_the_beginning_of_the_log(applied, expected):
    files = MemberFiles(database(applied))
    files.append([], LAST_INDEX, SnapshotRecord(5, LAST_TERM, ConfState(VOTERS)))
    assert files.state().condition is expected


def test_the_database_of_another_cluster_is_not_used():
    state = MemberFiles(database(LAST_INDEX, voters=(7, 8))).state()
    assert state.condition is DAMAGED
    assert tuple(one.id for one in state.members) == VOTERS


@pytest.mark.parametrize(
    ("change", "commit", "peers"),
    [
        (ConfChange.removal(2), LAST_INDEX, [2]),
        (ConfChange.removal(2), LAST_INDEX + 1, []),
        (ConfChange(ConfChangeType.ADD_NODE, 3), LAST_INDEX, [2, 3]),
    ],
)
def test_an_addition_counts_at_once_and_a_removal_once_it_is_committed(change, commit, peers):
    files = MemberFiles(database(LAST_INDEX, voters=(1, 2)), voters=(1, 2))
    entry = Entry(EntryType.CONF_CHANGE, LAST_TERM, LAST_INDEX + 1, change.marshal())
    files.append([entry], commit)
    assert [one.id for one in files.state().peers] == peers


@pytest.mark.parametrize("has_database", [False, True])
def test_a_cut_log_does_not_prove_that_the_member_is_alone(has_database):
    """The lost entries may have added members."""
    engine = database(LAST_INDEX, voters=(1,)) if has_database else MemoryEngine()
    files = MemberFiles(engine, voters=(1,))
    assert files.state().is_alone
    files.record_end(LogEnd(1, 100))
    assert files.state().is_alone == has_database


def test_a_member_that_has_abandoned_its_log_for_later_members_is_not_alone():
    files = MemberFiles(database(LAST_INDEX, voters=(1,)), voters=(1,))
    files.record_end(LogEnd(2, 0))
    assert not files.state().is_alone
    assert not files.state().is_copy_of_voter


def test_a_restored_database_is_not_combined_with_an_old_log():
    files = MemberFiles(database(len(VOTERS), FIRST_TERM))
    facts = files.situation().facts
    assert classify(facts, files.settings).condition is INTACT
    restored = replace(facts.database, seed=digest(b"restored keys"))
    state = classify(replace(facts, database=restored), files.settings)
    assert state.condition is Condition.UNUSABLE
    assert "holds a restored database" in state.problem


def test_a_restore_that_has_not_written_to_the_wal_dir_is_told_so():
    files = MemberFiles(database(len(VOTERS), FIRST_TERM))
    facts = replace(files.situation().facts, log=None, log_ids=None, has_log_directory=False)
    settings = replace(files.settings, wal_dir="/mnt/wal/etcd")
    assert "gets a new log" in classify(facts, settings).problem
    restored = replace(facts.database, seed=digest(b"restored keys"))
    state = classify(replace(facts, database=restored), settings)
    assert state.condition is Condition.UNUSABLE
    assert "its disk is mounted" in state.problem
    assert "give the restore the same --wal-dir" in state.problem


@pytest.mark.parametrize("stored", [Identity(2, 0xC), Identity(1, 0xD)])
def test_the_log_of_another_member_or_cluster_is_not_used(stored):
    files = MemberFiles(database(LAST_INDEX))
    facts = replace(files.situation().facts, identity=stored)
    state = classify(facts, replace(files.settings, name=f"m{stored.member_id}"))
    assert state.condition is Condition.UNUSABLE


@pytest.mark.parametrize(("exists", "expected"), [(False, Condition.UNUSABLE), (True, INCOMPLETE)])
def test_a_separate_log_counts_as_lost_only_if_its_directory_exists(exists, expected):
    """Otherwise its disk may not be mounted."""
    files = MemberFiles(database(LAST_INDEX))
    facts = replace(files.situation().facts, log=None, log_ids=None, has_log_directory=exists)
    assert classify(facts, replace(files.settings, wal_dir="/wal")).condition is expected
