"""The scrub takes a small share of a CPU, and a defragmentation does not keep it from damage."""

from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.actors.backend.world import Times
from trioetcd.actors.backend import scrub, verifier
from trioetcd.actors.backend.actor import BackendActor, run_backend
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import KEY, LEASE
from trioetcd.actors.backend.commit_schedule import CommitSchedule
from trioetcd.actors.backend.engine import Engine, MemoryEngine
from trioetcd.actors.backend.lmdb_engine import FILE_NAME, LMDBEngine
from trioetcd.actors.backend.scrub import (
    MIN_SCRUB_PAUSE,
    SCRUB_BYTES,
    SCRUB_SECONDS,
    SCRUB_SHARE,
    scrub_pause,
)
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.wire.errors import Refused
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.support.tasks import background_tasks


async def start(nursery: trio.Nursery, engine: Engine, **settings) -> BackendActor:
    handle = BackendActor(Backend(engine), 100, lambda **_: nullcontext())
    usual = {"schedule": CommitSchedule(1.0), "times": Times(), "directory": "", "log": NullLog()}
    return await nursery.start(partial(run_backend, handle, InlineExecutor(), **usual, **settings))


@pytest.mark.parametrize("step", [0.0, 0.0001, 0.001, SCRUB_SECONDS, 4 * SCRUB_SECONDS])
def test_a_step_takes_less_than_a_three_hundredth_of_the_time(step: float):
    assert scrub_pause(step) >= max(300 * step, MIN_SCRUB_PAUSE)


def test_a_garbage_collection_within_a_step_does_not_stop_the_scrub():
    assert scrub_pause(2.0) < 20


@pytest.mark.parametrize("ends_pass", [False, True])
@pytest.mark.parametrize(("cpu", "waiting"), [(0.001, 0.0), (0.001, 0.01), (0.02, 0.0)])
async def test_only_cpu_time_is_charged(cpu, waiting, ends_pass, autojump_clock):
    class Costly(MemoryEngine):
        used = 0.0

        def scrub(self):
            self.used += cpu
            autojump_clock.jump(cpu + waiting)
            if not ends_pass:
                yield SCRUB_BYTES

    engine = Costly()
    async with background_tasks() as nursery:
        await start(nursery, engine, scrub_interval=0.01, cpu_seconds=lambda: engine.used)
        await trio.sleep(100)
    assert engine.used == pytest.approx(100 * SCRUB_SHARE, rel=0.1)


def alter(path: Path) -> None:
    with path.open("r+b") as file:
        data = file.read().replace(b"amount=1000", b"amount=9000")
        file.seek(0)
        file.write(data)


@pytest.mark.parametrize("bucket", [KEY, LEASE])
@pytest.mark.parametrize("is_original", [True, False])
async def test_a_defragmentation_verifies_its_copy(bucket, is_original, tmp_path, monkeypatch):
    copy = tmp_path / f"{FILE_NAME}.defrag"
    with closing(LMDBEngine(tmp_path, fsync=False)) as engine:
        async with background_tasks() as nursery:
            handle = await start(nursery, engine)
            handle.backend.put(bucket, b"balance", b"amount=1000")
            await handle.defragment()
            assert (handle.scrubs, handle.damage) == (1, "")

            if is_original:
                alter(tmp_path / FILE_NAME)
            else:
                write_copy = engine.defragment
                monkeypatch.setattr(engine, "defragment", lambda: (write_copy(), alter(copy)))
            with pytest.raises(Refused, match=f"checksum mismatch in bucket {bucket}"):
                await handle.defragment()
            assert bool(handle.damage) == is_original
            assert not copy.exists()
            if not is_original:
                monkeypatch.undo()
                await handle.defragment()
                assert engine.get(bucket, b"balance") == b"amount=1000"


@pytest.mark.parametrize("then", ["intact", "damaged", "defragmented again"])
async def test_a_large_copy_is_verified_soon_and_delays_no_commit(
    then, tmp_path, monkeypatch, autojump_clock
):
    monkeypatch.setattr(verifier, "EARLY_VERIFIED_BYTES", 16 << 10)
    monkeypatch.setattr(scrub, "SCRUB_BYTES", 4 << 10)
    with closing(LMDBEngine(tmp_path, fsync=False)) as engine:
        async with background_tasks() as nursery:
            handle = await start(nursery, engine)
            for number in range(200):
                handle.backend.put_row(b"r%03d" % number, b"amount=1%03d" % number + bytes(900))
            await handle.flush()
            if then != "intact":
                alter(tmp_path / FILE_NAME)
            await handle.defragment()
            handle.backend.delete(KEY, b"r001")
            await handle.flush()
            assert (engine.get(KEY, b"r001"), handle.scrubs, handle.damage) == (None, 0, "")
            if then == "defragmented again":
                with pytest.raises(Refused, match="checksum mismatch"):
                    await handle.defragment()
            await trio.sleep(1.5)
            assert (handle.scrubs, bool(handle.damage)) == (then == "intact", then != "intact")
