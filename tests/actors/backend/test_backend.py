"""Reads see all applied changes: pending, being committed, and in the database."""

import errno
import resource
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from trioetcd.actors.backend import lmdb_engine
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import CONSISTENT_INDEX, KEY, META
from trioetcd.actors.backend.committer import _write_slices
from trioetcd.actors.backend.engine import Engine, MapFull, MemoryEngine
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.wire.support.invariant import InvariantBroken


@pytest.fixture(params=["memory", "lmdb"])
def engine(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Engine]:
    opened: Engine = MemoryEngine() if request.param == "memory" else LMDBEngine(tmp_path)
    yield opened
    opened.close()


def commit(backend: Backend) -> None:
    engine = backend.engine
    engine.begin()
    layer = backend.begin_commit()
    if layer is None:
        engine.abort()
        return
    for bucket, changes in layer.changes():
        engine.write(bucket, changes.items())
    engine.commit()
    engine.renew()
    backend.finish_commit()


def test_a_read_sees_pending_then_committing_then_the_database(engine: Engine):
    backend = Backend(engine)
    backend.put("lease", b"a", b"1")
    assert backend.get("lease", b"a") == b"1"
    engine.begin()
    backend.begin_commit()
    assert backend.get("lease", b"a") == b"1"
    backend.put("lease", b"a", b"2")
    assert backend.get("lease", b"a") == b"2"
    engine.write("lease", [(b"a", b"1")])
    engine.commit()
    engine.renew()
    backend.finish_commit()
    assert backend.get("lease", b"a") == b"2"
    assert engine.get("lease", b"a") == b"1"
    backend.delete("lease", b"a")
    assert backend.get("lease", b"a") is None


def test_many_rows_are_read_wherever_each_of_them_is(engine: Engine):
    backend = Backend(engine)
    for revision in (b"r1", b"r2", b"r3"):
        backend.put_row(revision, b"on disk " + revision)
    backend.put(META, b"r9", b"of another bucket")
    commit(backend)
    backend.put_row(b"r4", b"")  # a row may be empty
    backend.delete(KEY, b"r2")
    engine.begin()
    backend.begin_commit()
    backend.put_row(b"r5", b"pending")
    backend.delete(KEY, b"r3")
    asked = [b"r5", b"r4", b"r3", b"r2", b"r1", b"r9"]

    found = backend.rows_up_to(asked, 1000)
    assert found == [b"pending", b"", None, None, b"on disk r1", None]
    assert found == [backend.row(revision) for revision in asked]
    assert backend.rows_up_to([], 1000) == []
    engine.abort()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_a_layer_of_several_parts_reads_and_commits_like_one_dictionary(engine, monkeypatch, seed):
    monkeypatch.setattr("trioetcd.actors.backend.backend.PART_ROWS", 3)
    backend, rng, model = Backend(engine), Random(seed), {}
    revisions, layer, most_parts = [], None, 0
    for _ in range(200):
        choice = rng.random()
        if choice < 0.6:
            new = [b"%04d" % (len(revisions) + number) for number in range(rng.randint(1, 4))]
            backend.put_rows(new, new)
            revisions += new
            model.update(zip(new, new, strict=True))
        elif choice < 0.85:
            removed = sorted(rng.sample(sorted(model), min(2, len(model))))
            backend.remove_rows(removed)
            model = {key: value for key, value in model.items() if key not in removed}
        elif layer is None:
            layer = backend.begin_commit()
        else:
            most_parts = max(most_parts, len(layer.parts[KEY]))
            engine.begin()
            list(_write_slices(layer, engine))
            engine.commit()
            engine.renew()
            backend.finish_commit()
            while layer.shrink(2):
                pass
            layer = None
        expected = [model.get(revision) for revision in revisions]
        assert [backend.row(revision) for revision in revisions] == expected
        assert [backend.get(KEY, revision) for revision in revisions] == expected
        assert backend.rows_up_to(revisions, 1 << 20) == expected
        assert backend.scan(KEY) == sorted(model.items())
        later = sorted(row for row in model.items() if row[0] >= b"0005")
        assert backend.scan(KEY, b"0005", None, 7) == later[:7]
    assert most_parts > 3
    engine.check()


def test_the_index_is_committed_with_the_rows_it_belongs_to(engine: Engine):
    backend = Backend(engine)
    backend.put_row(b"r1", b"v")
    backend.applied_index, backend.applied_term = 7, 2
    engine.begin()
    layer = backend.begin_commit()
    assert layer is not None
    assert layer.parts[META][0][CONSISTENT_INDEX] == (7).to_bytes(8, "big")
    assert layer.parts[KEY] == [{b"r1": b"v"}]
    backend.applied_index = 8  # applied while the commit runs: not part of it
    assert backend.durable_index == 0
    for bucket, changes in layer.changes():
        engine.write(bucket, changes.items())
    engine.commit()
    engine.renew()
    backend.finish_commit()
    assert backend.durable_index == 7
    assert Backend(engine).applied_index == 7


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("put"), st.binary(max_size=2), st.binary(max_size=2)),
            st.tuples(st.just("delete"), st.binary(max_size=2)),
            st.tuples(st.just("commit")),
            st.tuples(st.just("take")),
            st.tuples(
                st.just("scan"),
                st.binary(max_size=2),
                st.one_of(st.none(), st.binary(max_size=2)),
                st.integers(1, 4),
            ),
        ),
        max_size=40,
    )
)
def test_scans_agree_with_one_dictionary(steps: list[tuple[object, ...]]):
    backend = Backend(MemoryEngine())
    model: dict[bytes, bytes] = {}
    taken = None
    for step in steps:
        match step:
            case ("put", bytes(key), bytes(value)) if key:
                backend.put("lease", key, value)
                model[key] = value
            case ("delete", bytes(key)) if key:
                backend.delete("lease", key)
                model.pop(key, None)
            case ("take",) if taken is None:
                taken = backend.begin_commit()
            case ("commit",) if taken is not None:
                backend.engine.begin()
                for bucket, changes in taken.changes():
                    backend.engine.write(bucket, changes.items())
                backend.engine.commit()
                backend.finish_commit()
                taken = None
            case ("scan", bytes(start), stop, int(limit)):
                expected = [
                    (key, model[key])
                    for key in sorted(model)
                    if key >= start and (stop is None or key < stop)
                ]
                assert backend.scan("lease", start, stop, limit) == expected[:limit]
                assert backend.scan("lease", start, stop) == expected


def test_rows_survive_closing_and_opening(tmp_path: Path):
    first = LMDBEngine(tmp_path)
    backend = Backend(first)
    backend.put_row(b"r1", b"v" * 100)
    commit(backend)
    first.close()
    again = LMDBEngine(tmp_path)
    assert again.get(KEY, b"r1") == b"v" * 100
    again.close()


def test_appending_a_row_out_of_order_is_an_error(tmp_path: Path):
    engine = LMDBEngine(tmp_path)
    engine.begin()
    engine.append(KEY, [(b"b", b"1"), (b"c", b"2")])
    with pytest.raises(InvariantBroken, match="appended rows come last"):
        engine.append(KEY, [(b"a", b"3")])
    engine.close()


def test_a_snapshot_does_not_see_later_commits(engine: Engine):
    backend = Backend(engine)
    backend.put_row(b"r1", b"1")
    commit(backend)
    snapshot = engine.snapshot()
    backend.put_row(b"r2", b"2")
    commit(backend)
    assert list(snapshot.rows(KEY)) == [(b"r1", b"1")]
    snapshot.close()
    assert [key for key, _ in engine.scan(KEY, b"", None, 10)] == [b"r1", b"r2"]


def test_defragmentation_keeps_the_rows_and_frees_pages(tmp_path: Path):
    engine = LMDBEngine(tmp_path)
    backend = Backend(engine)
    for number in range(2000):
        backend.put_row(number.to_bytes(8, "big"), b"x" * 500)
    commit(backend)
    for number in range(1990):
        backend.delete(KEY, number.to_bytes(8, "big"))
    commit(backend)
    before = engine.size()
    engine.defragment()
    engine.swap()
    assert engine.size() < before / 10
    assert [int.from_bytes(key, "big") for key, _ in engine.scan(KEY, b"", None, 99)] == list(
        range(1990, 2000)
    )
    assert engine.size_in_use() <= engine.size()
    engine.close()


def test_a_snapshot_outlives_a_defragmentation(tmp_path: Path):
    engine = LMDBEngine(tmp_path)
    backend = Backend(engine)
    rows = [(number.to_bytes(8, "big"), b"x" * 500) for number in range(500)]
    for revision, value in rows:
        backend.put_row(revision, value)
    commit(backend)
    snapshot = engine.snapshot()
    reading = snapshot.rows(KEY)
    seen = [next(reading) for _ in range(100)]
    engine.defragment()
    engine.swap()
    backend.put_row(rows[200][0], b"new")
    commit(backend)
    assert seen + list(reading) == rows
    snapshot.close()
    backend.put_row(rows[201][0], b"new")
    commit(backend)
    assert [engine.get(KEY, rows[at][0]) for at in (200, 201)] == [b"new", b"new"]
    engine.close()


def test_a_copy_that_fails_leaves_nothing_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    engine = LMDBEngine(tmp_path)

    def no_room(descriptor: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("trioetcd.actors.backend.lmdb_engine.os.fsync", no_room)
    with pytest.raises(OSError, match=r"cannot copy .*No space left"):
        engine.defragment()
    assert not list(tmp_path.glob("*.defrag"))
    engine.close()


def test_a_full_map_grows_and_nothing_is_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(lmdb_engine, "FIRST_MAP_BYTES", 1 << 18)
    engine = LMDBEngine(tmp_path)
    rows = [(number.to_bytes(8, "big"), b"x" * 1000) for number in range(1000)]
    engine.begin()
    with pytest.raises(MapFull):
        engine.append(KEY, rows)
    for _ in range(4):
        engine.abort()
        engine.grow()
        engine.begin()
        try:
            engine.append(KEY, rows)
            break
        except MapFull:
            continue
    engine.commit()
    engine.renew()
    assert engine.scan(KEY, b"", None, 5000) == rows
    engine.close()


@pytest.mark.parametrize("value_bytes", [10, 1000, 5000])
def test_a_map_that_fills_at_any_step_of_a_transaction_grows(tmp_path: Path, value_bytes: int):
    """The commit itself needs pages too, for the checksums and for LMDB's list of free pages."""
    rows = [(number.to_bytes(8, "big"), bytes(value_bytes)) for number in range(200)]
    with closing(LMDBEngine(tmp_path, fsync=False, map_bytes=1 << 16)) as engine:
        for row in rows:
            store_rows(engine, {KEY: [row]})
        assert engine.scan(KEY, b"", None, 5000) == rows
    with closing(LMDBEngine(tmp_path)) as engine:  # which verifies the checksums
        assert engine.scan(KEY, b"", None, 5000) == rows


def test_the_error_of_a_full_disk_names_the_cause(tmp_path: Path):
    engine = LMDBEngine(tmp_path)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    engine.begin()
    engine.write("lease", [(b"%d" % number, bytes(1000)) for number in range(2000)])
    resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, before[1]))
    try:
        with pytest.raises(OSError, match="error: the disk is full, or broken"):
            engine.commit()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


def test_the_table_of_readers_has_reserved_disk_space(tmp_path: Path):
    """A process that writes to an unreserved page of a full disk is killed without a message."""
    engine = LMDBEngine(tmp_path)
    lock = (tmp_path / "db.lmdb-lock").stat()
    assert lock.st_blocks * 512 >= lock.st_size
    engine.close()


def test_a_database_without_disk_space_is_refused_and_can_be_opened_later(tmp_path: Path):
    engine = LMDBEngine(tmp_path)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 14, before[1]))
    try:
        with pytest.raises(OSError, match=r"cannot open .*incoming\.lmdb"):
            engine.receive(0)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    engine.receive(0).close()
    engine.close()
