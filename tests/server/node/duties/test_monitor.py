"""Whoever is refused for want of space finds the alarm that says so."""

import pytest
import trio

from tests.seams import open_node
from tests.server.node.caller import Caller
from tests.server.peer.cluster import PATIENCE, three_members
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.errors import NoSpace
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.pb import etcdserverpb as pb

LARGE = pb.PutRequest(key=b"a", value=b"x" * 3000)
REFUSED = {
    "KV/Put": (LARGE, pb.PutResponse),
    "KV/Txn": (pb.TxnRequest(success=[pb.RequestOp(request_put=LARGE)]), pb.TxnResponse),
    "Lease/LeaseGrant": (pb.LeaseGrantRequest(TTL=60), pb.LeaseGrantResponse),
}


async def alarms(caller: Caller) -> list[int]:
    answer = await caller.call(
        "/etcdserverpb.Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse
    )
    return [alarm.alarm for alarm in answer.alarms]


async def health(node: RunningNode) -> int:
    return (await node.web.handle(HTTPRequest("GET", "/health", ()))).status


@pytest.mark.parametrize("path", REFUSED)
@pytest.mark.parametrize("asks", ["the alarms", "/health"])
async def test_the_alarm_is_raised_when_the_refusal_comes(path: str, asks: str, autojump_clock):
    quota = 10 if "Lease" in path else 2000
    async with open_node(NodeSettings(quota_bytes=quota)) as node:
        caller = Caller(node)
        assert await health(node) == 200
        assert await caller.call(f"/etcdserverpb.{path}", *REFUSED[path]) == NoSpace.text
        if asks == "/health":
            assert await health(node) == 503
        else:
            assert await alarms(caller) == [pb.NOSPACE]


@pytest.mark.slow
async def test_a_client_of_a_member_without_its_cluster_is_refused_in_the_end(autojump_clock):
    """No alarm can be raised then, and the client is not kept waiting for one."""
    async with three_members(quota_bytes=2000) as cluster:
        one, *others = cluster.running
        for other in others:
            await other.kill()
        with trio.fail_after(PATIENCE):
            assert await one.caller.call("/etcdserverpb.KV/Put", *REFUSED["KV/Put"]) == NoSpace.text


async def test_of_puts_that_come_together_those_that_fit_are_taken(autojump_clock):
    async with open_node(NodeSettings(quota_bytes=10_000)) as node:
        answers = await Caller(node).put_together([*[b"v"] * 7, b"x" * 12_000])
        assert answers == [*range(2, 9), NoSpace.text]
