"""The backend makes no call on the event loop that has to wait for a busy disk."""

import os
import threading
from contextlib import asynccontextmanager, closing, nullcontext
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.disk_faults import OS_CALLS
from trioetcd.actors.backend import lmdb_environment
from trioetcd.actors.backend.actor import BackendActor, run_backend
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.commit_schedule import CommitSchedule
from trioetcd.actors.backend.database_link import create_first
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine
from trioetcd.actors.kernel import DedicatedThread
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.support.timing import Histogram

RECEIVED = 7  # the index of a database that waits to be installed


@pytest.fixture
def engine(tmp_path):
    with closing(LMDBEngine(tmp_path, fsync=False)) as engine:
        create_first(tmp_path)
        store_rows(engine, {KEY: [(b"r1", b"old")]})
        received = engine.receive(0)
        store_rows(received, {KEY: [(b"r1", b"received")]})
        engine.keep(received, RECEIVED)
        yield engine


@asynccontextmanager
async def running(engine: LMDBEngine):
    """Yield the backend actor, whose executor is a real thread, and the nursery that runs it."""
    handle = BackendActor(Backend(engine), 100, lambda **_: nullcontext())
    more = {"schedule": CommitSchedule(600), "times": Histogram(), "log": NullLog()}
    async with DedicatedThread("backend") as executor, trio.open_nursery() as nursery:
        await nursery.start(partial(run_backend, handle, executor, directory="", **more))
        yield handle, nursery
        nursery.cancel_scope.cancel()


async def install(handle: BackendActor) -> None:
    await handle.install(RECEIVED, lambda _: iter(()), lambda: None)


async def quarantine(handle: BackendActor) -> None:
    handle.state.set_damaged("a wrong checksum")
    await handle.quarantine()


@pytest.mark.parametrize("replace", [BackendActor.defragment, install, quarantine])
async def test_files_are_changed_only_on_the_executor(replace, engine, monkeypatch):
    on_event_loop, on_executor = [], []

    def noting(name, function, *arguments, **keywords):
        is_event_loop = threading.current_thread() is threading.main_thread()
        (on_event_loop if is_event_loop else on_executor).append(name)
        return function(*arguments, **keywords)

    async with running(engine) as (handle, _):
        with monkeypatch.context() as patch:
            for name in (*OS_CALLS, "link", "unlink", "listdir", "scandir"):
                if hasattr(os, name):
                    patch.setattr(os, name, partial(noting, name, getattr(os, name)))
            await replace(handle)
    assert on_event_loop == []
    assert "replace" in on_executor


@pytest.mark.parametrize(
    ("replace", "rename", "value"),
    [(BackendActor.defragment, "rename_copy", b"old"), (install, "rename_kept", b"received")],
)
async def test_a_stop_during_the_rename_leaves_the_engine_on_the_new_file(
    replace, rename, value, engine, tmp_path, monkeypatch
):
    token, rename_files = trio.lowlevel.current_trio_token(), getattr(engine, rename)
    seen_meanwhile = []

    def read_and_stop() -> None:
        seen_meanwhile.append(engine.get(KEY, b"r1"))
        nursery.cancel_scope.cancel()

    def rename_and_stop(*arguments) -> None:
        rename_files(*arguments)
        trio.from_thread.run_sync(read_and_stop, trio_token=token)

    monkeypatch.setattr(engine, rename, rename_and_stop)
    async with running(engine) as (handle, nursery):
        await replace(handle)
    store_rows(engine, {KEY: [(b"r2", b"later")]})
    engine.close()
    assert seen_meanwhile == [b"old"]
    with closing(LMDBEngine(tmp_path)) as reopened:
        assert reopened.scan(KEY, b"", None, 9) == [(b"r1", value), (b"r2", b"later")]


@pytest.mark.skipif(not os.access(lmdb_environment.SHARED_MEMORY, os.W_OK), reason="needs Linux")
def test_reading_writes_neither_the_lock_file_nor_an_access_time(engine, tmp_path: Path):
    os.utime(tmp_path / FILE_NAME, (1, 2))
    with closing(engine.snapshot()) as snapshot:
        assert list(snapshot.rows(KEY))
    assert list(engine.scrub())
    assert (tmp_path / FILE_NAME).stat().st_atime == 1
    assert not any((tmp_path / f"{FILE_NAME}-lock").read_bytes())


@pytest.mark.parametrize("fault", ["missing", "links are not followed"])
def test_without_shared_memory_the_lock_file_has_the_table_of_readers(tmp_path, monkeypatch, fault):
    if fault == "missing":
        monkeypatch.setattr(lmdb_environment, "SHARED_MEMORY", str(tmp_path / "missing"))
    else:  # opening such a link fails with ELOOP, as under the mount option nosymfollow
        monkeypatch.setattr(Path, "symlink_to", lambda link, _: os.symlink(link, link))
    with closing(LMDBEngine(tmp_path, fsync=False)) as engine:
        store_rows(engine, {KEY: [(b"r1", b"v")]})
        engine.defragment()
        engine.swap()
        assert engine.get(KEY, b"r1") == b"v"
    assert any((tmp_path / f"{FILE_NAME}-lock").read_bytes())
