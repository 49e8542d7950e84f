"""Receiving a leader's database while the current one is in use."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio

from tests.actors.backend.world import started
from tests.server.startup.member_files import database
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CONF_STATE, CONSISTENT_INDEX, KEY, META, TERM
from trioetcd.actors.backend.engine import Engine, MemoryEngine
from trioetcd.actors.backend.lmdb_engine import INCOMING_SYNC_BYTES, LMDBEngine
from trioetcd.actors.backend.lmdb_files import KEPT_SUFFIX
from trioetcd.actors.cluster.member import conf_state_json
from trioetcd.actors.raft.types import ConfState
from trioetcd.actors.snapshot.transfer import SnapshotBroken, chunks, metadata_of, store_rows
from trioetcd.server.storage.snapshots import BackendSource, BackendTarget, IncomingBackend
from trioetcd.wire.errors import Refused
from trioetcd.wire.support.portability import os_files


@pytest.fixture(params=["memory", "lmdb"])
def engine(request, tmp_path: Path) -> Iterator[Engine]:
    made: Engine = MemoryEngine() if request.param == "memory" else LMDBEngine(tmp_path)
    yield made
    made.close()


@dataclass
class Room:
    free: int = 1 << 40

    def admit_snapshot(self, index: int, size: int) -> str:
        return self.lack_of_room("a snapshot", size)

    def lack_of_room(self, what: str, size: int) -> str:
        return f"no space for {what}" if size > self.free else ""


def arriving(rows: Backend, index: int, room: Room | None = None, size: int = 0) -> IncomingBackend:
    """The state at a log index, all of it here but not finished."""
    theirs = MemoryEngine()
    numbers = {CONSISTENT_INDEX: index, TERM: 1}
    meta = {key: number.to_bytes(8, "big") for key, number in numbers.items()}
    meta[CONF_STATE] = conf_state_json(ConfState(voters=(1, 2)))
    store_rows(theirs, {META: sorted(meta.items())})
    snapshot = theirs.snapshot()
    incoming = BackendTarget(rows, room or Room()).begin(metadata_of(snapshot), size)
    for chunk in chunks(snapshot):
        incoming.write(chunk)
    return incoming


def test_a_snapshot_that_is_not_installed_yet_survives_the_next_one(engine: Engine):
    """The log may have its record already: without it the member could never start again."""
    rows = Backend(engine)
    arriving(rows, 50).finish()
    arriving(rows, 60).finish()
    assert engine.adopt(50)
    rows.reload()
    assert rows.applied_index == 50
    assert engine.adopt(60)


def test_obsolete_snapshots_are_removed_when_the_next_arrives(engine: Engine, tmp_path: Path):
    rows = Backend(engine)
    arriving(rows, 50).finish()
    arriving(rows, 60).finish()
    assert engine.adopt(60)
    rows.reload()
    arriving(rows, 70).abort()
    assert not engine.adopt(50)
    assert not list(tmp_path.glob("*" + KEPT_SUFFIX))


@pytest.mark.parametrize("fsync", [True, False])
def test_a_received_database_is_synced_in_small_parts(fsync, tmp_path: Path, monkeypatch):
    engine = LMDBEngine(tmp_path, fsync=fsync)
    received, synced = engine.receive(0), [0]
    monkeypatch.setattr(os_files, "sync_data", lambda _: synced.append(received.size()))
    for number in range(40):
        store_rows(received, {KEY: [(b"%02d" % number, bytes(INCOMING_SYNC_BYTES // 8))]})
        assert not fsync or received.size() - synced[-1] < INCOMING_SYNC_BYTES
    assert len(synced) - 1 in ((4, 5) if fsync else (0,))
    engine.discard(received)
    engine.close()


def test_an_aborted_transfer_frees_its_disk_space(tmp_path: Path):
    engine = LMDBEngine(tmp_path)
    before = set(tmp_path.iterdir())
    incoming = arriving(Backend(engine), 50)
    assert set(tmp_path.iterdir()) > before
    incoming.abort()
    assert set(tmp_path.iterdir()) == before
    engine.close()


def test_a_database_that_was_received_before_a_crash_goes_once_another_is_whole(tmp_path: Path):
    with closing(LMDBEngine(tmp_path)) as engine:
        for index in (50, 60):
            arriving(Backend(engine), index).finish()
    with closing(LMDBEngine(tmp_path)) as engine:
        incoming = arriving(Backend(engine), 60)
        assert len(list(tmp_path.glob("*" + KEPT_SUFFIX))) == 2
        incoming.finish()
        assert not engine.adopt(50)
        assert engine.adopt(60)


def test_a_snapshot_can_be_read_before_it_is_installed(engine: Engine, tmp_path: Path):
    rows = Backend(engine)
    arriving(rows, 50).finish()
    assert engine.open_kept(40) is None
    kept = engine.open_kept(50)
    assert kept is not None
    assert Backend(kept).applied_index == 50
    assert rows.applied_index == 0
    kept.close()
    assert engine.adopt(50)
    rows.reload()
    assert rows.applied_index == 50
    assert not list(tmp_path.glob(f"*{KEPT_SUFFIX}*"))


async def test_a_member_does_not_wait_until_the_whole_database_was_read(
    monkeypatch: pytest.MonkeyPatch,
):
    """It gives up when nothing comes for half a minute, and a large file may take longer."""
    read: list[int] = []
    monkeypatch.setattr(MemoryEngine, "read_ahead", lambda _, at, size: read.append(at))
    rows = Backend(MemoryEngine())
    rows.put(META, CONF_STATE, conf_state_json(ConfState(voters=(1, 2))))
    async with trio.open_nursery() as nursery:
        outgoing = await BackendSource(await started(nursery, rows)).open()
        assert list(outgoing.chunks())
        assert read == []
        outgoing.close()
        nursery.cancel_scope.cancel()


def test_a_snapshot_that_does_not_fit_is_refused_before_or_while_it_arrives(engine: Engine):
    with pytest.raises(Refused, match="no space for a snapshot"):
        arriving(Backend(engine), 50, Room(1000), size=1001)
    with pytest.raises(OSError, match="no space for the rest of a snapshot"):
        arriving(Backend(engine), 50, Room(10))  # earlier releases tell no size


@pytest.mark.parametrize(
    "wrong", [{"index": 49}, {"index": 51}, {"term": 4}, {"conf_state": ConfState(voters=(1,))}]
)
def test_a_database_that_is_not_the_announced_one_is_not_kept(wrong):
    engine, snapshot = MemoryEngine(), database(50, term=3).snapshot()
    announced = metadata_of(snapshot)._replace(**wrong)
    incoming = BackendTarget(Backend(engine), Room()).begin(announced, 0)
    for chunk in chunks(snapshot):
        incoming.write(chunk)
    with pytest.raises(SnapshotBroken):
        incoming.finish()
    assert not engine.adopt(50)
    assert not engine.adopt(announced.index)
