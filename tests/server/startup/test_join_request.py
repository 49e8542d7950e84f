"""What a joining member checks before it changes the cluster; see also tests/sim/test_join.py."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from tests.server.startup.member_files import member
from tests.server.startup.storage import situation_of
from trioetcd import NodeSettings
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.server.peer.direct_calls import PeerReport
from trioetcd.server.startup import join_request
from trioetcd.server.startup.survey import Survey
from trioetcd.wire.pb import etcdserverpb

URLS = ("http://new:2380",)
PREDECESSOR = Member(9, URLS, is_learner=True)


class Cluster:
    """Voters, and a learner at the joining member's URL, which a stale member list lacks."""

    def __init__(self, reports: list[PeerReport]) -> None:
        self.reports = {member(number): one for number, one in enumerate(reports, 1)}
        self.changes: list[object] = []

    async def call(self, path, request, response):
        assert response is etcdserverpb.MemberListResponse
        members = [*self.reports, PREDECESSOR] if request.linearizable else self.reports
        return response(members=[one.to_message() for one in members])

    async def ask_reports(self, members, cluster_id):
        return {one: self.reports[one] for one in members}

    async def remove(self, member_id):
        self.changes.append(("remove", member_id))

    async def add(self, *urls, learner, auto_promote):
        self.changes.append(("add", urls))
        return Member(10, urls, learner)


UP, DOWN = PeerReport(connected=frozenset()), PeerReport("no response")
REACHES_PREDECESSOR = PeerReport(connected=frozenset({PREDECESSOR.id}))


@pytest.mark.parametrize(
    ("reports", "joins"),
    [
        ([UP], True),
        ([UP, DOWN], False),
        ([UP, UP, DOWN], True),
        ([UP, UP, DOWN, DOWN], False),
        ([UP, UP, REACHES_PREDECESSOR], False),
    ],
)
async def test_a_join_needs_a_majority_and_a_predecessor_that_is_down(
    reports, joins, autojump_clock, monkeypatch
):
    cluster = Cluster(reports)
    client = SimpleNamespace(cluster=cluster, call=cluster.call)
    monkeypatch.setattr(join_request._Access, "open_client", lambda *_: nullcontext(client))
    settings = NodeSettings(name="new", peer_urls=URLS, join=("http://m1:2379",))
    seams = SimpleNamespace(direct_calls=lambda _: cluster)
    request = join_request.JoinRequest(situation_of(settings, MemoryDisk()), seams, lambda _: None)
    assert (await request.attempt(Survey()) is not None) == joins
    assert cluster.changes == ([("remove", PREDECESSOR.id), ("add", URLS)] if joins else [])
