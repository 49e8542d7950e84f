"""A watch ends with its permission at a replica, and at a follower that installs a snapshot."""

from contextlib import AsyncExitStack

import pytest
import trio

from tests.server.api.authentic import done, enable, log_in, people
from tests.server.api.watch_calls import CANCELED, watching
from tests.server.node.caller import Caller
from tests.sim.cluster import Cluster, until
from tests.sim.replicas import SHORT_LOG, replicas, run_scenario
from trioetcd.wire.errors import Status

pytestmark = pytest.mark.slow
CHANGES = {
    "revoke": [("UserRevokeRole", {"name": "alice", "role": "r"})],
    "replace": [
        ("UserDelete", {"name": "alice"}),
        ("UserAdd", {"name": "alice", "password": "another"}),
        ("UserGrantRole", {"user": "alice", "role": "r"}),
    ],
    "enable": [],
}


@pytest.mark.parametrize(
    ("change", "by_snapshot"), [("revoke", False), *((change, True) for change in CHANGES)]
)
def test_another_member_ends_a_watch_before_any_later_change(change: str, by_snapshot: bool):
    async def play(cluster: Cluster) -> None:
        leader = await cluster.leader()
        if by_snapshot:
            member = next(one for one in cluster.members if one is not leader)
        else:
            [member] = await replicas(cluster, "r1")
        await (people if change == "enable" else enable)(Caller(leader.node))
        await trio.sleep(1)
        async with AsyncExitStack() as stack:
            if change == "enable":
                lost, kept = await stack.enter_async_context(watching(Caller(member.node))), None
            else:
                callers = [await log_in(member.node, name) for name in ("alice", "root")]
                lost, kept = [await stack.enter_async_context(watching(one)) for one in callers]
            installs = []
            hub = member.node.parts.hub
            replace_store = hub.store_replaced
            hub.store_replaced = lambda store: installs.append(replace_store(store))
            if by_snapshot:
                cluster.network.cut([member.name], [one.name for one in cluster.members])
                await trio.sleep(30)  # until the connections have closed
            if change == "enable":
                await done(Caller(leader.node), "AuthEnable")
            root = await log_in(leader.node, "root")
            for name, fields in CHANGES[change]:
                await done(root, name, **fields)
            await root.put(b"a", b"secret")
            for _ in range(3 * SHORT_LOG.snapshot_count):
                await root.put(b"other")
            await trio.sleep(5)
            cluster.network.heal()
            await until(
                lambda: member.node.parts.store.revision == leader.node.parts.store.revision
            )
            assert bool(installs) == by_snapshot
            assert await lost.lines() == ([CANCELED] if change == "revoke" else [])
            assert change == "revoke" or lost.error.status is Status.UNAVAILABLE
            assert kept is None or await kept.lines() == ["#0 +a=secret@2"]

    run_scenario(play, 3 if by_snapshot else 1, retention=SHORT_LOG)
