"""Responses that differ between etcd's releases follow `--reported-version`.

The expected values are those of etcd 3.5.1, 3.6.14 and 3.7.1.
"""

import json

import pytest

from tests.seams import open_node
from tests.server.node.caller import Caller
from trioetcd.server.api.pages.endpoints import version_page
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.errors import Compacted, FutureRevision, KeyNotFound, LeaseNotFound
from trioetcd.wire.pb import etcdserverpb as pb


async def hash_at(caller: Caller, revision: int):
    """The hash and its compact revision, or the error's text."""
    request = pb.HashKVRequest(revision=revision)
    found = await caller.call("/etcdserverpb.Maintenance/HashKV", request, pb.HashKVResponse)
    return found if isinstance(found, str) else (found.hash, found.compact_revision)


@pytest.mark.slow
@pytest.mark.parametrize("physical", [False, True])
async def test_the_hash_at_a_compacted_revision_stays_for_ten_compactions(physical: bool):
    async with open_node(NodeSettings(compact_hash_check_interval=60)) as node:
        caller, before = Caller(node), {}
        for number in range(11):
            await caller.put(b"%d" % (number % 3))
            revision = (await caller.put(b"hot", b"%d" % number)).header.revision
            before[revision] = await hash_at(caller, revision)
            compaction = pb.CompactionRequest(revision=revision, physical=physical)
            await caller.call("/etcdserverpb.KV/Compact", compaction, pb.CompactionResponse)
            assert await hash_at(caller, revision) == before[revision]
            assert (await hash_at(caller, 0))[1] == revision
            await node.parts.mvcc.wait_compacted(revision)
        before[min(before)] = Compacted.text
        assert {revision: await hash_at(caller, revision) for revision in before} == before


@pytest.mark.parametrize("physical", [False, True])
async def test_without_the_check_a_compacted_revision_has_the_hash_of_what_is_left(physical: bool):
    async with open_node(NodeSettings()) as node:
        caller = Caller(node)
        for earlier in (1, 3):
            await caller.put(b"hot", b"old")
            revision = (await caller.put(b"hot", b"new")).header.revision
            compaction = pb.CompactionRequest(revision=revision, physical=physical)
            await caller.call("/etcdserverpb.KV/Compact", compaction, pb.CompactionResponse)
            at_once = await hash_at(caller, revision)
            await node.parts.mvcc.wait_compacted(revision)
            assert at_once == await hash_at(caller, revision) == await hash_at(caller, 0)
            assert await hash_at(caller, earlier) == Compacted.text


@pytest.mark.slow
@pytest.mark.parametrize("padding", [0, 5000])  # so many keys make it run in slices
@pytest.mark.parametrize("release", ["3.5.0", "3.6.0", "3.7.0"])
async def test_which_of_two_mistakes_a_transaction_reports(release: str, padding: int):
    future = pb.RequestOp(request_range=pb.RangeRequest(key=b"a", revision=1 << 40))
    no_lease = pb.RequestOp(request_put=pb.PutRequest(key=b"a", lease=7))
    nested = pb.RequestOp(request_txn=pb.TxnRequest(success=[future]))
    listing = pb.RequestOp(request_range=pb.RangeRequest(key=b"\0", range_end=b"\0"))
    first = LeaseNotFound if release == "3.5.0" else FutureRevision
    async with open_node(NodeSettings(release=release)) as node:
        caller = Caller(node)
        await caller.put_together([b""] * (padding + 1))
        for operations, error in (
            ([future, no_lease], first),
            ([nested, no_lease], first),
            ([no_lease, future], LeaseNotFound),
        ):
            request = pb.TxnRequest(success=[listing, *operations])
            assert await caller.call("/etcdserverpb.KV/Txn", request, pb.TxnResponse) == error.text


@pytest.mark.parametrize(("release", "lease"), [("3.6.0", 7), ("3.7.0", 0)])
async def test_keys_only_has_no_lease_in_3_7_unless_sorted_by_value(release: str, lease: int):
    async with open_node(NodeSettings(release=release)) as node:
        caller, grant = Caller(node), pb.LeaseGrantRequest(ID=7, TTL=100)
        await caller.call("/etcdserverpb.Lease/LeaseGrant", grant, pb.LeaseGrantResponse)
        await caller.put(b"a", lease=7)
        assert (await caller.get(b"a", keys_only=True)).kvs[0].lease == lease
        assert (await caller.get(b"a", keys_only=True, sort_target="VALUE")).kvs[0].lease == 7
        assert (await caller.get(b"a")).kvs[0].lease == 7


@pytest.mark.parametrize(("release", "error"), [("3.6.0", KeyNotFound), ("3.7.0", LeaseNotFound)])
async def test_a_put_in_a_transaction_that_lacks_both_key_and_lease(release: str, error):
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"a", lease=7, ignore_value=True))
    async with open_node(NodeSettings(release=release)) as node:
        request = pb.TxnRequest(success=[put])
        found = await Caller(node).call("/etcdserverpb.KV/Txn", request, pb.TxnResponse)
    assert found == error.text


@pytest.mark.parametrize(
    ("release", "storage"), [("3.5.1", None), ("3.6.14", "3.6.0"), ("3.7.1", "3.7.0")]
)
async def test_the_storage_version_follows_the_release_except_in_snapshots(
    release, storage, tmp_path
):
    async with open_node(NodeSettings(release=release)) as node, node.client() as client:
        path = "/etcdserverpb.Maintenance/Status"
        status = await Caller(node).call(path, pb.StatusRequest(), pb.StatusResponse)
        assert status.storageVersion == (storage or "")
        assert json.loads(version_page(node.parts.membership).body).get("storage") == storage
        await client.maintenance.save_snapshot(tmp_path / "db")
    assert b"storageVersion3.6.0" in (tmp_path / "db").read_bytes()  # a key and its value
