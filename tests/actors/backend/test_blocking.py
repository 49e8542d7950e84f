"""Calls that wait for the disk, or take long, run on the executor's thread."""

import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.actors.backend.world import started
from trioetcd.actors.backend import lmdb_engine
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.backend.lmdb_environment import OpenDatabase

BLOCKING = [(os, "fsync"), (OpenDatabase, "close"), (lmdb_engine, "open_environment")]


@pytest.fixture
def on_loop(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Which of BLOCKING were called on the event loop's thread, and `done` if any was elsewhere."""
    found: list[str] = []
    loop = threading.get_ident()

    def recorded(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: object, **more: object) -> object:
            found.append(name if threading.get_ident() == loop else "on the executor")
            return function(*args, **more)

        return call

    for owner, name in BLOCKING:
        monkeypatch.setattr(owner, name, recorded(name, getattr(owner, name)))
    return found


async def test_a_defragmentation_blocks_only_the_executor(tmp_path: Path, on_loop: list[str]):
    backend = Backend(LMDBEngine(tmp_path))
    async with trio.open_nursery() as nursery:
        handle = await started(nursery, backend)
        backend.put_row(b"r1", b"v")
        await handle.flush()
        on_loop.clear()
        await handle.defragment()
        await handle.flush()
        assert set(on_loop) == {"on the executor"}
        assert len(on_loop) >= 4  # the copy made durable, opened and named; the old file closed
        nursery.cancel_scope.cancel()
    backend.engine.close()
    assert LMDBEngine(tmp_path).get(KEY, b"r1") == b"v"


async def test_installing_a_snapshot_blocks_only_the_executor(tmp_path: Path, on_loop: list[str]):
    backend = Backend(LMDBEngine(tmp_path))
    received = backend.engine.receive(0)
    other = Backend(received)
    other.put_row(b"r2", b"of another member")
    received.begin()
    layer = other.begin_commit()
    assert layer is not None
    received.append(KEY, [(b"r2", b"of another member")])
    received.commit()
    backend.engine.keep(received, 7)
    async with trio.open_nursery() as nursery:
        handle = await started(nursery, backend)
        on_loop.clear()
        await handle.install(7, lambda rows: iter(()), lambda: None)
        assert backend.row(b"r2") == b"of another member"
        await handle.flush()
        assert set(on_loop) == {"on the executor"}
        nursery.cancel_scope.cancel()
    backend.engine.close()
    assert LMDBEngine(tmp_path).get(KEY, b"r2") == b"of another member"
