"""The event loop does not wait for uncached pages, and the WAL knows of large commits."""

import os
import resource
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

from tests.actors.backend.world import started
from trioetcd.actors.backend.actor import READ_AHEAD_BYTES, Backend
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.committer import LARGE_COMMIT_BYTES
from trioetcd.actors.backend.lmdb_engine import LMDBEngine

ROWS, VALUE_BYTES = 200, 100_000


def filled(directory: Path) -> LMDBEngine:
    engine = LMDBEngine(directory)
    engine.begin()
    engine.append(KEY, [(b"%04d" % number, os.urandom(VALUE_BYTES)) for number in range(ROWS)])
    engine.commit()
    engine.renew()
    return engine


def forget(path: Path) -> None:
    """Let the system drop a file from its page cache, as it does when memory is short."""
    with open(path, "rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def waits() -> int:
    """How often this thread has waited for a page of a file."""
    return resource.getrusage(resource.RUSAGE_THREAD).ru_majflt


@pytest.mark.slow
def test_uncached_rows_are_read_many_pages_at_a_time(tmp_path: Path):
    filled(tmp_path).close()
    engine = LMDBEngine(tmp_path)
    forget(tmp_path / "db.lmdb")
    before = waits()
    assert len(engine.scan(KEY, b"", None, ROWS)) == ROWS
    pages = ROWS * VALUE_BYTES // 4096
    assert waits() - before < pages / 20
    engine.close()


@pytest.mark.slow
async def test_a_snapshot_is_read_from_the_disk_by_the_executor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    backend = Backend(filled(tmp_path))
    size = (tmp_path / "db.lmdb").stat().st_size
    monkeypatch.setattr("trioetcd.actors.backend.actor.READ_AHEAD_BYTES", 5 << 20)
    loop, read, parts = threading.get_ident(), os.pread, []

    def recorded(file: int, count: int, at: int) -> bytes:
        if threading.get_ident() != loop:
            parts.append((at, count))
        return read(file, count, at)

    monkeypatch.setattr(os, "pread", recorded)
    async with trio.open_nursery() as nursery:
        handle = await started(nursery, backend)
        snapshot = await handle.open_snapshot()
        assert len(list(snapshot.rows(KEY))) == ROWS
        snapshot.close()
        nursery.cancel_scope.cancel()
    backend.engine.close()
    end = 0
    for at, count in parts:
        assert at == end
        end += count
    assert end >= size
    assert max(count for _, count in parts) <= READ_AHEAD_BYTES


async def test_a_large_commit_is_announced_while_it_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    backend = Backend(LMDBEngine(tmp_path))
    under_way: list[int] = []  # number of commits before and after a large one
    commits = 0

    @contextmanager
    def large_commit(calm_seconds: float) -> Iterator[None]:
        under_way.append(commits)
        yield
        under_way.append(commits)

    commit = backend.engine.commit

    def counted() -> None:
        nonlocal commits
        commit()
        commits += 1

    monkeypatch.setattr(backend.engine, "commit", counted)
    async with trio.open_nursery() as nursery:
        handle = await started(nursery, backend, large_commit)
        backend.put_row(b"r1", b"v")
        await handle.flush()
        backend.put_row(b"r2", bytes(LARGE_COMMIT_BYTES))
        await handle.flush()
        nursery.cancel_scope.cancel()
    backend.engine.close()
    assert under_way == [1, 2]
