"""The rules that make it safe to recover a log from the leader; see docs/internals/recovery.md.

Each rule is checked by itself here.  `tests/sim` has whole scenarios with damaged disks.
"""

import errno
from contextlib import nullcontext

import pytest
import trio

from tests.seams import open_cluster, open_node
from trioetcd.server.healing import identity
from trioetcd.server.node.running_node import RunningNode
from trioetcd.server.peer.protocol import (
    HEAL,
    IDENTIFY,
    MESSAGES,
    SEND_DATABASE,
    STANDING,
    ForeignReplica,
    Introduction,
    greeting,
)
from trioetcd.wire.errors import EtcdError, NotLeader, Refused, Status
from trioetcd.wire.replica_ids import replica_id

pytestmark = pytest.mark.slow


@pytest.fixture
async def nodes():
    """The leader, and two followers."""
    with trio.fail_after(15):
        async with open_cluster(3) as cluster:
            leader = await cluster.wait_leader()
            await trio.sleep(0.2)
            yield leader, *(node for node in cluster if node is not leader)


def introduction(sender: RunningNode, to: RunningNode, **changes: object) -> Introduction:
    """Return what `sender` sends with a new stream, with some fields of its standing changed."""
    standing = sender.parts.self_report.standing()._replace(**changes)
    ids = sender.parts.storage.cluster_id, sender.parts.core.id, to.parts.core.id
    return Introduction(*ids, standing=standing.encode())


async def test_all_members_refuse_the_earlier_process_of_a_healed_member(nodes, autojump_clock):
    leader, follower, healed = nodes
    others, committed = (leader, follower), leader.parts.core.log.committed
    earlier = [await to.parts.arbiter.admit_stream(introduction(healed, to)) for to in others]
    healed.parts.raft.abstain("its log is cut short")
    await trio.sleep(1)
    assert healed.parts.healer.healings == 1
    assert healed.parts.core.log.offset > committed, "its snapshot includes a new entry, the fence"
    for to, check_earlier in zip(others, earlier, strict=True):
        assert to.parts.identity_file.is_saved
        check_present = await to.parts.arbiter.admit_stream(introduction(healed, to))
        check_present()
        with pytest.raises(Refused, match="another process was healed"):
            check_earlier()


async def test_a_member_abstains_if_its_log_is_older_than_its_last_healing(nodes, autojump_clock):
    parts = nodes[1].parts
    for ahead in (0, 1):
        healed_at = {parts.core.id: parts.core.log.committed + ahead}
        with pytest.raises(Refused, match="last healing") if ahead else nullcontext():
            await parts.arbiter.admit_stream(introduction(nodes[0], nodes[1], healed_at=healed_at))
        await trio.sleep(0.5)
        assert parts.healer.healings == ahead


async def test_only_the_leader_heals_and_only_the_process_at_the_peer_url(nodes, autojump_clock):
    leader, follower, healthy = nodes
    for token in (0, 7):
        request = b"%x %x" % (healthy.parts.core.id, token)
        with pytest.raises(NotLeader):
            await follower.services.healing_source.heal(request)
        with pytest.raises(Refused, match="another process runs under this member's name"):
            await leader.services.healing_source.heal(request)
    assert leader.parts.self_report.standing().healed_at == {}


async def test_streams_of_members_with_an_incomplete_or_foreign_log_are_refused(
    nodes, autojump_clock
):
    leader, caller, _ = nodes
    arbiter = leader.parts.arbiter
    origin = leader.parts.self_report.standing().origin

    with pytest.raises(Refused, match="abstains"):
        await arbiter.admit_stream(introduction(caller, leader, token=7))

    empty = origin._replace(first=0, is_settled=False)
    with pytest.raises(Refused, match="has no data of this cluster"):
        await arbiter.admit_stream(introduction(caller, leader, origin=empty))

    foreign = origin._replace(first=origin.first ^ 4)
    with pytest.raises(Refused, match="different histories"):
        await arbiter.admit_call(introduction(caller, leader, origin=foreign))


async def test_a_voter_refuses_a_replica_whose_entries_it_lacks(nodes, autojump_clock):
    voter = nodes[0]
    own = voter.parts.self_report.standing()
    index, digest = own.last_request

    async def call_as_replica(**changes: object) -> None:
        caller = introduction(voter, voter, is_replica=True, **changes)
        await voter.parts.arbiter.admit_call(caller._replace(sender=replica_id(1)))

    await call_as_replica()
    for changes in (
        {"commit": own.commit + 1},
        {"last_request": (index, digest ^ 4)},
        {"origin": own.origin._replace(first=own.origin.first ^ 4)},
    ):
        with pytest.raises(ForeignReplica):
            await call_as_replica(**changes)


async def test_a_leader_without_a_quorum_sets_no_fence(autojump_clock):
    """Its commit index may be too low to shut out the member's earlier process."""
    async with open_cluster(2) as cluster:
        leader = await cluster.wait_leader()
        [damaged] = (node for node in cluster if node is not leader)
        damaged.parts.raft.abstain("its log is cut short")
        await trio.sleep(0.5)
        assert leader.parts.core.leading_term
        assert damaged.parts.core.abstainer is not None
        assert leader.parts.self_report.standing().healed_at == {}


async def test_a_healing_is_refused_until_it_is_saved(autojump_clock, monkeypatch):
    def fail(disk, path, encoded):
        raise OSError(errno.EIO, "input/output error")

    async with open_node() as node:
        with monkeypatch.context() as patch:
            patch.setattr(identity, "store_identity", fail)
            for _ in range(2):  # the second time, the healing is in memory already
                with pytest.raises(Refused, match="cannot save"):
                    await node.parts.arbiter.note_healed({7: 40})
        await node.parts.arbiter.note_healed({7: 40})
        assert node.parts.identity_file.is_saved


async def test_a_healed_member_refuses_clients_until_its_snapshot_is_applied(
    nodes, autojump_clock, monkeypatch
):
    parts, applied = nodes[1].parts, trio.Event()
    monkeypatch.setattr(parts.healer, "_applied", lambda index: applied.wait())
    parts.raft.abstain("its log is cut short")
    await trio.sleep(1)
    assert parts.core.abstainer is None
    assert parts.gate.damage
    applied.set()
    await trio.sleep(0.1)
    assert not parts.gate.damage


async def test_a_leader_heals_no_member_whose_entries_it_lacks(nodes, autojump_clock, monkeypatch):
    leader, member, _ = (node.parts for node in nodes)
    own = leader.self_report.standing()._replace(token=7)
    for standing, why in (
        (own._replace(commit=own.commit + 1), "it lacks entry"),
        (
            own._replace(origin=own.origin._replace(first=own.origin.first ^ 4)),
            "different histories",
        ),
    ):
        monkeypatch.setattr(member.self_report, "standing", lambda standing=standing: standing)
        with pytest.raises(Refused, match=why):
            await nodes[0].services.healing_source.heal(b"%x 7" % member.core.id)
    assert leader.self_report.standing().healed_at == {}


async def test_only_the_current_process_of_a_member_may_offer_a_tunnel(autojump_clock):
    async with open_node() as node:
        await node.parts.arbiter.note_healed({7: 40})
        require = node.parts.arbiter.admit_tunnel
        await require(introduction(node, node, commit=40)._replace(sender=7))
        for changes in ({"commit": 39}, {"commit": 40, "token": 1}):
            with pytest.raises(Refused):
                await require(introduction(node, node, **changes)._replace(sender=7))


async def test_an_open_stream_is_refused_once_its_sender_was_healed(nodes, autojump_clock):
    leader, sender, _ = nodes
    channel = sender.parts.links.channel(leader.member_id)
    async with channel.stream(
        MESSAGES, metadata=introduction(sender, leader, commit=1).headers()
    ) as stream:
        assert await stream.receive() == greeting(leader.parts.arbiter.process)
        leader.parts.identity_file.identity.healed_at[sender.member_id] = 2
        await stream.send(b"")
        stream.done_sending()
        with pytest.raises(EtcdError, match="another process was healed"):
            await stream.receive()


async def test_calls_for_another_cluster_or_member_are_refused(nodes, autojump_clock):
    leader, sender, _ = nodes
    channel, right = sender.parts.links.channel(leader.member_id), introduction(sender, leader)
    assert await channel.unary(STANDING, b"", metadata=right.headers())
    for path in (STANDING, HEAL, SEND_DATABASE, IDENTIFY, MESSAGES):
        for wrong in (right._replace(cluster_id=7), right._replace(to=7)):
            with pytest.raises(EtcdError) as refusal:
                await channel.unary(path, b"", metadata=wrong.headers())
            assert refusal.value.status is Status.FAILED_PRECONDITION
