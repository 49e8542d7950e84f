"""Corruption checks find a member whose data differs from the others."""

from types import SimpleNamespace

import pytest
import trio

from tests.seams import open_cluster
from tests.server.node.caller import Caller
from tests.server.peer.cluster import Member, three_members
from trioetcd.server.integrity import comparison, corruption
from trioetcd.server.integrity.corruption import Inconsistent
from trioetcd.wire.pb import etcdserverpb


def falsify(member: Member, wrong: bytes = b"wrong") -> None:
    """Change a value in the database, behind everybody's back."""
    rows = member.node.parts.rows
    [(key, value)] = rows.scan("key")
    rows.put_row(key, value.replace(b"right", wrong))


async def alarms(member: Member) -> list[tuple[int, int]]:
    request = etcdserverpb.AlarmRequest()
    path = "/etcdserverpb.Maintenance/Alarm"
    answer = await member.caller.call(path, request, etcdserverpb.AlarmResponse)
    return [(one.memberID, one.alarm) for one in answer.alarms]


async def compact(member: Member, revision: int) -> None:
    request = etcdserverpb.CompactionRequest(revision=revision)
    await member.caller.call("/etcdserverpb.KV/Compact", request, etcdserverpb.CompactionResponse)


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{"corrupt_check_interval": 10.0}])
async def test_the_leader_finds_the_member_that_differs(settings, autojump_clock):
    async with three_members(**settings) as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"key", b"right")
        await cluster.settled()
        await trio.sleep(25)
        assert await alarms(leader) == []

        follower = next(one for one in cluster.running if one is not leader)
        falsify(follower)
        await trio.sleep(25)
        expected = [(follower.node.member_id, etcdserverpb.CORRUPT)]
        assert await alarms(leader) == expected
        assert await leader.caller.put(b"key", b"more") == "etcdserver: corrupt cluster"


@pytest.mark.slow
@pytest.mark.parametrize("check", ["corrupt_check_interval", "compact_hash_check_interval"])
@pytest.mark.parametrize("has_majority", [True, False])
async def test_a_corrupt_leader_blames_no_healthy_member(check, has_majority, autojump_clock):
    async with three_members(**{check: 3.0}) as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"key", b"right")
        await cluster.settled()
        falsify(leader)
        if not has_majority:
            falsify(next(one for one in cluster.running if one is not leader), b"other")
        request = etcdserverpb.CompactionRequest(revision=2, physical=True)
        await leader.caller.call(
            "/etcdserverpb.KV/Compact", request, etcdserverpb.CompactionResponse
        )
        await trio.sleep(7)
        blamed = leader.node.member_id if has_majority else 0
        assert await alarms(leader) == [(blamed, etcdserverpb.CORRUPT)]


@pytest.mark.slow
async def test_a_majority_that_cannot_verify_its_data_does_not_outrank_checksums(
    autojump_clock, monkeypatch
):
    async def as_at_etcd(*_) -> None:
        return None

    monkeypatch.setattr(corruption.CorruptionChecks, "_verified_hash_of", as_at_etcd)
    monkeypatch.setattr(comparison, "FINGERPRINT", "/trioetcd.Peer/UnknownToEtcd")
    async with three_members(corrupt_check_interval=3.0) as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"key", b"right")
        await cluster.settled()
        for member in cluster.running:
            if member is not leader:
                falsify(member)
        await trio.sleep(7)
        assert await alarms(leader) == [(0, etcdserverpb.CORRUPT)]


@pytest.mark.slow
async def test_a_member_begins_to_serve_only_with_the_data_of_a_majority(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"key", b"right")
        await cluster.settled()
        healthy, other = (one for one in cluster.running if one is not leader)
        falsify(leader)
        await healthy.node.services.corruption.check_initially()
        falsify(other, b"other")
        with pytest.raises(Inconsistent, match="no majority to decide which data are correct"):
            await healthy.node.services.corruption.check_initially()


@pytest.mark.slow
async def test_a_leader_that_applies_later_than_others_raises_no_alarm(autojump_clock):
    """Whoever is ahead of the leader's present is wrong; of its state machine, only quicker."""
    async with three_members() as cluster:
        leader = await cluster.leader()
        follower = next(one for one in cluster.running if one is not leader)
        parts = leader.node.parts
        apply, held = parts.mvcc.apply, []
        parts.mvcc.apply = lambda *committed: held.append(committed)
        assert (await follower.caller.put(b"key", b"x")).header.revision == 2
        assert parts.store.revision == 1
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.node.services.corruption.check_now)
            await trio.sleep(1)
            parts.mvcc.apply = apply
            for committed in held:
                apply(*committed)
        assert await alarms(leader) == []


@pytest.mark.slow
async def test_hashes_are_compared_after_a_compaction(autojump_clock):
    async with three_members(compact_hash_check_interval=10.0) as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"key", b"right")
        await cluster.settled()
        follower = next(one for one in cluster.running if one is not leader)
        falsify(follower)
        await trio.sleep(25)
        assert await alarms(leader) == []  # nothing was compacted

        request = etcdserverpb.CompactionRequest(revision=2, physical=True)
        await leader.caller.call(
            "/etcdserverpb.KV/Compact", request, etcdserverpb.CompactionResponse
        )
        await trio.sleep(25)
        assert await alarms(leader) == [(follower.node.member_id, etcdserverpb.CORRUPT)]


@pytest.mark.slow
async def test_a_member_that_was_not_reached_after_a_compaction_is_compared_later(
    autojump_clock, monkeypatch
):
    async with three_members(compact_hash_check_interval=10.0) as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"key", b"right")
        await cluster.settled()
        follower = next(one for one in cluster.running if one is not leader)
        falsify(follower)
        links = leader.node.parts.links
        with monkeypatch.context() as patch:
            reached = links.channel
            patch.setattr(
                links,
                "channel",
                lambda peer: None if peer == follower.node.member_id else reached(peer),
            )
            request = etcdserverpb.CompactionRequest(revision=2, physical=True)
            await leader.caller.call(
                "/etcdserverpb.KV/Compact", request, etcdserverpb.CompactionResponse
            )
            await trio.sleep(25)
            assert await alarms(leader) == []
        await trio.sleep(25)
        assert await alarms(leader) == [(follower.node.member_id, etcdserverpb.CORRUPT)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("check", "is_repeated_within"),
    [("corrupt_check_interval", 10), ("compact_hash_check_interval", 40)],
)
async def test_a_check_that_a_compaction_overtakes_is_repeated_without_a_warning(
    check, is_repeated_within, autojump_clock
):
    async with three_members(**{check: 30.0}) as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"key", b"right")
        await compact(leader, 2)
        await cluster.settled()
        follower = next(one for one in cluster.running if one is not leader)
        falsify(follower)
        checks = leader.node.services.corruption
        local, overtaken = checks._local, trio.Event()

        async def hash_after_a_compaction(request: bytes) -> bytes:
            if etcdserverpb.HashKVRequest.FromString(request).revision and not overtaken.is_set():
                await compact(leader, (await leader.caller.put(b"other", b"")).header.revision)
                overtaken.set()
            return await local(request)

        checks._local = hash_after_a_compaction
        await overtaken.wait()
        await trio.sleep(is_repeated_within)
        assert await alarms(leader) == [(follower.node.member_id, etcdserverpb.CORRUPT)]
        logged = str(leader.log.lines)
        assert "a compaction interrupted" in logged
        assert "failed to check for corruption" not in logged


@pytest.mark.slow
async def test_a_member_that_differs_does_not_begin_to_serve(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        await leader.caller.put(b"key", b"right")
        await cluster.settled()
        follower = next(one for one in cluster.running if one is not leader)
        await follower.node.services.corruption.check_initially()
        falsify(follower)
        with pytest.raises(Inconsistent, match="found data inconsistency with peers"):
            await follower.node.services.corruption.check_initially()


@pytest.mark.slow
async def test_a_member_that_catches_up_while_it_is_checked_begins_to_serve(autojump_clock):
    """What is compacted meanwhile was written meanwhile, too."""
    async with three_members() as cluster:
        leader = await cluster.leader()
        follower = next(one for one in cluster.running if one is not leader)
        machine = follower.node.parts.mvcc
        machine.compacted_keys, machine.compaction_pause = 1, 1.0

        async def write_and_compact() -> None:
            for number in range(10):
                written = await leader.caller.put(b"%d" % (number % 5), b"")
            request = etcdserverpb.CompactionRequest(revision=written.header.revision)
            await leader.caller.call(
                "/etcdserverpb.KV/Compact", request, etcdserverpb.CompactionResponse
            )
            await cluster.settled()

        await write_and_compact()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follower.node.services.corruption.check_initially)
            await write_and_compact()
        assert (await follower.caller.get(b"0")).kvs[0].version == 4


@pytest.mark.slow
@pytest.mark.parametrize("size", [2, 3])
async def test_a_member_is_blamed_only_by_a_majority(size, autojump_clock):
    async with open_cluster(size) as cluster:
        leader = await cluster.wait_leader()
        wrong = next(node for node in cluster if node is not leader)
        await Caller(wrong).put(b"key", b"right")
        await trio.sleep(0.2)
        falsify(SimpleNamespace(node=wrong))
        await leader.services.corruption.check_now()
        blamed = wrong.member_id if size == 3 else 0
        assert leader.parts.alarms.is_raised(blamed, etcdserverpb.CORRUPT)


@pytest.mark.slow
async def test_an_alarm_stays_until_all_members_that_it_may_mean_are_compared(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        present, absent = (one for one in cluster.running if one is not leader)
        kept = {0, absent.node.member_id}
        for member in (*kept, present.node.member_id):
            alarm = etcdserverpb.AlarmRequest(action="ACTIVATE", memberID=member, alarm="CORRUPT")
            await leader.node.parts.proposals.propose("alarm", alarm.SerializeToString())
        await absent.kill()
        await leader.node.services.corruption.check_now()
        assert {member for member, _ in await alarms(leader)} == kept
