"""JSON of an unexpected structure, from an etcd member or from another service at its URL."""

from contextlib import suppress
from types import SimpleNamespace

from tests.wrong_json import wrong_json
from trioetcd.actors.apply.operation import tag_of, wrap
from trioetcd.actors.apply.v2_request import attributes_request
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.raft.types import Entry, Message, MessageType
from trioetcd.server.peer.protocol import HASH_KV, VERSION
from trioetcd.server.peer.rafthttp.messages import without_v2_requests
from trioetcd.server.peer.rafthttp.rpcs import EtcdRPCs, ask_etcd_members
from trioetcd.wire.errors import Refused
from trioetcd.wire.pb import etcdserverpb as pb


def responding(body: bytes) -> SimpleNamespace:
    """A dialer whose requests all get this body."""

    async def request(*_: object) -> SimpleNamespace:
        return SimpleNamespace(status=200, headers={b"x-etcd-cluster-id": b"1"}, body=body)

    return SimpleNamespace(request=request)


async def test_a_malformed_response_fails_only_its_call():
    for body in wrong_json('{"etcdserver": "3.5.1", "header": {"revision": 2}, "hash": 3}'):
        member = EtcdRPCs(responding(body), SimpleNamespace(cluster=()), str, 60)
        with suppress(Refused):
            assert await member.unary(VERSION, b"") in (b"3.5.1", b"")
        with suppress(Refused):
            assert pb.HashKVResponse.FromString(await member.unary(HASH_KV, b"")).hash in (3, 0)


async def test_a_malformed_member_list_counts_as_no_response():
    for body in wrong_json(b"[%b]" % Member(7, ("http://a:2380",), name="a").to_json()):
        found = await ask_etcd_members(responding(body), "", 60)
        assert found is None or all(member.ID == 7 for member in found.members)


def test_malformed_attributes_in_an_entry_do_not_stop_its_conversion():
    request = attributes_request(7, "a", ("http://a:2379",))
    for attributes in wrong_json(request.Val):
        request.Val = attributes.decode()
        entry = Entry(0, 1, 1, wrap(tag_of("v2"), request.SerializeToString(), b""))
        [sent] = without_v2_requests(Message(MessageType.APPEND, 1, entries=[entry])).entries
        assert not pb.InternalRaftRequest.FromString(sent.data).HasField("v2")
