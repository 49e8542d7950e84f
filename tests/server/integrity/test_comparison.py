"""By default, the leader reports members with different data within a minute, and no others."""

from itertools import count

import pytest
import trio

from tests.polling import until
from tests.server.peer.cluster import Cluster, Member, three_members
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.mvcc.rows import row_key, tombstone_key
from trioetcd.server.integrity import comparison
from trioetcd.server.integrity.differences import Differences, Fingerprint, compare
from trioetcd.wire.errors import Refused
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.tasks import background_tasks

SETTINGS = {"heartbeat_interval": 0.4, "election_timeout": 2.0}  # fewer heartbeats to simulate
BEFORE = Fingerprint(10, 3, 5, 2, leases=7, lease_changes=1, users=8, user_changes=1, keys=99)
AFTER = Fingerprint(20, 3, 9, 4, leases=7, lease_changes=3, users=8, user_changes=1)


@pytest.mark.parametrize(
    ("peer", "part", "expected"),
    [
        ({}, "keys", True),
        ({"keys": 98}, "keys", False),
        ({"keys": None}, "keys", None),
        ({"revision": 6}, "keys", False),
        ({"compacted": 3}, "keys", False),
        ({"applied": 15, "revision": 9, "compacted": 4}, "keys", True),
        ({"applied": 15, "revision": 10}, "keys", False),
        ({"applied": 15, "revision": 4, "keys": None}, "keys", False),
        ({"applied": 15, "compacted": 1, "keys": None}, "keys", False),
        ({"applied": 21}, "keys", False),
        ({"applied": 8, "revision": 4, "keys": None}, "keys", None),
        ({"applied": 8, "revision": 6, "keys": None}, "keys", False),
        ({"applied": 8, "term": 2, "keys": None}, "keys", False),
        ({"applied": 8, "term": 0, "keys": None}, "keys", None),
        ({"applied": 8, "users": 0}, "users", None),
        ({"leases": 0}, "leases", False),
        ({"applied": 15, "leases": 0}, "leases", None),
        ({"applied": 15}, "leases", True),
        ({"applied": 15, "users": 0}, "users", False),
    ],
)
def test_a_peer_must_have_a_state_that_the_leader_has_passed(peer, part, expected):
    received = Fingerprint.decode(BEFORE._replace(**peer).encode())
    assert compare(BEFORE, received, AFTER, 3).get(part) is expected


def test_a_short_fingerprint_is_refused():
    with pytest.raises(Refused):
        Fingerprint.decode(BEFORE.encode()[:-2])


def test_a_fingerprint_that_ends_before_the_mark_is_not_outvoted():
    marked = BEFORE._replace(is_outvoted=True)
    assert Fingerprint.decode(marked.encode()) == marked
    assert Fingerprint.decode(marked.encode()[:-1]) == BEFORE


def test_a_difference_counts_from_its_repetition_until_agreement_or_removal():
    found = Differences()
    for is_same, counts in [(0, 0), (1, 0), (0, 0), (0, 1), (None, 1), (1, 0), (0, 0), (0, 1)]:
        found.note(1, {} if is_same is None else {"keys": bool(is_same)})
        assert len(found.confirmed) == counts
    found.keep_only([2])
    assert not found.confirmed


async def roles(cluster: Cluster) -> tuple[Member, Member]:
    leader = await cluster.leader()
    await leader.caller.put(b"old", b"right")
    await trio.sleep(1)
    return leader, next(one for one in cluster.running if one is not leader)


def reported(leader: Member) -> set[tuple[int, str]]:
    return leader.node.services.comparison.differences.confirmed


async def compact(member: Member) -> None:
    request = etcdserverpb.CompactionRequest(revision=member.node.parts.store.revision)
    await member.caller.call("/etcdserverpb.KV/Compact", request, etcdserverpb.CompactionResponse)


def change_value(parts) -> None:
    parts.rows.put_row(row_key(2, 0), parts.rows.row(row_key(2, 0)).replace(b"right", b"wrong"))


CAUSES = {
    "value": ("keys", change_value),
    "revision": ("keys", lambda parts: parts.store.apply_plain_put(b"extra", b"", 0)),
    "lease": ("leases", lambda parts: parts.state.leases.grant(5, 1000)),
    "role": ("users", lambda parts: parts.auth.add_role("extra")),
}


@pytest.mark.slow
@pytest.mark.parametrize("cause", CAUSES)
async def test_a_difference_from_before_a_restart_is_reported(cause, autojump_clock):
    part, change = CAUSES[cause]
    async with three_members(**SETTINGS) as cluster:
        leader, follower = await roles(cluster)
        change(follower.node.parts)
        await follower.kill()
        await follower.start()
        expected = {(follower.node.member_id, part)}
        await until(lambda: reported(leader) == expected, 20, interval=1)
        await trio.sleep(1)
        assert follower.node.parts.gate.is_outvoted == (part == "keys")
        await follower.kill()
        await trio.sleep(12)
        assert reported(leader) == expected
        [line] = [one for one in leader.log.lines if one[1] == "members have different data"]
        assert "snapshot of every member" in line[2]["remedy"]
        assert (await leader.caller.put(b"later")).header.revision == 3


@pytest.mark.slow
async def test_members_are_compared_although_their_compactions_never_end(
    autojump_clock, monkeypatch
):
    results = []
    monkeypatch.setattr(
        comparison, "compare", lambda *facts: results.append(compare(*facts)) or results[-1]
    )

    async def write_and_compact() -> None:
        for number in count():
            await leader.caller.put(b"k%d" % (number % 5))
            await compact(leader)
            await trio.sleep(0.13)

    async with three_members(**SETTINGS) as cluster:
        leader, follower = await roles(cluster)
        for member, pause in zip(cluster.running, (0.21, 0.33, 0.47), strict=True):
            member.node.parts.mvcc.compacted_keys = 7
            member.node.parts.mvcc.compaction_pause = pause
        async with background_tasks(write_and_compact):
            await trio.sleep(30)
            assert len(results) >= 4
            assert all(same["keys"] for same in results)
            assert follower.node.parts.store.is_compaction_due
            change_value(follower.node.parts)
            await until(lambda: reported(leader), 60, interval=1)
        assert reported(leader) == {(follower.node.member_id, "keys")}
        stores = [member.node.parts.store for member in cluster.running]
        await until(lambda: not any(one.is_compaction_due for one in stores), 20, interval=1)


@pytest.mark.slow
async def test_a_database_that_etcd_has_compacted_is_the_same_and_is_not_read_again(
    autojump_clock, monkeypatch
):
    async with three_members(**SETTINGS) as cluster:
        leader, follower = await roles(cluster)
        await leader.caller.put(b"gone")
        request = etcdserverpb.DeleteRangeRequest(key=b"gone")
        path = "/etcdserverpb.KV/DeleteRange"
        await leader.caller.call(path, request, etcdserverpb.DeleteRangeResponse)
        await compact(leader)
        await trio.sleep(1)
        assert follower.node.parts.rows.row(tombstone_key(4, 0))
        follower.node.parts.rows.delete(KEY, tombstone_key(4, 0))
        await trio.sleep(11)

        pages, scan, duty = [], MemoryEngine.scan, leader.node.services.comparison
        monkeypatch.setattr(MemoryEngine, "scan", lambda *a: pages.append(scan(*a)) or pages[-1])
        completed = duty.completed
        await trio.sleep(11)
        assert duty.completed > completed
        assert not duty.differences.suspected
        assert not any(pages)


@pytest.mark.slow
async def test_members_without_fingerprints_are_not_compared(autojump_clock, monkeypatch):
    monkeypatch.setattr(comparison, "FINGERPRINT", "/trioetcd.Peer/Unknown")
    async with three_members(**SETTINGS) as cluster:
        leader, _ = await roles(cluster)
        leader.log.lines.clear()
        await trio.sleep(25)
        assert leader.node.services.comparison.completed == 0
        assert [line for line in leader.log.lines if line[0] in ("warning", "error")] == []
