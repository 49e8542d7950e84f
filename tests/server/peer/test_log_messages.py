"""Events between members are logged with the messages and fields that tools look for."""

from dataclasses import replace

import pytest
import trio

from tests.server.peer.cluster import Cluster, Member, three_members
from tests.server.peer.members import Member as LinkedMember
from tests.wire.ports import said
from trioetcd.actors.apply.actor import MvccActor
from trioetcd.actors.raft.types import Message, MessageType
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.peer.link import PeerLink
from trioetcd.server.peer.send_queue import MAX_MESSAGES
from trioetcd.server.peer.traffic import Traffic
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.pb import etcdserverpb as pb


async def others(cluster: Cluster) -> tuple[Member, list[Member]]:
    """The leader, and its followers."""
    leader = await cluster.leader()
    return leader, [one for one in cluster.running if one is not leader]


@pytest.mark.slow
async def test_a_stalled_leader_logs_late_heartbeats_for_each_follower(autojump_clock):
    async with three_members() as cluster:
        leader, followers = await others(cluster)
        await trio.sleep(1)
        words = (
            "leader failed to send out heartbeat on time; took too long, "
            "leader is overloaded likely from slow disk"
        )
        assert said(leader.log, words) == []
        autojump_clock.jump(0.5)
        await trio.sleep(0.01)
        lines = said(leader.log, words)
        assert {line["to"] for line in lines} == {f"{one.node.member_id:x}" for one in followers}
        assert len(lines) == 2
        assert (lines[0]["heartbeat_interval"], lines[0]["expected_duration"]) == ("100ms", "200ms")
        assert str(lines[0]["exceeded_duration"]).endswith("ms")


@pytest.mark.slow
async def test_a_read_without_a_leader_logs_its_retries_and_its_timeout(autojump_clock):
    async with three_members() as cluster:
        leader, [one, other] = await others(cluster)
        await leader.kill()
        await other.kill()
        one.log.lines.clear()
        assert await one.caller.get(b"a") == "etcdserver: request timed out"
        retries = said(one.log, "waiting for ReadIndex response took too long, retrying")
        assert {line["retry_timeout"] for line in retries} == {"500ms"}
        numbers = [line["sent_request_id"] for line in retries]
        # In seven seconds; the member's own reads may keep the one at the very end from stopping.
        assert len(numbers) == len(set(numbers)) in (13, 14)
        words = "timed out waiting for read index response (local node might have slow network)"
        assert said(one.log, words) == [{"timeout": "7s"}]


async def test_a_message_dropped_by_a_full_queue_is_logged():
    member = LinkedMember(1, MemoryNetwork("test"))
    link = PeerLink(2, ("http://m2:2380",), member.links._settings, Traffic())
    reply = Message(MessageType.HEARTBEAT_REPLY, 1, 2, 1)
    link.send(reply)
    assert member.log.lines == []  # no stream is open: that is told when it closes
    link.control.open()
    for _ in range(MAX_MESSAGES):
        link.send(reply)
    assert member.log.lines == []
    link.send(reply)
    assert said(member.log, "dropped internal Raft message since sending buffer is full") == [
        {
            "message_type": "MsgHeartbeatResp",
            "from": "1",
            "remote_peer_id": "2",
            "remote_peer_name": "control",
            "remote_peer_active": False,
        }
    ]


@pytest.mark.slow
async def test_applying_a_leaders_snapshot_is_logged_before_and_after(autojump_clock):
    async with three_members(retention=Retention(snapshot_count=20, catchup_entries=5)) as cluster:
        leader, [late, _] = await others(cluster)
        await late.kill()
        for _ in range(60):
            await leader.caller.put(b"a")
        await trio.sleep(1)
        late.log.lines.clear()
        await late.start()
        await cluster.settled()
        [before] = said(late.log, "applying snapshot")
        [after] = said(late.log, "applied snapshot")
        assert (
            before.keys()
            == after.keys()
            == {
                "current_snapshot_index",
                "current_applied_index",
                "incoming_leader_snapshot_index",
                "incoming_leader_snapshot_term",
            }
        )
        index = after["incoming_leader_snapshot_index"]
        assert before["current_applied_index"] < index
        assert after["current_applied_index"] == after["current_snapshot_index"] == index
        assert len(said(late.log, "applySnapshot: opened snapshot backend")) == 1


@pytest.mark.slow
async def test_a_snapshot_that_recovery_installs_is_logged(
    autojump_clock, monkeypatch: pytest.MonkeyPatch
):
    async with three_members(retention=Retention(snapshot_count=20, catchup_entries=5)) as cluster:
        leader, [late, _] = await others(cluster)
        await late.kill()
        for _ in range(60):
            await leader.caller.put(b"a")
        await trio.sleep(1)
        with monkeypatch.context() as patch:
            patch.setattr(MvccActor, "install", lambda machine, snapshot: None)  # never gets there
            late.begin()
            await trio.sleep(5)
            assert said(late.log, "received and saved database snapshot")
            await late.kill()
        late.log.lines.clear()
        await late.start()
        [fields] = said(late.log, "Recovering from snapshot backend")
        assert fields["consistent_index"] < 60 <= fields["snapshot_index"]


@pytest.mark.slow
async def test_the_compaction_hash_check_is_logged(autojump_clock):
    async with three_members(compact_hash_check_interval=10.0) as cluster:
        leader, _ = await others(cluster)
        await leader.caller.put(b"a")
        await leader.caller.put(b"a")
        request = pb.CompactionRequest(revision=3, physical=True)
        await leader.caller.call("/etcdserverpb.KV/Compact", request, pb.CompactionResponse)
        await trio.sleep(25)
        checked = said(leader.log, "finished compaction hash check")
        assert [line["number_of_hashes_checked"] for line in checked] == [1, 0]
        [whole] = said(leader.log, "successfully checked hash on whole cluster")
        assert (whole["number_of_peers_checked"], whole["revision"]) == (2, 3)


@pytest.mark.slow
async def test_a_downgrade_ends_when_all_members_report_the_release(autojump_clock):
    words = "the cluster has been downgraded"
    async with three_members() as cluster:
        leader, _ = await others(cluster)
        await trio.sleep(6)
        request = pb.DowngradeRequest(action=pb.DowngradeRequest.ENABLE, version="3.5")
        path = "/etcdserverpb.Maintenance/Downgrade"
        answer = await leader.caller.call(path, request, pb.DowngradeResponse)
        assert answer.version == "3.6"
        members = list(cluster.running)
        for one in members:
            assert not any(said(each.log, words) for each in members)
            await one.kill()
            one.settings = replace(one.settings, release="3.5.9")
            await one.start()
            await trio.sleep(6)
        await trio.sleep(6)
        told = [line for one in members for line in said(one.log, words)]
        assert told == [{"cluster_version": "3.5.0"}]
        for one in members:
            membership = one.node.parts.membership
            assert (membership.version, membership.downgrade_target) == ("3.5.0", "")


@pytest.mark.slow
async def test_membership_changes_and_refusals_are_logged(autojump_clock):
    async with three_members() as cluster:
        leader, [one, other] = await others(cluster)
        await trio.sleep(10)
        path, answers = "/etcdserverpb.Cluster/Member", pb.MemberUpdateResponse
        name = f"{other.node.member_id:x}"
        request = pb.MemberUpdateRequest(ID=other.node.member_id, peerURLs=other.settings.peer_urls)
        assert not isinstance(await leader.caller.call(f"{path}Update", request, answers), str)
        assert said(leader.log, "applied a configuration change through raft") == [
            {"raft_conf_change": "ConfChangeUpdateNode", "raft_conf_change_node_id": name}
        ]
        request = pb.MemberRemoveRequest(ID=other.node.member_id)
        await one.kill()
        await trio.sleep(10)
        refusal = await leader.caller.call(f"{path}Remove", request, pb.MemberRemoveResponse)
        words = (
            "rejecting member remove request; local member has not been connected to all peers, "
            "reconfigure breaks active quorum"
        )
        expected = {"requested_member_remove_id": name, "error": refusal}
        assert said(leader.log, words) == [expected]


@pytest.mark.slow
async def test_a_leadership_transfer_is_logged(autojump_clock):
    async with three_members() as cluster:
        leader, [one, _] = await others(cluster)
        old, new = leader.node.member_id, one.node.member_id
        request, path = pb.MoveLeaderRequest(targetID=new), "/etcdserverpb.Maintenance/MoveLeader"
        await leader.caller.call(path, request, pb.MoveLeaderResponse)
        [started] = said(leader.log, "leadership transfer starting")
        [ended] = said(leader.log, "leadership transfer finished")
        assert started == {
            "current_leader_member_id": f"{old:x}",
            "transferee_member_id": f"{new:x}",
        }
        assert ended.keys() == {"old_leader_member_id", "new_leader_member_id", "took"}


@pytest.mark.slow
async def test_every_member_logs_when_an_alarm_is_raised_and_cleared(autojump_clock):
    async with three_members() as cluster:
        leader, _ = await others(cluster)
        for action, words in (("ACTIVATE", "alarm raised"), ("DEACTIVATE", "alarm disarmed")):
            request = pb.AlarmRequest(action=action, memberID=10, alarm=pb.NOSPACE)
            for _ in range(2):  # the second changes nothing
                path = "/etcdserverpb.Maintenance/Alarm"
                await leader.caller.call(path, request, pb.AlarmResponse)
            await cluster.settled()
            for one in cluster.running:
                assert said(one.log, words) == [{"alarm": "NOSPACE", "from": "a"}]


@pytest.mark.slow
async def test_streams_and_peers_are_logged_with_the_lines_that_scripts_wait_for(autojump_clock):
    async with three_members() as cluster:
        leader, [lost, _] = await others(cluster)
        peer = f"{lost.node.member_id:x}"
        await trio.sleep(1)
        await lost.kill()
        await trio.sleep(5)

        def about_peer(message: str) -> list[dict]:
            return [line for line in said(leader.log, message) if line["remote_peer_id"] == peer]

        for verb in ("established", "lost"):
            lines = about_peer(f"{verb} TCP streaming connection with remote peer")
            for role in ("stream_reader_type", "stream_writer_type"):
                kinds = sorted(line[role] for line in lines if role in line)
                assert kinds == ["stream Message", "stream MsgApp v2"]
        assert len(about_peer("added remote peer")) == len(about_peer("started remote peer")) == 1
