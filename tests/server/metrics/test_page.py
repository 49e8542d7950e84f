"""/metrics of whole members: what is there, under which name, and that it moves."""

import gzip
import re
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from tests.architecture.source import ROOT
from tests.seams import open_node
from tests.server.metrics.names import ABSENT, ETCD_3_5, MIXIN, PEERS
from tests.server.metrics.scraping import Scrape, scrape
from tests.server.node.caller import Caller
from tests.server.peer.cluster import three_members
from trioetcd.server.config.feature_gates import all_gates
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.pb import etcdserverpb


async def work(caller: Caller) -> None:
    """A little of everything, by the names that differ in the metrics."""
    await caller.put(b"a", b"1")
    await caller.put(b"a", b"2")
    await caller.get(b"a")
    await caller.call(
        "/etcdserverpb.KV/DeleteRange",
        etcdserverpb.DeleteRangeRequest(key=b"a"),
        etcdserverpb.DeleteRangeResponse,
    )
    put = etcdserverpb.RequestOp(request_put=etcdserverpb.PutRequest(key=b"b"))
    get = etcdserverpb.RequestOp(request_range=etcdserverpb.RangeRequest(key=b"b"))
    await caller.call(
        "/etcdserverpb.KV/Txn",
        etcdserverpb.TxnRequest(success=[put, get]),
        etcdserverpb.TxnResponse,
    )
    await caller.call(
        "/etcdserverpb.Lease/LeaseGrant",
        etcdserverpb.LeaseGrantRequest(ID=7, TTL=30),
        etcdserverpb.LeaseGrantResponse,
    )
    await caller.call(
        "/etcdserverpb.Lease/LeaseRevoke",
        etcdserverpb.LeaseRevokeRequest(ID=7),
        etcdserverpb.LeaseRevokeResponse,
    )
    await caller.call(
        "/etcdserverpb.KV/Compact",
        etcdserverpb.CompactionRequest(revision=4, physical=True),
        etcdserverpb.CompactionResponse,
    )
    for method in ("Defragment", "Hash", "HashKV"):
        await caller.call(
            f"/etcdserverpb.Maintenance/{method}",
            getattr(etcdserverpb, f"{method}Request")(),
            getattr(etcdserverpb, f"{method}Response"),
        )


@pytest.mark.slow
async def test_etcds_metrics_have_their_types_and_labels_unless_absent(autojump_clock):
    async with open_node(NodeSettings(extensive_metrics=True)) as node:
        caller = Caller(node)
        await work(caller)
        node.registry.methods[b"/etcdserverpb.KV/Put"].counts.of({}).started += 1
        found = await scrape(node)
    wanted = {name: one for name, one in ETCD_3_5.items() if not ABSENT.fullmatch(name)}
    assert set(wanted) - set(found.types) == set()
    for name, (kind, labels) in wanted.items():
        assert (name, found.types[name]) == (name, kind)
        assert (name, sorted(found.labels[name])) == (name, sorted(labels))
    assert not [name for name in found.types if ABSENT.fullmatch(name)]


def test_absent_metrics_are_documented():
    text = (ROOT / "docs" / "reference" / "differences.md").read_text()
    patterns = re.findall(r"`([a-z0-9_]+\*?)`", text.partition("## Differences")[2])
    left_out = [name for name in ETCD_3_5 if ABSENT.fullmatch(name)]
    assert len(left_out) > 30
    for name in left_out:
        assert any(fnmatch(name, pattern) for pattern in patterns), name


@pytest.mark.slow
async def test_members_of_a_cluster_show_their_traffic_by_member(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        assert leader.node is not None
        await leader.caller.put(b"a", b"1")
        await trio.sleep(31)  # the way there and back is measured now and then
        found = await scrape(leader.node)
        others = [one.node.member_id for one in cluster.running if one is not leader and one.node]
        for name, (kind, labels) in PEERS.items():
            assert (name, found.types[name]) == (name, kind)
            assert found.labels[name] == set(labels)
        for other in others:
            peer = f'"{other:x}"'
            for way in ("sent", "received"):
                assert found.total(f"etcd_network_peer_{way}_bytes_total", peer) > 0
            assert found.total("etcd_network_active_peers", peer) == 1
            assert found.total("etcd_network_peer_round_trip_time_seconds_count", peer) >= 1
        assert found.total("etcd_server_is_leader") == 1
        assert found.total("etcd_server_has_leader") == 1


@pytest.mark.slow
async def test_a_lost_member_shows_in_the_metrics_of_alerts(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        assert leader.node is not None
        [one, other] = [member for member in cluster.running if member is not leader]
        await one.kill()
        await trio.sleep(10)
        found = await scrape(leader.node)
        assert found.total("etcd_network_peer_sent_failures_total") > 0
        active = [value for name, value in found.samples.items() if "active_peers" in name]
        assert sorted(active) == [0, 1]
        assert found.total("etcd_network_known_peers") == 3
        assert found.total("etcd_network_disconnected_peers_total") >= 1
        await leader.kill()
        await trio.sleep(10)
        assert other.node is not None
        found = await scrape(other.node)
        assert found.total("etcd_server_has_leader") == 0
        async with trio.open_nursery() as nursery:
            nursery.start_soon(other.caller.put, b"a", b"1")  # nobody can agree on it
            await trio.testing.wait_all_tasks_blocked()
            found = await scrape(other.node)
            assert found.total("etcd_server_proposals_pending") == 1
        found = await scrape(other.node)
        assert found.total("etcd_server_proposals_failed_total") == 1
        assert found.total("etcd_server_proposals_pending") == 0


@pytest.mark.slow
async def test_the_remaining_members_count_a_leader_change(autojump_clock):
    changes = "etcd_server_leader_changes_seen_total"
    async with three_members() as cluster:
        leader = await cluster.leader()
        followers = [one.node for one in cluster.running if one is not leader and one.node]
        before = [(await scrape(one)).total(changes) for one in followers]
        await leader.kill()
        await cluster.leader()
        assert [(await scrape(one)).total(changes) for one in followers] == [
            count + 1 for count in before
        ]


@pytest.mark.slow
async def test_the_database_size_and_the_quota_are_reported(tmp_path: Path):
    """On disk: what the alerts of the database's size compare."""
    size, in_use = "etcd_mvcc_db_total_size_in_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes"
    async with open_node(NodeSettings(data_dir=tmp_path, quota_bytes=1 << 30)) as node:
        caller, found = Caller(node), [await scrape(node)]
        for _ in range(5):
            await caller.put(b"a", bytes(1 << 20))
        await node.parts.backend.flush()
        found.append(await scrape(node))
        request = etcdserverpb.CompactionRequest(revision=6, physical=True)
        await caller.call("/etcdserverpb.KV/Compact", request, etcdserverpb.CompactionResponse)
        await node.parts.backend.flush()
        found.append(await scrape(node))
        await node.parts.backend.defragment()
        found.append(await scrape(node))
    assert found[0].total("etcd_server_quota_backend_bytes") == 1 << 30
    sizes, used = ([one.total(name) for one in found] for name in (size, in_use))
    assert sizes[1] > sizes[0] + (5 << 20)
    assert sizes[2] >= sizes[1]
    assert sizes[3] < sizes[2] - (3 << 20)
    assert used[1] > 5 << 20
    assert used[2] < used[1] - (3 << 20)


STILL = {  # in a quiet cluster whose callers have no connections; other tests move them
    "etcd_network_peer_sent_failures_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "grpc_server_handled_total",
    "grpc_server_started_total",
}


@pytest.mark.slow
async def test_the_metrics_of_etcds_mixin_exist_and_change(autojump_clock):
    async with three_members(extensive_metrics=True) as cluster:
        leader = await cluster.leader()
        assert leader.node is not None
        await work(leader.caller)
        await trio.sleep(31)
        found = await scrape(leader.node)
    for name in MIXIN:
        assert name in found.types
        sample = name + "_count" if found.types[name] == "histogram" else name
        assert name in STILL or found.total(sample) > 0, name


@pytest.mark.slow
async def test_a_client_that_accepts_gzip_gets_it():
    """With Prometheus' own words."""
    asked = ((b"accept-encoding", b"gzip"),)
    async with open_node(NodeSettings()) as node:
        response = await node.web.handle(HTTPRequest("GET", "/metrics", asked))
    assert dict(response.headers)[b"content-encoding"] == b"gzip"
    found = Scrape(gzip.decompress(response.body).decode())
    assert found.total("etcd_server_has_leader") == 1


@pytest.mark.slow
async def test_operations_are_counted_as_etcd_counts_them(autojump_clock):
    async with open_node(NodeSettings()) as node:
        before = await scrape(node)
        await work(Caller(node))
        after = await scrape(node)

    def moved(name: str, *having: str) -> float:
        return after.total(name, *having) - before.total(name, *having)

    assert moved("etcd_mvcc_put_total") == 3  # one in a transaction
    assert moved("etcd_debugging_mvcc_total_put_size_in_bytes") == len("a1a2b")
    assert moved("etcd_mvcc_delete_total") == 1
    assert moved("etcd_mvcc_txn_total") == 1
    assert moved("etcd_mvcc_range_total") == 3  # with the transaction's and the compaction's
    applied = "etcd_server_apply_duration_seconds_count"
    operations = {"Put": 2, "DeleteRange": 1, "Txn": 1, "Compaction": 1, "LeaseGrant": 1}
    for operation, count in operations.items():
        assert moved(applied, f'op="{operation}"', 'success="true"') == count
    assert moved("etcd_debugging_lease_granted_total") == 1
    assert moved("etcd_debugging_lease_revoked_total") == 1
    assert moved("etcd_debugging_lease_ttl_total_sum") == 30
    assert moved("etcd_debugging_mvcc_db_compaction_keys_total") > 0
    assert moved("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count") == 1
    assert moved("etcd_disk_backend_defrag_duration_seconds_count") == 1
    assert moved("etcd_mvcc_hash_duration_seconds_count") == 1
    assert moved("etcd_mvcc_hash_rev_duration_seconds_count") == 1
    assert after.total("etcd_debugging_mvcc_current_revision") == node.parts.store.revision
    assert after.total("etcd_debugging_mvcc_keys_total") == 1


@pytest.mark.slow
async def test_a_disabled_quota_is_negative_because_0_fires_an_alert():
    """Alerts compare the size with it: `size / quota * 100 > 95`."""
    async with open_node(NodeSettings(quota_bytes=-1)) as node:
        assert (await scrape(node)).total("etcd_server_quota_backend_bytes") == -1
        request, response = etcdserverpb.StatusRequest(), etcdserverpb.StatusResponse
        status = await Caller(node).call("/etcdserverpb.Maintenance/Status", request, response)
        assert status.dbSizeQuota == -1


@pytest.mark.slow
async def test_metrics_keep_their_names_of_3_4():
    async with open_node(NodeSettings()) as node:
        await Caller(node).put(b"a")
        found = await scrape(node)
    for name in ("db_total_size_in_bytes", "put_total", "delete_total", "txn_total", "range_total"):
        old, new = f"etcd_debugging_mvcc_{name}", f"etcd_mvcc_{name}"
        assert (found.types[old], found.total(old)) == (found.types[new], found.total(new))


@pytest.mark.slow
async def test_a_refused_entry_is_counted_as_such(autojump_clock):
    async with open_node(NodeSettings()) as node:
        before = (await scrape(node)).total("etcd_mvcc_put_total")
        await Caller(node).put(b"a", b"1", lease=12345)
        found = await scrape(node)
    applied = "etcd_server_apply_duration_seconds_count"
    assert found.total(applied, 'op="Put"', 'success="false"') == 1
    assert found.total("etcd_mvcc_put_total") == before


@pytest.mark.slow
async def test_health_checks_are_counted():
    async with open_node(NodeSettings()) as node:
        await node.web.handle(HTTPRequest("GET", "/health"))
        await node.web.handle(HTTPRequest("GET", "/readyz"))
        found = await scrape(node)
        check = ('name="linearizable_read"', 'type="readyz"')
        assert found.total("etcd_server_healthcheck", *check) == 1
        assert found.total("etcd_server_healthchecks_total", 'status="success"', *check) == 1
        assert found.total("etcd_server_health_success") == 1
        assert found.total("etcd_server_health_failures") == 0


@pytest.mark.slow
async def test_feature_gates_are_shown_with_their_stage():
    async with open_node(NodeSettings(_gates=all_gates({"LeaseCheckpoint": True}))) as node:
        found = await scrape(node)
    enabled = "etcd_server_feature_enabled"
    assert found.total(enabled, 'name="LeaseCheckpoint"', 'stage="ALPHA"') == 1
    assert found.total(enabled, 'name="CompactHashCheck"', 'stage="ALPHA"') == 0
    assert found.total(enabled, 'name="FastLeaseKeepAlive"', 'stage="BETA"') == 1


@pytest.mark.slow
async def test_two_members_in_one_process_count_for_themselves():
    async with open_node(NodeSettings()) as one, open_node(NodeSettings()) as other:
        await Caller(one).put(b"a", b"1")
        puts = [(await scrape(node)).total("etcd_mvcc_put_total") for node in (one, other)]
        assert puts == [1, 0]


@pytest.mark.slow
async def test_calls_continue_during_a_scrape():
    async with open_node() as node, trio.open_nursery() as nursery:
        steps = 0

        async def go_on() -> None:
            nonlocal steps
            while True:
                await trio.lowlevel.checkpoint()
                steps += 1

        nursery.start_soon(go_on)
        await scrape(node)
        nursery.cancel_scope.cancel()
        assert steps > 3


@pytest.mark.slow
@pytest.mark.parametrize("is_large", [False, True], ids=["in one step", "in slices"])
async def test_long_steps_show_by_kind(mock_clock, monkeypatch, is_large):
    if is_large:
        monkeypatch.setattr("trioetcd.actors.mvcc.hash.SLICE_ROWS", -1)
    async with open_node(NodeSettings()) as node:
        rows = node.parts.store.backend
        scan = rows.scan

        def slowly(*bounds: Any) -> object:
            mock_clock.jump(0.25)
            return scan(*bounds)

        rows.scan = slowly
        await Caller(node).call(
            "/etcdserverpb.Maintenance/HashKV",
            etcdserverpb.HashKVRequest(),
            etcdserverpb.HashKVResponse,
        )
        found = await scrape(node)
    assert found.total("trioetcd_long_steps_total", "scans") == 1
    assert round(found.total("trioetcd_longest_step_seconds", "scans"), 6) == 0.25


def request_counts(found: Scrape) -> dict[tuple[str, str], float]:
    shape = r'etcd_server_request_duration_seconds_count\{success="(\w+)",type="(\w+)"\}'
    matches = ((re.fullmatch(shape, name), value) for name, value in found.samples.items())
    return {(match[2], match[1]): value for match, value in matches if match}


@pytest.mark.slow
async def test_requests_and_ranges_are_timed_as_in_etcd_3_7(autojump_clock):
    async with open_node(NodeSettings()) as node:
        caller = Caller(node)
        await work(caller)
        await caller.put_together([b""] * 3000)
        await caller.get(b"\0", b"\0")  # read in slices
        await caller.get(b"a", revision=1 << 40)
        await caller.put(b"a", lease=8)  # applied, although its result is an error
        await caller.call(
            "/etcdserverpb.KV/Txn", etcdserverpb.TxnRequest(), etcdserverpb.TxnResponse
        )
        found = await scrape(node)
    once = "DeleteRange Txn ReadonlyTxn LeaseGrant LeaseRevoke Compaction ClusterVersionSet"
    expected = {(kind, "true"): 1 for kind in once.split()}
    expected |= {("Put", "true"): 3003, ("Range", "true"): 2, ("Range", "false"): 1}
    assert expected.items() <= request_counts(found).items()
    assert found.total("etcd_server_range_duration_seconds_count", "true") == 2
    assert found.total("etcd_server_range_duration_seconds_count", "false") == 1
    assert found.total("etcd_network_known_peers") == 1
    for way in ("receive", "transmit"):
        assert found.types[f"process_network_{way}_bytes_total"] == "counter"


@pytest.mark.slow
async def test_requests_without_a_quorum_count_as_failed_with_their_wait(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        for follower in [one for one in cluster.running if one is not leader]:
            await follower.kill()
        await trio.sleep(10)
        await leader.caller.put(b"a")
        await leader.caller.get(b"a")
        found = await scrape(leader.node)
    for kind in ("Put", "Range"):
        assert request_counts(found)[kind, "false"] == 1
        assert found.total("etcd_server_request_duration_seconds_sum", kind, "false") > 1
    assert "etcd_server_range_duration_seconds" not in found.types
