"""What stands in a log that members of Go's etcd have written, beside requests of the v3 API."""

import pytest

from trioetcd.actors.apply.applier import DOWNGRADE_VERSION_TEST
from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.apply.v2_request import (
    UnknownEntry,
    attributes_request,
    v2_of,
    version_request,
)
from trioetcd.actors.auth.tokens import NoTokens
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.raft.types import ConfChange, ConfChangeType
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb.varint import encode

MEMBER = Member(0xA, ("http://a:2380",))


@pytest.fixture
def state() -> ReplicatedState:
    made = ReplicatedState(Backend(MemoryEngine()), 1, NoTokens())
    change = ConfChange(ConfChangeType.ADD_NODE, MEMBER.id, MEMBER.to_json())
    made.membership.apply_change(change, 1)
    return made


def bare(request: pb.Request) -> bytes:
    """As etcd 2 wrote it."""
    request.ID = 0x1234_5678_9ABC
    return request.SerializeToString()


def in_field_2(request: pb.Request) -> bytes:
    return wrap(tag_of("v2"), request.SerializeToString(), header_field(7))


@pytest.mark.parametrize("form", [bare, in_field_2])
def test_a_member_says_its_name_and_the_leader_the_version(state: ReplicatedState, form):
    urls = ("http://a:2379", "http://b:2379")
    state.applier.apply(form(attributes_request(MEMBER.id, "first", urls)), 2)
    state.applier.apply(form(version_request("3.4.0")), 3)
    assert state.membership.members[MEMBER.id] == MEMBER.with_attributes("first", urls)
    assert state.membership.version == "3.4.0"


@pytest.mark.parametrize("form", [bare, in_field_2])
@pytest.mark.parametrize("method", ["SYNC", "QGET"])
def test_what_changes_nothing_but_v2_keys_changes_nothing(state: ReplicatedState, form, method):
    assert state.applier.apply(form(pb.Request(Method=method)), 2) == (1, b"")


def test_an_entry_with_which_etcd_tests_itself_asks_for_nothing(state: ReplicatedState):
    entry = encode(DOWNGRADE_VERSION_TEST << 3 | 2) + encode(0)
    assert state.applier.apply(entry, 2) == (1, b"")


@pytest.mark.parametrize(
    "entry",
    [
        bare(pb.Request(Method="PUT", Path="/1/key", Val="v")),
        in_field_2(pb.Request(Method="DELETE", Path="/1/key")),
        encode(4242 << 3 | 2) + encode(0),
        b"\xff\xff\xff",
        wrap(tag_of("put"), b"\x0a\x05cut", header_field(7)),
    ],
    ids=["v2 key", "v2 deletion", "unknown kind", "no request", "broken put"],
)
def test_an_entry_that_is_not_understood_is_never_skipped(state: ReplicatedState, entry: bytes):
    with pytest.raises(UnknownEntry, match="log entry 17 cannot be applied"):
        state.applier.apply(entry, 17)


def test_a_put_is_no_request_of_the_v2_api():
    put = pb.PutRequest(key=b"k", value=b"v").SerializeToString()
    assert v2_of(wrap(tag_of("put"), put, header_field(7))) is None
