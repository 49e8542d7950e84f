"""No cursor is left to garbage collection.

py-lmdb's build on CFFI keeps each open cursor as long as its transaction, and the member's own read
transaction lasts until the next commit.
"""

from pathlib import Path
from typing import Any

import lmdb
import pytest

from trioetcd.actors.backend.buckets import KEY, META
from trioetcd.actors.backend.lmdb_engine import LMDBEngine


class Environment:
    """An LMDB environment, or a transaction; keeps all cursors, so that none is garbage."""

    def __init__(self, real: Any, cursors: list[lmdb.Cursor]) -> None:
        self._real, self._cursors = real, cursors

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)

    def begin(self, **options: Any) -> Any:
        return Environment(self._real.begin(**options), self._cursors)

    def cursor(self, **options: Any) -> lmdb.Cursor:
        self._cursors.append(self._real.cursor(**options))
        return self._cursors[-1]


@pytest.fixture
def cursors(monkeypatch: pytest.MonkeyPatch) -> list[lmdb.Cursor]:
    """All cursors that are opened."""
    opened: list[lmdb.Cursor] = []
    real = lmdb.open
    monkeypatch.setattr(lmdb, "open", lambda *a, **kw: Environment(real(*a, **kw), opened))
    return opened


def is_closed(cursor: lmdb.Cursor) -> bool:
    try:
        cursor.first()
    except lmdb.Error:
        return True
    return False


def test_scans_writes_and_snapshots_close_their_cursors(tmp_path: Path, cursors: list[lmdb.Cursor]):
    engine = LMDBEngine(tmp_path, fsync=False)
    engine.begin()
    engine.append(KEY, [(b"%04d" % number, b"value") for number in range(10)])
    assert all(map(is_closed, cursors))
    engine.commit()
    engine.renew()
    assert len(engine.scan(KEY, b"", None, 100)) == 10
    assert len(engine.scan(KEY, b"", None, 3)) == 3
    assert engine.scan(META, b"", None, 3) == []
    snapshot = engine.snapshot()
    assert len(list(snapshot.rows(KEY))) == 10
    assert len(cursors) == 5
    assert all(map(is_closed, cursors))
    snapshot.close()
    engine.close()
