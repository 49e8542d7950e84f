"""A bbolt file that is written from an LMDB database has the same rows."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.actors.bolt.files import Rows, read
from trioetcd.actors.backend.buckets import ALL, KEY, LEASE
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.backend.lmdb_environment import LMDBSnapshot
from trioetcd.actors.bolt.snapshot_contents import buckets_of
from trioetcd.actors.bolt.writer import BoltWriter
from trioetcd.actors.mvcc.rows import row_key, tombstone_key

ROWS = 3000


@pytest.fixture(params=[(100, 101), (90,) * 800 + (5000, 100_000), (3000,)], ids=str)
def snapshot(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[LMDBSnapshot]:
    """Of a database with values of these sizes, some of which were removed."""
    rng = random.Random(5)
    keys = [(row_key if number % 7 else tombstone_key)(number, 0) for number in range(ROWS)]
    engine = LMDBEngine(tmp_path, fsync=False)
    engine.begin()
    engine.write(KEY, [(key, rng.randbytes(rng.choice(request.param))) for key in keys])
    engine.write(LEASE, [(b"%08d" % number, b"lease") for number in range(ROWS)])
    engine.commit()
    engine.begin()
    engine.write(KEY, [(key, None) for key in rng.sample(keys[: ROWS // 2], ROWS // 4)])
    engine.commit()
    snapshot = engine.snapshot()
    yield snapshot
    snapshot.close()
    engine.close()


def write(snapshot: LMDBSnapshot) -> tuple[bytes, int]:
    """Return the file, and the largest number of bytes that came at once."""
    writer = BoltWriter(lambda: buckets_of(snapshot, "3.6.0"))
    for _ in writer.layout():
        pass
    pages = list(writer.pages())
    content = b"".join(pages)
    assert len(content) == writer.size
    return content, max(map(len, pages))


def test_the_file_has_the_rows_of_the_database(snapshot: LMDBSnapshot):
    content, most = write(snapshot)
    assert read(content) == contents_of(snapshot)
    assert most < 128 << 10  # so that no step takes long


def contents_of(snapshot: LMDBSnapshot) -> dict[bytes, Rows]:
    found = {name.encode(): dict(snapshot.rows(name)) for name in ALL}
    found[b"meta"][b"storageVersion"] = b"3.6.0"
    return found
