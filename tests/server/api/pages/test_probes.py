"""/livez and /readyz."""

import pytest
import trio

from tests.seams import open_node
from tests.server.node.caller import Caller
from tests.server.peer.cluster import three_members
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.pb import etcdserverpb

LIVE = b"[+]serializable_read ok\nok\n"
READY = b"[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n"


async def page(node: RunningNode, target: str, method: str = "GET") -> tuple[int, bytes]:
    response = await node.web.handle(HTTPRequest(method, target))
    return response.status, response.body


@pytest.mark.parametrize(
    ("target", "body"),
    [
        ("/livez", b"ok\n"),
        ("/readyz", b"ok\n"),
        ("/livez?verbose", LIVE),
        ("/livez?verbose&exclude=serializable_read", b"ok\n"),
        ("/livez/serializable_read?verbose&exclude=serializable_read", LIVE),
        ("/readyz?verbose", READY + b"[+]non_learner ok\nok\n"),
        ("/readyz?verbose&exclude=non_learner&exclude=unknown", READY + b"ok\n"),
        ("/readyz/linearizable_read", b"ok\n"),
        ("/readyz/linearizable_read?verbose", b"[+]linearizable_read ok\nok\n"),
    ],
)
async def test_a_healthy_member_passes_all_probes(target: str, body: bytes):
    async with open_node(NodeSettings()) as node:
        assert await page(node, target) == (200, body)
        assert (await page(node, target, "POST"))[0] == 405


async def test_an_unknown_check_is_not_found():
    async with open_node(NodeSettings()) as node:
        assert (await page(node, "/livez/linearizable_read"))[0] == 404


async def test_corruption_makes_a_member_unready_but_alive():
    async with open_node(NodeSettings()) as node:
        alarm = etcdserverpb.AlarmRequest(action="ACTIVATE", memberID=7, alarm="CORRUPT")
        path = "/etcdserverpb.Maintenance/Alarm"
        await Caller(node).call(path, alarm, etcdserverpb.AlarmResponse)
        status, body = await page(node, "/readyz")
        assert status == 503
        assert body.startswith(b"[-]data_corruption failed: alarm activated: CORRUPT\n[+]")
        assert await page(node, "/readyz?exclude=data_corruption") == (200, b"ok\n")
        assert await page(node, "/livez") == (200, b"ok\n")
        assert node.web.probes.outcomes["readyz", "data_corruption", False] == 1


async def test_a_lack_of_authentication_makes_a_member_unready_and_is_no_corruption():
    async with open_node(NodeSettings()) as node:
        node.parts.client_refusal.note_open_cluster("the cluster is open")
        status, body = await page(node, "/readyz")
        assert status == 503
        assert body.startswith(b"[+]data_corruption ok\n")


@pytest.mark.slow
async def test_a_member_without_a_majority_is_alive_and_not_ready(autojump_clock):
    async with three_members() as cluster:
        leader = await cluster.leader()
        for one in cluster.running:
            if one is not leader:
                await one.kill()
        await trio.sleep(5)
        node = leader.node
        status, body = await page(node, "/readyz")
        assert status == 503
        assert b"[-]linearizable_read failed: etcdserver: no leader\n" in body
        assert await page(node, "/livez") == (200, b"ok\n")
