"""Operators and tools look in a member's log for what happens to its cluster."""

from pathlib import Path

import pytest

from tests.polling import until
from tests.seams import open_node
from tests.wire.ports import LinesLog
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import ConfChange, ConfChangeType, Role
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.log_messages import ClusterLog


def taken(log: LinesLog) -> list[str]:
    """What was said since the last time."""
    lines, log.lines = log.lines, []
    return [message for _, message, _ in lines]


class NoRows:
    def put(self, bucket: str, key: bytes, value: bytes) -> None: ...

    def delete(self, bucket: str, key: bytes) -> None: ...


def change(kind: ConfChangeType, member: Member, *, is_promote: bool | None = None) -> ConfChange:
    return ConfChange(kind, member.id, member.to_json(is_promote=is_promote))


def test_every_change_of_members_is_one_line():
    membership = Membership(NoRows(), 1, on_change=lambda: news.members_changed())
    log = LinesLog()
    news = ClusterLog(membership, RaftStatus(1), log)
    learner = Member(2, ("http://b:2380",), is_learner=True)
    steps = {
        "added member": change(ConfChangeType.ADD_LEARNER, learner),
        "promote member": change(ConfChangeType.ADD_NODE, learner, is_promote=True),
        "updated member": change(ConfChangeType.UPDATE_NODE, Member(2, ("http://c:2380",))),
        "removed member": change(ConfChangeType.REMOVE_NODE, Member(2)),
    }
    for index, (line, step) in enumerate(steps.items()):
        assert membership.apply_change(step, index) is step
        assert taken(log) == [line]


def test_every_change_of_leader_is_one_line():
    status, log = RaftStatus(1), LinesLog()
    news = ClusterLog(Membership(NoRows(), 1), status, log)
    for status.term, status.leader, status.role in (
        (2, 0, Role.CANDIDATE),
        (2, 1, Role.LEADER),
        (3, 10, Role.FOLLOWER),
        (3, 0, Role.FOLLOWER),
    ):
        news.leader_changed()
    assert taken(log) == [
        "1 is starting a new election at term 1",
        "1 became candidate at term 2",
        "1 became leader at term 2",
        "raft.node: 1 elected leader 1 at term 2",
        "1 became follower at term 3",
        "raft.node: 1 changed leader from 1 to a at term 3",
        "raft.node: 1 lost leader a at term 3",
    ]


@pytest.mark.slow
async def test_a_member_says_who_leads_and_which_version_they_agree_on(tmp_path: Path):
    settings, log = NodeSettings(data_dir=tmp_path / "n.etcd"), LinesLog()
    async with open_node(settings, log=log) as node:
        await until(lambda: node.parts.membership.version, 10, interval=0.01)
        own = f"{node.member_id:x}"
    first = taken(log)
    for line in (
        "added member",
        f"raft.node: {own} elected leader {own} at term 2",
        "set initial cluster version",
        "enabled capabilities for version",
    ):
        assert first.count(line) == 1, line

    async with open_node(settings, log=log):
        again = taken(log)
    for line in (
        "recovered/added member from store",
        "set cluster version from store",
        "enabled capabilities for version",
        f"raft.node: {own} elected leader {own} at term 3",
    ):
        assert again.count(line) == 1, line
