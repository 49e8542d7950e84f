"""What happens to a member's files is in its log, in the words and fields that tools look for."""

import pytest
import trio

from tests.seams import open_node
from tests.server.node.caller import Caller
from tests.wire.ports import LinesLog, said
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.pb import etcdserverpb as pb

SIZES = {
    "current_db_size_bytes",
    "current_db_size",
    "current_db_size_in_use_bytes",
    "current_db_size_in_use",
}


async def compact(node: RunningNode, revision: int) -> None:
    request = pb.CompactionRequest(revision=revision, physical=True)
    answer = await Caller(node).call("/etcdserverpb.KV/Compact", request, pb.CompactionResponse)
    assert not isinstance(answer, str), answer


@pytest.mark.slow
async def test_a_slow_disk_is_named(mock_clock):
    log = LinesLog()
    async with open_node(NodeSettings(), log=log) as node:
        sync, writer, seconds = (
            node.parts.storage.log_writer.sync,
            node.parts.storage.log_writer,
            0.9,
        )

        def take_long() -> None:
            mock_clock.jump(seconds)
            sync()

        writer.sync = take_long
        await Caller(node).put(b"a")
        assert said(log, "slow fdatasync") == []
        seconds = 1.5
        await Caller(node).put(b"a")
        del writer.sync
        assert said(log, "slow fdatasync") == [{"took": "1.5s", "expected_duration": "1s"}]


async def test_a_slow_disk_that_the_executor_writes_to_is_named_too(mock_clock):
    log = LinesLog()
    async with open_node(NodeSettings(), log=log) as node:
        writer, sync = node.parts.storage.log_writer, node.parts.storage.log_writer.sync
        writer.sync = lambda: (mock_clock.jump(2.0), sync())
        for _ in range(2):  # after a slow write the next goes to the executor
            await Caller(node).put(b"a")
        del writer.sync
        assert [fields["took"] for fields in said(log, "slow fdatasync")] == ["2s", "2s"]


async def test_a_new_segment_is_named(autojump_clock):
    log = LinesLog()
    async with open_node(NodeSettings(), log=log) as node:
        node.parts.storage.log_writer._segment_bytes = 1000
        await Caller(node).put(b"a", b"x" * 1000)
        await trio.sleep(1)
        [fields] = said(log, "created a new WAL segment")
        assert fields == {"path": node.parts.storage.log_writer.path}


async def test_a_compaction_is_logged_when_its_rows_are_gone(autojump_clock):
    log = LinesLog()
    async with open_node(NodeSettings(), log=log) as node:
        for _ in range(3):
            await Caller(node).put(b"a")
        await compact(node, 4)
    assert said(log, "compact tree index") == [{"revision": 4}]
    [fields] = said(log, "finished scheduled compaction")
    assert fields["compact_revision"] == 4
    assert fields.keys() == {"compact_revision", "took", *SIZES}


@pytest.mark.slow
async def test_a_defragmentation_is_logged_with_what_it_freed(tmp_path):
    log = LinesLog()
    async with open_node(NodeSettings(data_dir=tmp_path / "n.etcd"), log=log) as node:
        for _ in range(3):
            await Caller(node).put(b"a", b"x" * 1_000_000)
            await node.parts.backend.flush()
        await compact(node, 4)
        await node.parts.backend.flush()
        before = node.parts.rows.engine.size()
        path = "/etcdserverpb.Maintenance/Defragment"
        await Caller(node).call(path, pb.DefragmentRequest(), pb.DefragmentResponse)
        after = node.parts.rows.engine.size()
    [started] = said(log, "defragmenting")
    assert started.keys() == {"path", *SIZES}
    [fields] = said(log, "finished defragmenting directory")
    differences = {"current_db_size_bytes_diff", "current_db_size_in_use_bytes_diff"}
    assert fields.keys() == {"path", "took", *differences, *SIZES}
    assert fields["current_db_size_bytes_diff"] == after - before < 0
    assert said(log, "starting defragment") == said(log, "finished defragment") == [{}]


async def test_a_members_own_snapshot_is_logged(autojump_clock):
    log = LinesLog()
    retention = Retention(snapshot_count=20, catchup_entries=5)
    async with open_node(NodeSettings(retention=retention), log=log) as node:
        for _ in range(20):
            await Caller(node).put(b"a")
        await trio.sleep(1)
        index = node.parts.snapshotter.last_index
    assert said(log, "saved snapshot to disk") == [{"snapshot_index": index}]
    assert said(log, "compacted Raft logs") == [{"compact_index": index - 5}]
    [fields] = said(log, "triggering snapshot")
    assert fields["local_member_applied_index"] == index


@pytest.mark.slow
async def test_a_start_tells_what_is_there(tmp_path):
    settings = NodeSettings(data_dir=tmp_path / "n.etcd")
    first, again = LinesLog(), LinesLog()
    async with open_node(settings, log=first) as node:
        await Caller(node).put(b"a")
        await Caller(node).put(b"a")
        await compact(node, 3)
        cluster = f"{node.cluster_id:x}"
    assert said(first, "starting local member") == [{"cluster_id": cluster}]
    async with open_node(settings, log=again):
        pass
    [fields] = said(again, "restarting local member")
    assert fields["cluster_id"] == cluster
    assert said(again, "kvstore restored") == [{"current_rev": 3}]
    [fields] = said(again, "restored last compact revision")
    assert fields["restored_compact_revision"] == 3
