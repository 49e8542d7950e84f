"""What the actions of a startup keep of a member's files."""

import pytest

from tests.server.startup.member_files import LAST_INDEX, LAST_TERM, VOTERS, MemberFiles, database
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.raft.types import ConfState, HardState
from trioetcd.actors.wal.log_end import LogEnd
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.server.healing.identity import Identity
from trioetcd.server.startup.actions import open_storage
from trioetcd.server.startup.disk_state import Condition
from trioetcd.server.startup.plan import Action, Plan
from trioetcd.server.storage.storage import Storage


def act(files: MemberFiles, action: Action, **fields: object) -> Storage:
    return open_storage(Plan(action, "a rule", "a reason", **fields), files.situation())


def test_a_join_under_the_same_id_keeps_the_vote_and_the_entries():
    files = MemberFiles(MemoryEngine())
    storage = act(files, Action.JOIN, identity=files.identity)
    assert (storage.hard_state, len(storage.entries)) == (files.hard_state, LAST_INDEX)


def test_a_join_under_another_id_begins_with_an_empty_log():
    files = MemberFiles(MemoryEngine())
    storage = act(files, Action.JOIN, identity=Identity(9, files.identity.cluster_id))
    assert storage.hard_state == HardState()
    assert files.state().is_blank
    assert files.state().member_id == 9


@pytest.mark.parametrize("commit", [LAST_INDEX, 50])
def test_a_received_database_is_installed_if_its_snapshot_is_committed(commit):
    engine = database(LAST_INDEX)
    engine.keep(database(50), 50)
    files = MemberFiles(engine)
    files.append([], commit, SnapshotRecord(50, LAST_TERM, ConfState(VOTERS)))
    assert files.state().condition is Condition.INTACT
    assert act(files, Action.RESUME).backend.applied_index == commit


@pytest.mark.parametrize("recorded", [LogEnd(0, 4000), LogEnd(1, 100), LogEnd(7, 100)])
def test_a_lost_log_stays_incomplete_and_its_successor_lies_beyond_it(recorded):
    """A lost segment that comes back must not be mistaken for a part of the new log."""
    files = MemberFiles(database(LAST_INDEX))
    files.record_end(recorded)
    storage = act(files, Action.RECOVER, identity=files.identity, lost_log="it is cut")
    assert storage.lost
    assert storage.log_writer.end.sequence > recorded.sequence + 1
    storage.close()
    assert files.state().condition is Condition.LOG_INCOMPLETE


@pytest.mark.parametrize("commit", [LAST_INDEX - 2, LAST_INDEX - 1, LAST_INDEX])
def test_a_rebuilt_database_has_exactly_the_committed_entries(commit):
    engine = MemoryEngine()
    engine.damage = "a page is damaged"
    files = MemberFiles(engine, voters=(1,), commit=commit)
    assert act(files, Action.RECOVER).backend.applied_index == commit
