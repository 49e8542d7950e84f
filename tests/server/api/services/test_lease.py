"""The Lease service, on a sole member and through a follower."""

from collections import Counter
from types import SimpleNamespace

import pytest
import trio

from tests.seams import open_node
from tests.server.api import authentic
from tests.server.api.streams import FakeStream
from tests.server.node.caller import Caller
from tests.server.peer.cluster import three_members
from tests.wire.hostile.peer import attacked, block, data, message, raw, request_fields
from trioetcd.actors.lease.actor import RENEW, TimeLeft
from trioetcd.actors.lease.soft_checkpoints import LONG_TTL, ROUND_SECONDS
from trioetcd.server.api.pipeline import leases_router
from trioetcd.server.api.pipeline.leases_router import LeasesRouter
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.peer.protocol import LEASE_QUERIES, LEASE_RENEW
from trioetcd.wire.errors import (
    EtcdError,
    LeaseExists,
    LeaseNotFound,
    NoLeader,
    NoSpace,
    PermissionDenied,
    Stopped,
)
from trioetcd.wire.pb import etcdserverpb

KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"


@pytest.fixture
async def caller():
    async with open_node(NodeSettings()) as node:
        yield Caller(node)


async def lease(caller: Caller, name: str, **fields):
    request = getattr(etcdserverpb, f"Lease{name}Request")(**fields)
    response = getattr(etcdserverpb, f"Lease{name}Response")
    return await caller.call(f"/etcdserverpb.Lease/Lease{name}", request, response)


async def renew(caller: Caller, *ids: int) -> list[tuple[int, int]]:
    requests = [etcdserverpb.LeaseKeepAliveRequest(ID=lease_id) for lease_id in ids]
    stream = await caller.stream(KEEP_ALIVE, *requests)
    responses = map(etcdserverpb.LeaseKeepAliveResponse.FromString, stream.sent)
    return [(response.ID, response.TTL) for response in responses]


async def test_a_grant_without_an_id_gets_a_positive_one_never_given_before(caller):
    granted = [await lease(caller, "Grant", TTL=10) for _ in range(3)]
    assert len({one.ID for one in granted}) == 3
    assert all(one.ID > 0 and one.TTL == 10 for one in granted)


async def test_a_negative_id_is_the_clients_choice(caller):
    assert (await lease(caller, "Grant", ID=-7, TTL=10)).ID == -7
    assert await renew(caller, -7) == [(-7, 10)]


@pytest.mark.parametrize("lease_id", [0, 1, 128, 2**63 - 1, -(2**63)])
@pytest.mark.parametrize("unknown", [b"", b"\x18\x63"], ids=["plain", "with an unknown field"])
async def test_a_renewals_response_is_encoded_as_protobuf_does(caller, lease_id, unknown):
    request = etcdserverpb.LeaseKeepAliveRequest.FromString(unknown)
    request.ID = lease_id
    for ttl in (0, 9_000_000_000) if lease_id else (0,):
        if ttl:
            await lease(caller, "Grant", ID=lease_id, TTL=ttl)
        header = (await caller.put(b"a")).header
        expected = etcdserverpb.LeaseKeepAliveResponse(header=header, ID=lease_id, TTL=ttl)
        assert (await caller.stream(KEEP_ALIVE, request)).sent == [expected.SerializeToString()]


async def test_a_refusal_by_the_log_is_the_answer(caller):
    await lease(caller, "Grant", ID=3, TTL=10)
    assert await lease(caller, "Grant", ID=3, TTL=10) == LeaseExists.text
    assert await lease(caller, "Revoke", ID=4) == LeaseNotFound.text


async def test_over_the_quota_a_grant_is_rejected_and_a_revoke_is_proposed():
    async with open_node(NodeSettings(quota_bytes=1)) as node:
        assert await lease(Caller(node), "Grant", ID=3, TTL=10) == NoSpace.text
        assert await lease(Caller(node), "Revoke", ID=3) == LeaseNotFound.text


async def test_a_revocation_answers_with_the_revision_after_it(caller):
    await lease(caller, "Grant", ID=3, TTL=10)
    await caller.put(b"a", lease=3)
    assert (await lease(caller, "Revoke", ID=3)).header.revision == 3


@pytest.mark.parametrize("sorted_at_once", [1, 100])
async def test_time_to_live_tells_the_keys_only_if_asked(caller, monkeypatch, sorted_at_once):
    monkeypatch.setattr(leases_router, "SORTED_ITEMS", sorted_at_once)
    await lease(caller, "Grant", ID=3, TTL=100)
    for key in (b"b", b"a"):
        await caller.put(key, lease=3)
    left = await lease(caller, "TimeToLive", ID=3)
    assert (left.header.revision, left.ID, left.grantedTTL, left.keys) == (3, 3, 100, [])
    assert 50 < left.TTL <= 100
    assert (await lease(caller, "TimeToLive", ID=3, keys=True)).keys == [b"a", b"b"]


async def test_a_lease_that_is_not_there_has_minus_one_seconds_to_live(caller):
    left = await lease(caller, "TimeToLive", ID=3)
    assert (left.ID, left.TTL, left.grantedTTL) == (3, -1, 0)


async def test_leases_are_listed_by_deadline(caller):
    assert (await lease(caller, "Leases")).leases == []
    for lease_id, ttl in ((-3, 200), (7, 100), (1 << 62, 300)):
        await lease(caller, "Grant", ID=lease_id, TTL=ttl)
    assert [one.ID for one in (await lease(caller, "Leases")).leases] == [7, -3, 1 << 62]


async def test_a_stopped_lessor_is_reported_as_a_stopped_server(caller):
    caller.node.parts.lessor.inbox.close()
    assert await lease(caller, "Leases") == Stopped.text
    assert await lease(caller, "TimeToLive", ID=3) == Stopped.text
    with pytest.raises(EtcdError, match=Stopped.text):
        await renew(caller, 3)


async def test_every_keep_alive_is_answered_in_order_and_a_missing_lease_with_zero(caller):
    for lease_id in (1, 3):
        await lease(caller, "Grant", ID=lease_id, TTL=10 * lease_id)
    assert await renew(caller, 3, 2, 1, 3) == [(3, 30), (2, 0), (1, 10), (3, 30)]


async def test_bytes_that_are_no_request_end_the_stream(caller):
    stream = FakeStream()
    stream.ask(b"\xff")
    with pytest.raises(EtcdError, match=r"^grpc: failed to unmarshal the received message: "):
        await caller.node.registry.methods[KEEP_ALIVE.encode()].stream(stream)


@pytest.mark.slow
async def test_a_revoked_permission_stops_renewals_at_once(caller):
    await authentic.enable(caller)
    root, alice = [await authentic.log_in(caller.node, name) for name in ("root", "alice")]
    await lease(alice, "Grant", ID=3, TTL=10)
    await alice.put(b"a", lease=3)
    assert await renew(alice, 3) == [(3, 10)]
    await authentic.done(root, "UserRevokeRole", name="alice", role="r")
    with pytest.raises(EtcdError, match=PermissionDenied.text):
        await renew(alice, 3)


# -- Three members


@pytest.fixture
def forwarded(monkeypatch) -> Counter[str]:
    """The RPCs to leaders, by path."""
    counts, call_leader = Counter(), LeasesRouter._call_leader

    async def counted(self, path, request):
        counts[path] += 1
        return await call_leader(self, path, request)

    monkeypatch.setattr(LeasesRouter, "_call_leader", counted)
    return counts


async def leader_and_follower(cluster, leases: int):
    leader = await cluster.leader()
    for lease_id in range(1, leases + 1):
        await lease(leader.caller, "Grant", ID=lease_id, TTL=60)
    await cluster.settled()
    return leader, next(member for member in cluster.running if member is not leader)


@pytest.mark.slow
async def test_a_follower_forwards_renewals_in_one_rpc(autojump_clock, forwarded):
    async with three_members() as cluster:
        _, follower = await leader_and_follower(cluster, 20)
        expected = [(lease_id, 60) for lease_id in range(1, 21)]
        assert await renew(follower.caller, *range(1, 22)) == [*expected, (21, 0)]
        assert forwarded == {LEASE_QUERIES: 1}
        assert (await lease(follower.caller, "TimeToLive", ID=2)).grantedTTL == 60
        assert (await lease(follower.caller, "TimeToLive", ID=21)).TTL == -1


@pytest.mark.slow
async def test_a_leader_that_runs_etcd_gets_single_rpcs(autojump_clock, forwarded, monkeypatch):
    async with three_members() as cluster:
        leader, follower = await leader_and_follower(cluster, 2)
        links = type(follower.node.parts.links)
        monkeypatch.setattr(links, "etcd_members", {leader.node.member_id: "3.5.1"})
        assert await renew(follower.caller, 1, 3, 2) == [(1, 60), (3, 0), (2, 60)]
        assert forwarded == {LEASE_RENEW: 3}


@pytest.mark.slow
async def test_a_renewal_that_waits_for_the_log_delays_no_other(
    autojump_clock, forwarded, monkeypatch
):
    async with three_members() as cluster:
        _, follower = await leader_and_follower(cluster, 2)
        monkeypatch.setattr(
            "trioetcd.actors.lease.queue.LeaseQueue.is_expired", lambda _, lease, now: lease == 1
        )
        router, results = follower.node.parts.leases_router, {1: [], 2: []}
        router.ask([router.query(one, RENEW, results[one].append) for one in results])
        await trio.sleep(0.5)
        assert results == {1: [], 2: [TimeLeft(60, 60, [])]}
        assert forwarded == {LEASE_QUERIES: 1, LEASE_RENEW: 1}


@pytest.mark.slow
async def test_a_lone_renewal_that_waits_for_the_log_is_sent_once(autojump_clock, forwarded):
    async with three_members() as cluster:
        leader, follower = await leader_and_follower(cluster, 0)
        await lease(leader.caller, "Grant", ID=1, TTL=LONG_TTL)
        await trio.sleep(ROUND_SECONDS + 1)
        assert leader.node.parts.lessor.soft_checkpoints.must_clear(1)
        assert await renew(follower.caller, 1) == [(1, LONG_TTL)]
        assert forwarded.total() == 1


@pytest.mark.slow
async def test_lone_renewals_that_wait_leave_a_way_for_others(
    autojump_clock, forwarded, monkeypatch
):
    monkeypatch.setattr("trioetcd.server.api.pipeline.leases_router.SINGLE_RPCS", 1)
    async with three_members() as cluster:
        _, follower = await leader_and_follower(cluster, 2)
        monkeypatch.setattr(
            "trioetcd.actors.lease.queue.LeaseQueue.is_expired", lambda _, lease, now: lease == 1
        )
        with trio.fail_after(1):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(renew, follower.caller, 1)
                await trio.sleep(0.1)
                assert await renew(follower.caller, 2) == [(2, 60)]
                nursery.cancel_scope.cancel()
        assert forwarded == {LEASE_RENEW: 1, LEASE_QUERIES: 1}


@pytest.mark.slow
async def test_a_renewal_survives_an_election_and_finds_no_leader_without_a_quorum(autojump_clock):
    async with three_members() as cluster:
        leader, follower = await leader_and_follower(cluster, 1)
        await leader.kill()
        assert await renew(follower.caller, 1) == [(1, 60)]
        await next(member for member in cluster.running if member is not follower).kill()
        began = trio.current_time()
        with pytest.raises(EtcdError, match=NoLeader.text):
            await renew(follower.caller, 1)
        assert trio.current_time() - began == pytest.approx(7, abs=0.5)  # it waits, as etcd does


@pytest.mark.slow
async def test_keep_alive_streams_that_require_a_leader_end_without_one(autojump_clock):
    plain = block(request_fields(KEEP_ALIVE))
    strict = block(request_fields(KEEP_ALIVE, (b"hasleader", b"true")))
    request = message(etcdserverpb.LeaseKeepAliveRequest(ID=1).SerializeToString())
    async with three_members() as cluster:
        _, follower = await leader_and_follower(cluster, 1)
        async with attacked(SimpleNamespace(registry=follower.node.registry)) as peer:
            await peer.hello()
            await peer.send(raw(1, 4, 1, strict), data(1, request, end=False), raw(1, 4, 3, plain))
            await peer.until(lambda: 1 in peer.responses and peer.responses[1].body)
            for member in [member for member in cluster.running if member is not follower]:
                await member.kill()
            assert (await peer.response(1)).text == NoLeader.text
            await peer.send(raw(1, 4, 5, strict))
            assert (await peer.response(5)).text == NoLeader.text
            assert 3 not in peer.responses
