"""What members of etcd 3.4 to 3.7 require of their peers, checked without their binaries.

The test plays member `c`, which runs etcd, next to two trioetcd members.
"""

import errno
import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from tests.polling import until
from tests.server.node.caller import Caller
from tests.server.peer.cluster import PATIENCE, Cluster, Member, three_members
from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.apply.v2_request import attributes_request, version_request
from trioetcd.actors.bolt.snapshot_contents import buckets_for_etcd
from trioetcd.actors.bolt.writer import BoltWriter
from trioetcd.actors.cluster.membership import CLUSTER, DOWNGRADE_KEY, MEMBERS, downgrade_target
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.actors.raft.types import Entry, Message, MessageType, SnapshotMetadata
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.server.node.ports import PEER_KEEP_ALIVE, PEER_LIMITS, Answers, make_port
from trioetcd.server.peer.rafthttp.client import Dialer
from trioetcd.server.peer.rafthttp.messages import snapshot_to_etcd, to_etcd, without_v2_requests
from trioetcd.server.peer.rafthttp.snapshots import SnapshotFiles, v2_store_of
from trioetcd.server.peer.rafthttp.streams import framed
from trioetcd.server.storage.snapshots import BackendSource
from trioetcd.wire.errors import LearnerNotReady
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.http1.client import Response
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import raftpb
from trioetcd.wire.support.log import NullLog


@dataclass
class Etcd:
    """Serves the peer URL of a stopped member, and sends requests in its name."""

    cluster: Cluster
    leader: Member
    id: int
    release: str
    requests: list[HTTPRequest] = field(default_factory=list)
    answers: dict[str, HTTPResponse] = field(default_factory=dict)  # by path

    async def handle(self, request: HTTPRequest) -> HTTPResponse:
        self.requests.append(request)
        if request.path.startswith("/raft/stream/"):
            await trio.sleep_forever()
        version = json.dumps({"etcdserver": self.release}).encode()
        usual = {"/version": HTTPResponse(200, version), "/raft/probing": HTTPResponse(200)}
        return (usual | self.answers).get(request.path) or HTTPResponse(404)

    async def ask(self, method: str, path: str, body: bytes = b"", **changed: str) -> Response:
        headers = {
            "x_server_from": f"{self.id:x}",
            "x_server_version": self.release,
            "x_etcd_cluster_id": f"{self.leader.node.cluster_id:x}",
        } | changed
        fields = tuple((k.replace("_", "-").encode(), v.encode()) for k, v in headers.items())
        [url] = self.leader.settings.peer_urls
        return await Dialer(self.cluster.network, None).request(url, method, path, body, fields)

    @property
    def parts(self):
        return self.leader.node.parts


@asynccontextmanager
async def with_etcd(release: str) -> AsyncIterator[Etcd]:
    async with three_members(bcrypt_cost=4, heartbeat_interval=0.2) as cluster:
        leader = await cluster.leader()
        await until(lambda: leader.node.parts.membership.version == "3.6.0", PATIENCE)
        replaced = next(one for one in cluster.running if one is not leader)
        etcd = Etcd(cluster, leader, replaced.node.member_id, release)
        await replaced.kill()
        [url] = replaced.settings.peer_urls
        listeners = await cluster.network.host(replaced.settings.name).listen(parse_url(url))
        answers = Answers(Registry(), etcd.handle, PEER_LIMITS, PEER_KEEP_ALIVE, cluster.unix)
        await cluster.nursery.start(make_port(listeners, answers, None, NullLog()).run)
        await until(lambda: etcd.parts.links.etcd_members == {etcd.id: release}, PATIENCE)
        yield etcd


@pytest.mark.slow
async def test_refusals_have_the_status_and_text_that_etcd_looks_for(autojump_clock):
    async with with_etcd("3.7.1") as etcd:
        own, hashkv = etcd.leader.node.member_id, "/members/hashkv"
        misaddressed = raftpb.Message(type=8, to=own ^ 1, sender=etcd.id).SerializeToString()
        other = {"x_etcd_cluster_id": "1"}
        for method, path, body, headers, status, text in [
            ("POST", f"/members/promote/{own}", b"", {}, 412, "membership: can only promote a"),
            ("POST", "/members/promote/1", b"", {}, 404, "member not found"),
            ("POST", "/members/promote/x", b"", {}, 404, "not found in cluster"),
            ("GET", f"/members/promote/{own}", b"", {}, 405, "Method Not Allowed"),
            ("POST", "/leases", b"\x08\x07", {}, 404, "lease not found"),
            ("POST", "/leases", b"\xff", {}, 400, "error unmarshalling"),
            ("GET", "/leases", b"", {}, 405, "Method Not Allowed"),
            ("POST", "/leases/internal", b"\x0a\x02\x08\x07", {}, 404, "lease not found"),
            ("POST", "/leases/internal", b"\x0a\x01\xff", {}, 400, "error unmarshalling"),
            ("GET", hashkv, b"{}", other, 412, "cluster ID mismatch"),
            ("GET", hashkv, b'{"revision":9}', {}, 400, "mvcc: required revision is a future"),
            ("GET", hashkv, b'{"revision":[]}', {}, 400, "error unmarshalling"),
            ("GET", hashkv, b'{"revision":1e999}', {}, 400, "error unmarshalling"),
            ("GET", f"/raft/stream/message/{etcd.id:x}", b"", other, 412, "cluster ID mismatch"),
            ("POST", "/raft", misaddressed, {}, 412, "to field mismatch"),  # 403 stops the sender
            ("POST", "/raft/snapshot", b"", other, 412, "cluster ID mismatch"),
        ]:
            answer = await etcd.ask(method, path, body, **headers)
            assert (answer.status, text in answer.body.decode()) == (status, True), (path, answer)
            assert answer.headers[b"x-server-version"] == b"3.6.0"
            assert int(answer.headers[b"x-etcd-cluster-id"], 16) == etcd.leader.node.cluster_id


@pytest.mark.slow
async def test_the_time_to_live_has_a_header(autojump_clock):
    async with with_etcd("3.7.1") as etcd:
        grant = pb.LeaseGrantRequest(ID=7, TTL=600)
        await etcd.leader.caller.call(
            "/etcdserverpb.Lease/LeaseGrant", grant, pb.LeaseGrantResponse
        )
        answer = await etcd.ask("POST", "/leases/internal", b"\x0a\x02\x08\x07")
        left = pb.LeaseTimeToLiveResponse.FromString(answer.body[2:])  # field 1 of the response
        assert (left.HasField("header"), left.ID, left.grantedTTL) == (True, 7, 600)


@pytest.mark.slow
async def test_a_403_for_a_wrong_id_is_not_taken_for_a_removal(autojump_clock):
    async with with_etcd("3.7.1") as etcd:
        etcd.answers["/raft"] = HTTPResponse(403, b"cannot process message to mismatch member")
        await trio.sleep(1)
        assert "/raft" in [request.path for request in etcd.requests]
        assert not etcd.parts.removed.is_set()
        etcd.answers["/raft"] = HTTPResponse(403, b"cannot process message from removed member")
        await until(etcd.parts.removed.is_set, PATIENCE)


async def log_in_as_root(member: Member) -> str:
    for rpc, request in [
        ("UserAdd", pb.AuthUserAddRequest(name="root", password="p")),
        ("UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")),
        ("AuthEnable", pb.AuthEnableRequest()),
        ("Authenticate", pb.AuthenticateRequest(name="root", password="p")),
    ]:
        path = f"/etcdserverpb.Auth/{rpc}"
        response = await member.caller.call(path, request, pb.AuthenticateResponse)
    return response.token


@pytest.mark.slow
@pytest.mark.parametrize(("release", "shift"), [("3.5.1", 0), ("3.6.14", -1), ("3.7.1", -1)])
async def test_simple_tokens_end_in_the_index_that_etcd_expects(
    release: str, shift: int, autojump_clock
):
    async with with_etcd(release) as etcd:
        prefix, index = (await log_in_as_root(etcd.leader)).split(".")
        applied = etcd.parts.rows.applied_index
        assert int(index) == applied + shift
        for given, is_valid in ((applied, True), (applied - 1, True), (applied - 2, False)):
            caller = Caller(etcd.leader.node, {"token": [f"{prefix}.{given}".encode()]})
            path = "/etcdserverpb.Auth/UserList"
            response = await caller.call(path, pb.AuthUserListRequest(), pb.AuthUserListResponse)
            assert (response != "etcdserver: invalid auth token") is is_valid


@pytest.mark.slow
async def test_a_promotion_is_forwarded_with_the_token(
    monkeypatch: pytest.MonkeyPatch, autojump_clock
):
    async with with_etcd("3.6.14") as etcd:
        token = (await log_in_as_root(etcd.leader)).encode()
        etcd.answers["/members/promote/7"] = HTTPResponse(412, LearnerNotReady.text.encode())
        etcd.parts.links.link(etcd.id).active_since = 0.0
        follower = SimpleNamespace(status=SimpleNamespace(is_leader=False, leader=etcd.id))
        monkeypatch.setattr(etcd.leader.node.services.cluster._forwarder, "_raft", follower)
        refusal = await Caller(etcd.leader.node, {"token": [token]}).call(
            "/etcdserverpb.Cluster/MemberPromote",
            pb.MemberPromoteRequest(ID=7),
            pb.MemberPromoteResponse,
        )
        assert refusal == LearnerNotReady.text
        [request] = [one for one in etcd.requests if one.path == "/members/promote/7"]
        assert request.header(b"authorization") == token


async def enable_downgrade(etcd: Etcd, version: str):
    request = pb.DowngradeRequest(action="ENABLE", version=version)
    path = "/etcdserverpb.Maintenance/Downgrade"
    return await etcd.leader.caller.call(path, request, pb.DowngradeResponse)


@pytest.mark.slow
async def test_a_downgrade_lowers_the_version_before_etcd_members_are_replaced(autojump_clock):
    async with with_etcd("3.6.14") as etcd:
        etcd.parts.links.link(etcd.id).active_since = 0.0  # so that its version is known
        await enable_downgrade(etcd, "3.5")
        await until(lambda: etcd.parts.membership.version == "3.5.0", PATIENCE)
        for _ in range(6):  # longer than the leader waits between its checks
            await trio.sleep(1)
            assert etcd.parts.membership.version == "3.5.0"


@pytest.mark.slow
async def test_no_downgrade_to_3_4_is_announced_to_etcd_members(autojump_clock):
    async with with_etcd("3.5.1") as etcd:
        etcd.parts.membership.set_version("3.5.0")
        assert await enable_downgrade(etcd, "3.4") == "etcdserver: invalid downgrade target version"


@pytest.mark.slow
@pytest.mark.parametrize("has_v2_store", [True, False])
async def test_a_snapshot_from_etcd_keeps_the_members_and_the_downgrade(
    monkeypatch: pytest.MonkeyPatch, autojump_clock, has_v2_store: bool
):
    async with with_etcd("3.6.14") as etcd:
        await enable_downgrade(etcd, "3.5")
        parts, kept = etcd.parts, []
        outgoing = await BackendSource(parts.backend).open()
        writer = BoltWriter(lambda: buckets_for_etcd(outgoing))
        list(writer.layout())
        message = Message(MessageType.SNAPSHOT, 1)

        async def body() -> AsyncIterator[bytes]:
            v2_store = v2_store_of(outgoing) if has_v2_store else b""
            yield framed(snapshot_to_etcd(message, outgoing.metadata, v2_store))
            yield b"".join(writer.pages())

        monkeypatch.setattr(parts.rows.engine, "keep", lambda engine, _: kept.append(engine))
        room = parts.disk_space.lack_of_room
        files = SnapshotFiles(parts.seams.disk, "/received", parts.rows, InlineExecutor(), room)
        await files.receive(body())
        assert downgrade_target(kept[0].get(CLUSTER, DOWNGRADE_KEY)) == "3.5.0"
        for bucket in (MEMBERS, CLUSTER):
            assert kept[0].scan(bucket, b"", None, 9) == parts.rows.scan(bucket)


async def test_a_snapshot_that_finds_no_room_for_its_rows_leaves_no_open_file(tmp_path):
    async def body() -> AsyncIterator[bytes]:
        yield framed(snapshot_to_etcd(Message(MessageType.SNAPSHOT, 1), SnapshotMetadata(), b""))

    engine = Mock(**{"receive.side_effect": OSError(errno.ENOSPC, "full")})
    files = SnapshotFiles(
        RealDisk(), str(tmp_path), Mock(engine=engine), InlineExecutor(), lambda *_: ""
    )
    descriptors = len(os.listdir("/dev/fd"))
    with pytest.raises(OSError, match="full"):
        await files.receive(body())
    assert len(os.listdir("/dev/fd")) <= descriptors
    assert not list(tmp_path.iterdir())


def test_v2_requests_in_the_log_are_sent_as_v3_requests():
    attributes = attributes_request(0xA, "name", ("http://a:1",))
    attributes.ID = 9
    put = wrap(tag_of("put"), b"\x0a\x01k", header_field(1))
    datas = [
        attributes.SerializeToString(),  # as etcd 3.4 and 3.5 write it
        wrap(tag_of("v2"), version_request("3.5.0").SerializeToString(), header_field(2)),
        pb.Request(ID=3, Method="QGET").SerializeToString(),  # etcd 3.4's health check
        put,
    ]
    entries = [Entry(0, 1, index, data) for index, data in enumerate(datas)]
    entries.append(Entry(1, 1, 4, datas[0]))  # a change of configuration
    sent = without_v2_requests(Message(MessageType.APPEND, 2, entries=entries)).entries
    first, second = (pb.InternalRaftRequest.FromString(entry.data) for entry in sent[:2])
    assert (first.header.ID, first.cluster_member_attr_set.member_ID) == (9, 0xA)
    assert first.cluster_member_attr_set.member_attributes.client_urls == ["http://a:1"]
    assert (second.HasField("header"), second.cluster_version_set.ver) == (True, "3.5.0")
    assert sent[2:] == [Entry(0, 1, 2, b""), *entries[3:]]


@pytest.mark.parametrize("kind", [MessageType.PROPOSE, MessageType.READ_INDEX])
def test_messages_that_etcd_forwards_have_no_term(kind: MessageType):
    assert to_etcd(Message(kind, 2, 1, term=5)).term == 0


def test_etcd_is_sent_no_proposal_that_is_bound_to_a_term():
    """It would append the proposal in any term, although the proposer may repeat it."""
    assert to_etcd(Message(MessageType.PROPOSE_IN_TERM, 2, 1, term=5)) is None
