"""`/readyz?peers`: a new pod is ready only when the cluster can spare the next pod."""

import pytest
import trio

from tests.seams import open_node
from tests.sim.cluster import Cluster, run_scenario
from tests.sim.member import FaultyMember
from trioetcd.server.api.pages.peer_check import PATIENCE_SECONDS, awaited_voters
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.wire.http import HTTPRequest

GATED = "/readyz?peers"


@pytest.mark.parametrize(
    ("reports", "awaited"),
    [
        ({2: {1, 2, 3}, 3: {1, 2, 3}}, set()),
        ({2: {1, 2}}, set()),  # 3 is down
        ({2: {1, 2, 9}}, set()),  # 9 does not vote
        ({2: {1, 2, 3}}, {3}),  # 3 runs, but is not connected to 1
        ({2: {1, 2, 3}, 3: {2, 3}}, {3}),  # 3 cannot send to 1 yet
        ({}, {2, 3}),  # nothing is known
    ],
)
def test_a_voter_is_awaited_if_it_runs_and_lacks_a_connection(reports, awaited):
    assert awaited_voters(1, {1, 2, 3}, reports) == awaited


async def test_a_single_member_waits_for_nothing_and_the_check_is_listed_only_on_request():
    async with open_node(NodeSettings()) as node:
        plain = await node.web.handle(HTTPRequest("GET", "/readyz?verbose"))
        gated = await node.web.handle(HTTPRequest("GET", f"{GATED}&verbose"))
    assert gated.body == plain.body.removesuffix(b"ok\n") + b"[+]peers ok\nok\n"


async def status(member: FaultyMember, target: str) -> int:
    return (await member.node.web.handle(HTTPRequest("GET", target))).status


async def restart(member: FaultyMember) -> None:
    member.kill()
    await member.ended()
    member.boot()
    await trio.sleep(10)


async def restart_without_route(cluster: Cluster) -> tuple[FaultyMember, FaultyMember]:
    """Restart a follower that cannot reach another one, and return both."""
    leader = await cluster.leader()
    new, other, *_ = (one for one in cluster.members if one is not leader)
    cluster.network.block_dialing(new.name, other.name)
    cluster.network.block_dialing(other.name, new.name)
    await restart(new)
    return new, other


@pytest.mark.slow
@pytest.mark.parametrize("members", [3, 5])
def test_a_new_member_waits_until_one_side_can_dial_the_other(members: int):
    async def play(cluster: Cluster) -> None:
        new, other = await restart_without_route(cluster)
        assert (await status(new, "/readyz"), await status(new, GATED)) == (200, 503)
        cluster.network.allow_dialing(new.name, other.name)
        await trio.sleep(10)
        assert await status(new, GATED) == 200

    run_scenario(1, play, members=members)


@pytest.mark.slow
def test_a_lasting_partition_delays_readiness_only_for_a_while():
    async def play(cluster: Cluster) -> None:
        new, _ = await restart_without_route(cluster)
        await trio.sleep(PATIENCE_SECONDS - 20)
        assert await status(new, GATED) == 503
        await trio.sleep(20)
        assert await status(new, GATED) == 200

    run_scenario(1, play)


@pytest.mark.slow
def test_a_peer_that_is_down_or_returns_unreachable_leaves_a_member_ready():
    async def play(cluster: Cluster) -> None:
        leader = await cluster.leader()
        new, dead = (one for one in cluster.members if one is not leader)
        dead.kill()
        await dead.ended()
        await restart(new)
        assert await status(new, GATED) == 200
        cluster.network.cut([new.name], [dead.name])
        dead.boot()
        await trio.sleep(10)
        assert (await status(new, GATED), await status(dead, GATED)) == (200, 503)
        leader.kill()
        await trio.sleep(10)
        assert await status(new, GATED) == 503  # the other checks still apply

    run_scenario(1, play)
