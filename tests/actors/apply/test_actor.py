"""The mvcc actor: every result reaches the caller that proposed the entry."""

import pytest
import trio
import trio.testing

from tests.seams import open_node
from trioetcd.actors.apply.actor import SLICE_ENTRIES
from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.backend.buckets import ALL, CONSISTENT_INDEX, KEY, META
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.mvcc.rows import encode_put, parse_row_key, row_key
from trioetcd.actors.mvcc.step_limits import SLICE_BYTES
from trioetcd.actors.mvcc.store import RESTORED_ROWS
from trioetcd.actors.raft.core.log import Log
from trioetcd.actors.raft.types import (
    ConfState,
    Entry,
    EntryType,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.actors.snapshot.transfer import store_rows
from trioetcd.client.txn import delete_prefix
from trioetcd.client.txn import keys as keys_
from trioetcd.client.txn import put as put_
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.pb import etcdserverpb

SLICES = 20


def put(index: int, request_id: int) -> Entry:
    request = etcdserverpb.PutRequest(key=b"key", value=b"%d" % index).SerializeToString()
    data = wrap(tag_of("put"), request, header_field(request_id))
    return Entry(EntryType.NORMAL, 2, index, data)


@pytest.fixture
def without_raft(monkeypatch):
    """Lets a test apply entries that raft has not handed out."""
    applied_to = Log.applied_to
    monkeypatch.setattr(
        Log, "applied_to", lambda log, index: applied_to(log, min(index, log.applying))
    )


@pytest.mark.slow
async def test_a_cancelled_wait_for_an_entry_is_forgotten(autojump_clock):
    """Clients can make up a token that will be valid at an index that never comes."""
    async with open_node(NodeSettings()) as node:
        machine = node.parts.mvcc

        async def wait_in_vain() -> None:
            with trio.move_on_after(1):
                await machine.wait_applied(1 << 62)

        for _ in range(5):
            async with trio.open_nursery() as nursery:
                for _ in range(200):
                    nursery.start_soon(wait_in_vain)
        assert len(machine.index_waiters) < 500
        assert not machine.inbox.unanswered
        with trio.CancelScope(deadline=trio.current_time()):  # before the caller has looked
            await machine.wait_applied(1)
        with trio.fail_after(5):
            await machine.wait_applied(node.parts.rows.applied_index)


@pytest.mark.slow
@pytest.mark.parametrize("write", ["delete", "compare", "revoke"])
async def test_others_continue_while_a_long_entry_is_applied_and_see_nothing_of_it(
    autojump_clock, monkeypatch, write: str
):
    """Each of them was one step, for which all other tasks waited."""
    monkeypatch.setattr("trioetcd.actors.apply.actor.SLICE_KEYS", 5)
    monkeypatch.setattr("trioetcd.actors.mvcc.store.DELETED_KEYS", 1)
    monkeypatch.setattr("trioetcd.actors.mvcc.txn.SLICE_KEYS", 1)
    keys = 200
    answers = []
    async with open_node(NodeSettings()) as node, node.client() as client:
        await client.grant_lease(60, 7)
        await client.txn(then=[put_(f"k{at:03}", "v", lease_id=7) for at in range(keys // 2)])
        await client.txn(then=[put_(f"k{at:03}", "v", lease_id=7) for at in range(keys // 2, keys)])
        changes = {
            "delete": lambda: client.delete_prefix("k"),
            "compare": lambda: client.txn([keys_("k").version > 0], then=[delete_prefix("k")]),
            "revoke": lambda: client.revoke_lease(7),
        }

        async def read() -> None:
            while True:
                answers.append(keys if await client.get("k100") else 0)
                answers.append(await client.count_prefix("k"))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            await changes[write]()
            nursery.cancel_scope.cancel()
        assert await client.count_prefix("k") == 0
    meanwhile, after = answers.count(keys), answers.count(0)
    assert answers == [keys] * meanwhile + [0] * after
    assert meanwhile > 20
    assert after <= 4  # between the change and its response


@pytest.mark.slow
@pytest.mark.usefixtures("without_raft")
async def test_the_old_state_is_served_while_a_leaders_is_read(autojump_clock):
    """Its index takes more than a second for a million keys."""
    async with open_node(NodeSettings()) as node, node.client() as client:
        await client.put("k", "old")
        parts = node.parts
        await parts.backend.flush()
        index, store = parts.rows.applied_index + 5, parts.store
        theirs = MemoryEngine()
        snapshot = parts.rows.engine.snapshot()
        store_rows(theirs, {bucket: list(snapshot.rows(bucket)) for bucket in ALL})
        newer = [
            (row_key(revision, 0), encode_put(b"k", b"new", 2, revision, 1, 0))
            for revision in range(store.revision + 1, store.revision + SLICES * RESTORED_ROWS)
        ]
        store_rows(theirs, {KEY: newer})
        store_rows(
            theirs, {META: [(CONSISTENT_INDEX, index.to_bytes(8, "big"))]}, append_only=False
        )
        parts.rows.engine.keep(theirs, index)

        seen = []
        parts.mvcc.install(Snapshot(SnapshotMetadata(index, 2, ConfState((parts.member_id,)))))
        while not seen or b"new" not in seen[-1]:
            await trio.lowlevel.checkpoint()
            seen.append(store.read_key(b"k"))
        assert all(b"old" in read for read in seen[:-1])
        assert len(seen) > SLICES
        assert store.revision == parse_row_key(newer[-1][0])[0]


@pytest.mark.slow
@pytest.mark.usefixtures("without_raft")
async def test_a_step_applies_some_megabytes(autojump_clock):
    large = b"v" * (SLICE_BYTES // 4)
    async with open_node(NodeSettings()) as node:
        store, index = node.parts.store, node.parts.rows.applied_index
        request = etcdserverpb.PutRequest(key=b"key", value=large).SerializeToString()
        entries = [
            Entry(EntryType.NORMAL, 2, index + at, wrap(tag_of("put"), request, header_field(at)))
            for at in range(1, 41)
        ]
        node.parts.mvcc.apply(entries)
        before, steepest = store.revision, 0
        while store.revision < 41:
            await trio.lowlevel.checkpoint()
            steepest = max(steepest, store.revision - before)
            before = store.revision
        assert steepest <= 2 * 4  # tasks take turns, in either order


@pytest.mark.slow
@pytest.mark.usefixtures("without_raft")
async def test_the_first_slice_is_applied_at_once_and_the_rest_in_order(autojump_clock):
    async with open_node(NodeSettings()) as node:
        machine, store, index = (
            node.parts.mvcc,
            node.parts.store,
            node.parts.rows.applied_index,
        )
        await trio.testing.wait_all_tasks_blocked()
        entries = [put(index + at, at) for at in range(1, SLICE_ENTRIES + 4)]
        machine.apply(entries[:-1])
        machine.apply(entries[-1:])
        assert store.revision == 1 + SLICE_ENTRIES
        await machine.wait_applied(entries[-1].index)
        assert store.revision == 1 + len(entries)
        assert store.current_row(b"key").endswith(b"%d" % entries[-1].index)
