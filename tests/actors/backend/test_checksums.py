"""Checksums find every change that the engine has not made itself, and nothing else."""

import os
import random
import struct
from contextlib import closing
from itertools import combinations, islice
from pathlib import Path

import lmdb
import pytest

from trioetcd.actors.backend.buckets import ALL, AUTH_USERS, CONSISTENT_INDEX, KEY, LEASE, META
from trioetcd.actors.backend.checksums import checksum_of
from trioetcd.actors.backend.engine import Engine, MemoryEngine
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine
from trioetcd.actors.backend.lmdb_environment import LIB_VERSION
from trioetcd.actors.backend.lmdb_files import check_file
from trioetcd.actors.backend.lmdb_format import META_PAGES, TREES, check_database

PAGE = 4096


def row(number: int) -> bytes:
    return struct.pack(">Q1sQ", number, b"_", 0)


def commit(engine: Engine, bucket: str, changes, *, append: bool = False) -> None:
    engine.begin()
    (engine.append if append else engine.write)(bucket, changes)
    engine.commit()
    engine.renew()


def filled(directory: Path) -> LMDBEngine:
    """Branch, leaf, large and free pages."""
    engine = LMDBEngine(directory, fsync=False)
    commit(engine, KEY, [(row(n), b"value %04d " % n * 9) for n in range(300)], append=True)
    commit(engine, KEY, [(row(300), b"large " * 1500)], append=True)
    commit(engine, KEY, [(row(n), None) for n in range(0, 200, 2)])
    commit(engine, LEASE, [(b"lease %d" % n, b"ttl %d." % n) for n in range(20)])
    commit(engine, AUTH_USERS, [(b"alice", b"secret")])
    commit(engine, META, [(CONSISTENT_INDEX, (64).to_bytes(8, "big"))])
    return engine


def flip(directory: Path, text: bytes) -> None:
    """Flip a bit in every copy of a text, in place."""
    path = directory / FILE_NAME
    data, at = path.read_bytes(), -1
    assert text in data
    with path.open("r+b") as file:
        while (at := data.find(text, at + 1)) >= 0:
            os.pwrite(file.fileno(), bytes([data[at + len(text) - 1] ^ 1]), at + len(text) - 1)


def all_rows(engine: Engine) -> dict[str, list]:
    return {bucket: engine.scan(bucket, b"", None, 1 << 30) for bucket in ALL}


def read_snapshot(engine: Engine) -> None:
    with closing(engine.snapshot()) as snapshot:
        for bucket in ALL:
            list(snapshot.rows(bucket))


@pytest.mark.parametrize("ending", ["commit", "abort"])
@pytest.mark.parametrize("is_in_memory", [False, True])
def test_the_visible_checksum_fits_what_reads_see_at_each_step(is_in_memory, ending, tmp_path):
    with closing(MemoryEngine() if is_in_memory else filled(tmp_path)) as engine:
        for step in (
            engine.begin,
            lambda: engine.append(KEY, [(row(400), b"new")]),
            lambda: engine.write(KEY, [(row(1), None)]),
            getattr(engine, ending),
            engine.renew,
        ):
            step()
            assert engine.visible_checksum(KEY) == checksum_of(all_rows(engine)[KEY])


DETECTORS = {
    "check": lambda engine: engine.check(),
    "scrub": lambda engine: list(engine.scrub()),
    "snapshot": read_snapshot,
    "startup": lambda engine: check_file(Path(engine.name)),
}
PLACES = {
    "value": b"value 0251 ",
    "large value": b"large large",
    "revision": row(251),
    "lease": b"ttl 7.",
    "user": b"secret",
    "index": CONSISTENT_INDEX + (64).to_bytes(8, "big"),
}


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("detector", DETECTORS)
def test_a_flipped_bit_is_reported_with_the_name_of_the_file(tmp_path, detector, place):
    with closing(filled(tmp_path)) as engine:
        DETECTORS[detector](engine)
        flip(tmp_path, PLACES[place])
        with pytest.raises(DatabaseDamaged, match=f"^{tmp_path / FILE_NAME} is damaged: "):
            DETECTORS[detector](engine)


def defragment(engine: Engine) -> None:
    engine.defragment()
    engine.swap()


@pytest.mark.parametrize("detector", DETECTORS)
@pytest.mark.parametrize(
    "change",
    [
        lambda engine: commit(engine, LEASE, [(b"lease 7", None)]),
        lambda engine: commit(engine, LEASE, [(b"lease 7", b"new")]),
        lambda engine: commit(engine, LEASE, [(b"lease 8", b"new")]),
        defragment,
    ],
    ids=["deleted", "overwritten", "copied with its page", "defragmented"],
)
def test_no_later_change_hides_damage(tmp_path, change, detector):
    with closing(filled(tmp_path)) as engine:
        flip(tmp_path, PLACES["lease"])
        change(engine)
        with pytest.raises(DatabaseDamaged, match="checksum mismatch in bucket lease"):
            DETECTORS[detector](engine)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("kind", ["lmdb", "memory"])
def test_changes_between_the_steps_of_a_scrub_raise_no_false_alarm(tmp_path, kind, seed):
    rng, newest, passes = random.Random(seed), 0, 0
    engine = LMDBEngine(tmp_path, fsync=False) if kind == "lmdb" else MemoryEngine()

    def value() -> bytes:
        return rng.randbytes(rng.choice([0, 9, 100, 100, 900, 3000, 20_000]))

    for _ in range(150):
        engine.begin()
        new = range(newest, newest := newest + rng.randrange(1, 30))
        engine.append(KEY, [(row(number), value()) for number in new])
        first = rng.randrange(newest)
        removed = [row(n) for n in range(first, first + rng.choice([0, 5, 200]))]
        while removed:
            del removed[: engine.remove_rows(removed, 10_000)]
        names = [b"%d" % rng.randrange(90) * rng.choice([1, 99]) for _ in range(9)]
        engine.write(AUTH_USERS, [(name, rng.choice([None, value()])) for name in names])
        rng.choice([engine.commit] * 9 + [engine.abort])()
        engine.renew()
        if rng.random() < 0.03:
            defragment(engine)
        steps = rng.randrange(1, 60)
        with closing(engine.scrub()) as parts:
            passes += len(list(islice(parts, steps))) < steps
        if rng.random() < 0.2:
            engine.check()
    engine.close()
    assert passes > 5


def test_a_removal_reads_only_so_many_bytes_and_does_not_hide_damage(tmp_path):
    with closing(filled(tmp_path)) as engine:
        flip(tmp_path, b"value 0003 ")
        engine.begin()
        assert engine.remove_rows([row(n) for n in range(100)], 3 * 99) == 6  # half are gone
        engine.commit()
        engine.renew()
        assert engine.scan(KEY, b"", None, 1)[0][0] == row(7)
        with pytest.raises(DatabaseDamaged):
            engine.check()


def test_a_scrub_ends_although_rows_are_appended_faster_than_it_reads(tmp_path):
    with closing(filled(tmp_path)) as engine:
        for step in range(1, 30):
            with closing(engine.scrub()) as parts:
                if next(parts, None) is None:
                    return
            new = [(row(1000 * step + number), bytes(100)) for number in range(100)]
            commit(engine, KEY, new, append=True)
    pytest.fail("the pass did not end")


@pytest.mark.slow
def test_any_flipped_bit_is_either_reported_or_without_effect(tmp_path):
    """Without effect: LMDB finds every row, also after it has reused all free pages."""
    with closing(filled(tmp_path)) as engine:
        rows = all_rows(engine)
    path, rng = tmp_path / FILE_NAME, random.Random(0)
    intact, reported = path.read_bytes(), 0
    new = [(row(number), bytes(900)) for number in range(400, 460)]
    for _ in range(1500):
        data = bytearray(intact)
        within = rng.choice([rng.randrange(24), rng.randrange(160), -rng.randrange(1, 500)])
        data[rng.randrange(len(data) // PAGE) * PAGE + within % PAGE] ^= 1 << rng.randrange(8)
        try:
            check_database(bytes(data))
        except DatabaseDamaged:
            reported += 1
            continue
        path.write_bytes(data)
        with closing(LMDBEngine(tmp_path, fsync=False)) as engine:
            commit(engine, KEY, new, append=True)
            assert all(engine.get(name, key) == value for name in ALL for key, value in rows[name])
            engine.check()
    assert reported > 500


# -- The stored sums


def opened_without_engine(directory: Path) -> lmdb.Environment:
    path = str(directory / FILE_NAME)
    return lmdb.open(path, subdir=False, max_dbs=len(TREES), sync=False, lib_version=LIB_VERSION)


def test_a_database_without_checksums_opens_and_gains_them(tmp_path):
    with opened_without_engine(tmp_path) as environment:  # as 0.2 has written it
        buckets = {name: environment.open_db(name.encode()) for name in ALL}
        with environment.begin(write=True) as transaction:
            transaction.put(b"alice", PLACES["user"], db=buckets[AUTH_USERS])
    LMDBEngine(tmp_path).close()  # adds the tree of the sums, still without its row
    with closing(LMDBEngine(tmp_path, fsync=False)) as engine:
        for detect in DETECTORS.values():
            detect(engine)
        commit(engine, LEASE, [])
    flip(tmp_path, PLACES["user"])
    with pytest.raises(DatabaseDamaged, match="checksum mismatch in bucket authUsers"):
        LMDBEngine(tmp_path)


def test_a_compact_copy_opens_although_its_transactions_are_numbered_anew(tmp_path):
    filled(tmp_path).close()
    with opened_without_engine(tmp_path) as environment:
        environment.copy(str(tmp_path / "copy"), compact=True)
    assert check_file(tmp_path / "copy") == check_file(tmp_path / FILE_NAME)


def test_pages_that_a_commit_has_lost_are_reported_also_if_the_sums_are_among_them(tmp_path):
    """A lost page keeps its earlier contents.  These are often valid, since LMDB reuses pages."""

    def pages() -> list[bytes]:
        data = (tmp_path / FILE_NAME).read_bytes()
        return [data[at : at + PAGE] for at in range(0, len(data), PAGE)]

    def store(engine: Engine, number: int) -> None:
        engine.begin()
        engine.write(KEY, [(row(1), b"%04d" % number * 2500)])
        engine.write(META, [(CONSISTENT_INDEX, number.to_bytes(8, "big"))])
        engine.commit()
        engine.renew()

    reported = 0
    with closing(LMDBEngine(tmp_path, fsync=False)) as engine:
        for number in range(20):
            old = pages()
            store(engine, number)
            new = pages()
            written = [at for at in range(META_PAGES, len(old)) if old[at] != new[at]]
            for lost in combinations(written, 2):
                data = b"".join(old[at] if at in lost else new[at] for at in range(len(new)))
                try:
                    assert check_database(data) == engine.checksums()
                except DatabaseDamaged:
                    reported += 1
    assert reported > 100


# -- Setting aside


@pytest.mark.slow
def test_a_database_that_was_quarantined_stays_damaged_until_another_is_adopted(tmp_path):
    filled(tmp_path).close()
    flip(tmp_path, PLACES["value"])
    damaged = (tmp_path / FILE_NAME).read_bytes()
    for _ in range(2):
        with closing(LMDBEngine(tmp_path, tolerate_damage=True)) as engine:
            assert engine.damage.startswith(f"{tmp_path / FILE_NAME} is damaged")
            assert not any(all_rows(engine).values())
            engine.quarantine()
    with closing(LMDBEngine(tmp_path, tolerate_damage=True)) as engine:
        received = engine.receive(0)
        commit(received, KEY, [(row(1), bytes(2 << 20))], append=True)
        engine.keep(received, 9)
        assert engine.adopt(9)
        assert not engine.damage
        commit(engine, KEY, [(row(2), bytes(20 << 20))], append=True)
    LMDBEngine(tmp_path).close()
    assert sorted(os.listdir(tmp_path)) == ["db.lmdb", "db.lmdb-lock", "db.lmdb.damaged"]
    assert (tmp_path / "db.lmdb.damaged").read_bytes() == damaged


def test_the_size_in_use_survives_a_damaged_main_tree(tmp_path):
    with closing(filled(tmp_path)) as engine:
        before = engine.size_in_use()
        commit(engine, LEASE, [(b"lease 0", b"ttl 9.")])
        with (tmp_path / FILE_NAME).open("r+b") as file:
            os.pwrite(file.fileno(), bytes(engine.size() - 2 * PAGE), 2 * PAGE)
        assert engine.size_in_use() == before
        with pytest.raises(DatabaseDamaged):
            list(engine.scrub())
