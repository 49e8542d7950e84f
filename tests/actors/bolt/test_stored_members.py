"""The membership in etcd's database counts only together with raft's configuration."""

import pytest

from tests.actors.bolt.files import Bytes, write
from trioetcd.actors.bolt.reader import BoltCorrupt, BoltReader
from trioetcd.actors.bolt.snapshot_contents import stored_members
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.v2_store import V2Store
from trioetcd.actors.raft.types import ConfState

LEARNER = Member(0xA, ("http://a:1",), True)


def database(row: bytes = b"") -> BoltReader:
    members = {b"a": row or LEARNER.to_json()}
    return BoltReader(Bytes(write({b"members": members, b"members_removed": {b"b": b"removed"}})))


def test_a_promotion_that_the_database_lacks_is_added():
    voter = Member(0xA, LEARNER.peer_urls, False)
    assert stored_members(database(), ConfState((0xA,))) == V2Store((voter,), (0xB,), "")


@pytest.mark.parametrize("voters", [(), (0xC,), (0xA, 0xC)])
def test_other_members_than_those_of_raft_are_refused(voters):
    with pytest.raises(BoltCorrupt, match="other members"):
        stored_members(database(), ConfState(voters))


def test_a_malformed_member_is_refused():
    with pytest.raises(BoltCorrupt, match="malformed"):
        stored_members(database(b"{"), ConfState((0xA,)))
