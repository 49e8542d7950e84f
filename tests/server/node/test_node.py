"""A whole member inside a test: in memory, on Trio's clock."""

import json
import random
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from tests.seams import open_node
from tests.server.node.caller import Caller
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.mvcc.ranges import Reading
from trioetcd.actors.wal.sync_policy import SyncPolicy
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.errors import StartError
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.testing.machine import Mount
from trioetcd.wire.errors import LeaseNotFound, NoSpace, Stopped
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb

PATIENCE = 30.0  # seconds, real ones


def on_disk(tmp_path: Path, **settings) -> NodeSettings:
    return NodeSettings(data_dir=tmp_path / "n.etcd", **settings)


@pytest.mark.slow
async def test_a_member_in_memory_serves():
    async with open_node(NodeSettings()) as node:
        caller = Caller(node)
        put = await caller.put(b"a", b"1")
        assert put.header.revision == 2
        assert put.header.member_id == node.member_id
        got = await caller.get(b"a")
        assert [(kv.key, kv.value) for kv in got.kvs] == [(b"a", b"1")]
        assert got.header.raft_term == 2


async def test_a_member_reports_the_release_that_it_is_told_to():
    async with open_node(NodeSettings(release="3.7.1")) as node:
        while not node.parts.membership.version:  # noqa: ASYNC110
            await trio.sleep(0.01)
        page = await node.web.handle(HTTPRequest("GET", "/version", (), b"", Peer()))
        assert json.loads(page.body)["etcdserver"] == "3.7.1"
        assert json.loads(page.body)["etcdcluster"] == "3.7.0"
        metrics = await node.web.handle(HTTPRequest("GET", "/metrics", (), b"", Peer()))
        assert b'etcd_server_version{server_version="3.7.1"} 1' in metrics.body


async def test_the_tree_is_all_running():
    async with open_node(NodeSettings()) as node, node.client() as client:
        await client.put("a", "1")
        await trio.testing.wait_all_tasks_blocked()  # a port starts in the background
        shown = node.tree.as_dict()
        groups = {child["name"]: child.get("children", []) for child in shown["children"]}
        assert list(groups) == ["durable", "derived", "peers", "edge", "transport"]
        states = {actor["name"]: actor["state"] for group in groups.values() for actor in group}
        assert set(states.values()) == {"running"}
        assert {"wal", "backend", "mvcc", "raft", "lessor", "watch-hub"} <= set(states)


@pytest.mark.slow
async def test_a_restarted_member_knows_everything(tmp_path: Path):
    settings = on_disk(tmp_path)
    async with open_node(settings) as node:
        caller = Caller(node)
        for number in range(50):
            await caller.put(b"k%02d" % number, b"%d" % number)
        member, cluster = node.member_id, node.cluster_id
    async with open_node(settings) as node:
        got = await Caller(node).get(b"k", b"l")
        assert [kv.value for kv in got.kvs] == [b"%d" % number for number in range(50)]
        assert got.header.revision == 51
        assert (node.member_id, node.cluster_id) == (member, cluster)


@pytest.mark.slow
async def test_old_log_is_released_and_the_rest_is_enough(tmp_path: Path):
    from trioetcd.actors.snapshot.actor import Retention

    settings = on_disk(tmp_path, retention=Retention(snapshot_count=20, catchup_entries=5))
    written = 0
    async with open_node(settings) as node:
        caller, log = Caller(node), node.parts.core.log
        with trio.fail_after(PATIENCE):  # a snapshot is written on the side, as fast as the disk is
            while log.offset <= 20:
                await caller.put(b"k", b"%d" % written)
                written += 1
        assert list((tmp_path / "n.etcd" / "member" / "snap").glob("*.snap"))
    async with open_node(settings) as node:
        assert (await Caller(node).get(b"k")).kvs[0].version == written


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_a_crash_loses_nothing_that_was_acknowledged(seed: int, autojump_clock):
    """Power fails at a random moment; the disk keeps what was synced, and torn parts of the rest.

    The database is in memory here, and lost too: the log alone must bring everything back.
    """
    rng = random.Random(seed)
    disk = SimulatedDisk(rng)
    acknowledged: dict[bytes, bytes] = {}
    for _ in range(3):
        async with open_node(NodeSettings(), rng=rng, disk=disk) as node:
            caller = Caller(node)
            got = await caller.get(b"\0", b"\0")
            assert {kv.key: kv.value for kv in got.kvs} == acknowledged
            for _ in range(rng.randrange(1, 15)):
                key, value = b"%d" % rng.randrange(5), rng.randbytes(rng.randrange(2000))
                await caller.put(key, value)
                acknowledged[key] = value
        disk.crash()


async def test_a_failed_fsync_ends_the_member_and_says_why(autojump_clock):
    disk = SimulatedDisk(random.Random(1))
    answers = []

    async def run() -> None:
        async with open_node(NodeSettings(), disk=disk) as node:
            disk.fail_next_sync = True
            answers.append(await Caller(node).put(b"a"))
            await trio.sleep_forever()

    with pytest.raises(BaseExceptionGroup) as caught:
        await run()
    assert caught.group_contains(OSError, match="(?i)input/output error")
    assert answers in ([], [Stopped.text]), "an unsynced put was acknowledged"


@pytest.mark.parametrize("inline_steps", [True, False])
@pytest.mark.parametrize("syncs_inline", [True, False])
async def test_a_write_whose_fsync_fails_is_never_applied(
    autojump_clock, monkeypatch: pytest.MonkeyPatch, inline_steps: bool, syncs_inline: bool
):
    """So no read, watch, index lookup or backend commit can show what the log has lost."""
    disk = SimulatedDisk(random.Random(1))
    async with trio.open_nursery() as clients:
        with pytest.raises(BaseExceptionGroup) as caught:  # noqa: PT012
            async with open_node(NodeSettings(_inline_steps=inline_steps), disk=disk) as node:
                await Caller(node).put(b"a", b"0")
                store, applied_index = node.parts.store, node.parts.rows.applied_index
                store.change_feed.activate(store.revision)
                monkeypatch.setattr(SyncPolicy, "is_inline", lambda *_: syncs_inline)
                disk.fail_next_sync = True
                for key in (b"a", b"b", b"a"):
                    clients.start_soon(Caller(node).put, key, b"1")
                await trio.sleep_forever()
    assert caught.group_contains(OSError, match="(?i)input/output error")
    assert store.revision == store.index.last == 2
    assert store.backend.applied_index == applied_index
    assert store.change_feed.drain(store.revision)[1] == []
    everything = store.cursor(
        etcdserverpb.RangeRequest(key=b"a", range_end=b"c"), Reading.AT_ONCE
    ).body
    found = etcdserverpb.RangeResponse.FromString(everything)
    assert [(kv.key, kv.value) for kv in found.kvs] == [(b"a", b"0")]


@pytest.mark.slow
async def test_what_is_read_after_a_failed_fsync_and_a_restart_stays(autojump_clock):
    async def run(disk: SimulatedDisk) -> None:
        async with trio.open_nursery(), open_node(NodeSettings(), disk=disk) as node:
            await Caller(node).put(b"a", b"1")
            disk.fail_next_sync = True
            await Caller(node).put(b"a", b"2")
            await trio.sleep_forever()

    for seed in range(10):
        disk = SimulatedDisk(random.Random(seed))
        with pytest.raises(BaseExceptionGroup):
            await run(disk)
        disk.kill()
        read = []
        for _ in range(3):
            async with open_node(NodeSettings(), disk=disk) as node:
                read.append((await Caller(node).get(b"a")).kvs[0].value)
                disk.crash()
        assert read == 3 * [b"2"], "it was there, whether or not the put was answered"


class FailsLater(SimulatedDisk):
    """Its nth fsync fails."""

    def __init__(self, syncs: int) -> None:
        super().__init__(random.Random(1))
        self.left = syncs

    def _sync(self) -> None:
        self.left -= 1
        self.fail_next_sync = self.left == 0
        super()._sync()


@pytest.mark.parametrize("syncs", range(1, 7))
async def test_whenever_the_disk_fails_while_a_member_begins_it_says_so(syncs: int, autojump_clock):
    disk = FailsLater(syncs)

    async def run() -> None:
        # In a nursery, so that a single error comes as a group too.
        async with trio.open_nursery(), open_node(NodeSettings(), disk=disk):
            await trio.sleep(60)

    with pytest.raises(BaseExceptionGroup) as failed:
        await run()
    assert disk.left <= 0, "it failed for another reason"
    assert failed.group_contains((OSError, StartError), match="(?i)input/output error")
    assert not failed.group_contains(ActorStopped)


@pytest.mark.slow
@pytest.mark.parametrize("operations", range(0, 30, 2))
async def test_a_member_that_loses_power_while_it_begins_begins_again(
    operations: int, autojump_clock
):
    disk = SimulatedDisk(random.Random(operations))
    mount = Mount(disk, disk.crash)
    mount.operations_left = operations
    with suppress(BaseExceptionGroup, StartError):
        async with trio.open_nursery(), open_node(NodeSettings(), disk=mount):
            pass
    with trio.fail_after(60):
        async with open_node(NodeSettings(), disk=disk) as node:
            assert (await Caller(node).put(b"a")).header.revision == 2


@pytest.mark.slow
async def test_what_was_applied_by_half_is_not_kept(tmp_path: Path, monkeypatch):
    """The next start applies the entry anew, from its beginning."""
    settings = on_disk(tmp_path)
    put = etcdserverpb.RequestOp(request_put=etcdserverpb.PutRequest(key=b"b", value=b"2"))
    txn = etcdserverpb.TxnRequest(success=[put, put])
    txn.success[1].request_put.key = b"c"

    async def run() -> None:
        async with trio.open_nursery(), open_node(settings) as node:
            await Caller(node).put(b"a", b"1")
            index = node.parts.store.index
            puts = [index.put, lambda *_: [][0]]  # the first, and none after it
            monkeypatch.setattr(index, "put", lambda *change: puts.pop(0)(*change))
            with pytest.raises(Stopped):
                await node.parts.proposals.propose("txn", txn.SerializeToString())
            await trio.sleep_forever()

    with pytest.raises(BaseExceptionGroup) as failed:
        await run()
    assert failed.group_contains(IndexError)
    async with open_node(settings) as node:
        got = await Caller(node).get(b"\0", b"\0")
        assert got.header.revision == 3
        assert [(kv.key, kv.mod_revision, kv.version) for kv in got.kvs] == [
            (b"a", 2, 1),
            (b"b", 3, 1),
            (b"c", 3, 1),
        ]


@pytest.mark.slow
async def test_a_lease_runs_out_and_takes_its_keys_along(autojump_clock):
    async with open_node(NodeSettings()) as node:
        caller = Caller(node)
        propose = node.parts.proposals.propose
        grant = etcdserverpb.LeaseGrantRequest(ID=7, TTL=3600)
        await propose("lease_grant", grant.SerializeToString())
        await caller.put(b"a", lease=7)
        await trio.sleep(3590)
        assert (await caller.get(b"a")).count == 1
        await trio.sleep(20)
        assert (await caller.get(b"a")).count == 0
        assert await caller.put(b"a", lease=7) == LeaseNotFound.text


async def test_a_full_quota_raises_the_alarm_and_disarming_clears_it(autojump_clock):
    async with open_node(NodeSettings(quota_bytes=2000)) as node:
        caller = Caller(node)
        assert await caller.put(b"a", b"x" * 2000) == NoSpace.text
        await trio.sleep(1)
        assert node.parts.alarms.no_space
        assert await caller.put(b"small", b"") == NoSpace.text
        alarm = etcdserverpb.AlarmRequest(
            action=etcdserverpb.AlarmRequest.DEACTIVATE,
            memberID=node.member_id,
            alarm=etcdserverpb.NOSPACE,
        )
        await node.parts.proposals.propose("alarm", alarm.SerializeToString())
        assert (await caller.put(b"small", b"")).header.revision == 2


async def test_puts_that_other_members_let_in_raise_the_alarm_too(autojump_clock):
    async with open_node(NodeSettings(quota_bytes=2000)) as node:
        large = etcdserverpb.PutRequest(key=b"a", value=b"x" * 100_000)
        await node.parts.proposals.propose("put", large.SerializeToString())  # as if forwarded
        await trio.sleep(1)
        assert node.parts.alarms.no_space


@pytest.mark.slow
async def test_a_quota_of_a_few_pages_holds_some_and_again_after_a_defragmentation(tmp_path: Path):
    """As etcd's own tests have it: what LMDB needs for itself is not the clients' to pay."""
    async with open_node(on_disk(tmp_path, quota_bytes=13 * 4096)) as node:
        caller = Caller(node)
        for revision in range(2, 8):  # each in a transaction of its own, which takes new pages
            assert (await caller.put(b"small", b"a" * 64)).header.revision == revision
            await node.parts.backend.flush()
        page = b"b" * 4096
        with trio.fail_after(20):
            while (answer := await caller.put(page, page)) != NoSpace.text:
                revision = answer.header.revision
                await node.parts.backend.flush()
            while not node.parts.alarms.no_space:
                await caller.get(b"small")  # who refuses raises the alarm a moment later
        assert revision > 7
        compaction = etcdserverpb.CompactionRequest(revision=revision, physical=True)
        for path, request, response in (
            ("KV/Compact", compaction, etcdserverpb.CompactionResponse),
            (
                "Maintenance/Defragment",
                etcdserverpb.DefragmentRequest(),
                etcdserverpb.DefragmentResponse,
            ),
            (
                "Maintenance/Alarm",
                etcdserverpb.AlarmRequest(
                    action=etcdserverpb.AlarmRequest.DEACTIVATE,
                    memberID=node.member_id,
                    alarm=etcdserverpb.NOSPACE,
                ),
                etcdserverpb.AlarmResponse,
            ),
        ):
            answer = await caller.call(f"/etcdserverpb.{path}", request, response)
            assert not isinstance(answer, str), answer
        assert (await caller.put(b"small", b"a" * 64)).header.revision == revision + 1


@pytest.mark.slow
async def test_two_members_in_one_process_do_not_meet():
    async with open_node(NodeSettings(name="x")) as one, open_node(NodeSettings(name="y")) as two:
        await Caller(one).put(b"a", b"one")
        await Caller(two).put(b"a", b"two")
        assert (await Caller(one).get(b"a")).kvs[0].value == b"one"
        assert one.registry is not two.registry
