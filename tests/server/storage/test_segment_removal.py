"""Removing a segment of the log takes tens of milliseconds, for which no write may wait."""

import threading

import pytest
import trio

import trioetcd
from tests.seams import open_node
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.actors.wal.segments import SEGMENT_BYTES


class SlowRemovals(RealDisk):
    def __init__(self) -> None:
        super().__init__()
        self.began, self.may_end = threading.Event(), threading.Event()

    def unlink(self, path: str) -> None:
        if path.endswith(".wal"):
            self.began.set()
            self.may_end.wait()
        super().unlink(path)


@pytest.mark.slow
async def test_writes_continue_while_a_segment_is_removed(tmp_path):
    disk, value = SlowRemovals(), bytes(1 << 20)
    settings = trioetcd.NodeSettings(data_dir=str(tmp_path), retention=Retention(max_wals=1))
    async with open_node(settings, disk=disk) as node, node.client() as client:
        try:
            for _ in range(SEGMENT_BYTES // len(value) + 2):
                await client.put("large", value)
            assert await trio.to_thread.run_sync(disk.began.wait, 60)
            await client.put("small", "written")
            assert (await client.get("small")).text == "written"
        finally:
            disk.may_end.set()
    assert len(list(tmp_path.glob("member/wal/*.wal"))) == 1
