"""A restore on a simulated disk; see also tests/cli/util/test_snapshot.py."""

import random
from contextlib import nullcontext

import pytest

from tests.seams import open_node
from tests.server.node.caller import Caller
from trioetcd.actors.backend.buckets import META, SCHEDULED_COMPACTION
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.mvcc.rows import row_key
from trioetcd.actors.wal.reader import read_log
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.server.api.services.snapshot import PATH
from trioetcd.server.offline.restore import RestoreTask, restore
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.log import NullLog

URL = "http://a:2380"
TASK = RestoreTask("/snapshot", "/data", "/wal", "a", f"a={URL}", "token", (URL,), bump_revision=10)


async def restored(compacted: int) -> tuple[SimulatedDisk, MemoryEngine]:
    """Restore a snapshot whose last row has revision 2."""
    async with open_node() as node:
        await Caller(node).put(b"key")
        node.parts.rows.put(META, SCHEDULED_COMPACTION, row_key(compacted, 0))
        messages = (await Caller(node).stream(PATH, etcdserverpb.SnapshotRequest())).sent
    blobs = [etcdserverpb.SnapshotResponse.FromString(message).blob for message in messages]
    disk, engine = SimulatedDisk(random.Random(1)), MemoryEngine()
    disk.poke(TASK.snapshot, b"".join(blobs))
    restore(TASK, disk, lambda _: engine, lambda _: None, NullLog(), nullcontext)
    return disk, engine


@pytest.mark.parametrize(("compacted", "bumped"), [(1, 12), (500, 510)])
async def test_a_bump_counts_from_the_last_row_or_a_later_compaction(
    compacted, bumped, autojump_clock
):
    _, engine = await restored(compacted)
    assert engine.get(META, SCHEDULED_COMPACTION) == row_key(bumped, 0)


@pytest.mark.slow
async def test_a_restored_log_is_synced(autojump_clock):
    disk, _ = await restored(1)
    [name] = disk.list(TASK.wal_dir)
    path, after_crash = f"{TASK.wal_dir}/{name}", SimulatedDisk(random.Random(1))
    after_crash.poke(path, disk.peek_synced(path))
    assert len(read_log(after_crash, TASK.wal_dir, SnapshotRecord(0, 0)).entries) == 1
