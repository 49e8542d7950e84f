"""Liveness while faults persist: a majority that is connected, intact and able to write serves.

Ending all faults hides a cluster that waits for something it should not need.  So this check ends
only the faults that disable a random majority, and makes all other faults permanent.  The idea is
that of TigerBeetle's liveness mode.
"""

from functools import partial

import trio

from tests.sim.checks.history import Put
from tests.sim.checks.violations import Stall
from tests.sim.cluster import Cluster, until
from tests.sim.faults import processes
from tests.sim.faults.injector import FaultInjector
from tests.sim.member import FaultyMember
from tests.sim.workloads.client import Client
from trioetcd.wire.support.tasks import background_tasks

COMMIT_TIMEOUTS = 30  # election timeouts within which writes must commit
STEADY_SECONDS = 10.0  # for which a leader with a slow disk must stay in office
WRITE_SECONDS = 0.7  # between the writes through one member


async def check_availability(cluster: Cluster, injector: FaultInjector) -> None:
    """Raises Violation."""
    rng = cluster.generator()
    intact = [one for one in cluster.voters if one is not injector.without_data]
    majority = rng.sample(intact, len(cluster.voters) // 2 + 1)
    cluster.trace.note("world", f"spares {[one.name for one in majority]}")
    injector.spare(majority)
    if injector.active and rng.random() < 0.5:  # so that each member of the majority is needed
        for member in cluster.voters:
            if member not in majority:
                injector.begin("minority-down", partial(processes.kill, among=[member]))
        await injector.until_in_place()
    async with background_tasks() as nursery:
        waiting = list(majority)
        for member in majority:
            nursery.start_soon(_keep_writing, cluster, member, waiting)

        def have_committed() -> bool:
            """A leader outside the majority may reach only some of its members."""
            leaders = [one for one in cluster.leaders if one in majority]
            return not waiting or (len(waiting) < len(majority) and not leaders)

        bound = COMMIT_TIMEOUTS * majority[0].settings.election_timeout
        await until(have_committed, bound)
        if not have_committed():
            raise Stall(
                f"no write commits through {[one.name for one in waiting]} for {bound} s "
                f"during {[fault.name for fault in injector.active]}"
            )
        for leader in cluster.leaders:
            if leader in majority and leader.sync_seconds and _is_unchallenged(leader, injector):
                await _check_leader_stays(leader)


async def _keep_writing(
    cluster: Cluster, member: FaultyMember, waiting: list[FaultyMember]
) -> None:
    """Write through a member until cancelled, and remove it from `waiting` after a success."""

    async def write(client: Client) -> None:
        value = client.short_value()
        operation = await client.do(Put(b"probe/" + value, value))
        if operation is not None and operation.is_known and member in waiting:
            waiting.remove(member)

    async with cluster.new_client(member) as client, trio.open_nursery() as nursery:
        client.patience = (member.settings.request_timeout,)
        while True:
            nursery.start_soon(write, client)
            await trio.sleep(WRITE_SECONDS * member.settings.election_timeout)


def _is_unchallenged(leader: FaultyMember, injector: FaultInjector) -> bool:
    """Whether no member can come back with a later term, which rightly causes an election."""
    term = leader.node.parts.raft.status.term
    running = [one for one in injector.cluster.voters if one.is_up or one not in injector.held]
    agree = all(one.node and one.node.parts.raft.status.term == term for one in running)
    return agree and leader.settings.pre_vote


async def _check_leader_stays(leader: FaultyMember) -> None:
    raft, seconds = leader.node.parts.raft, leader.sync_seconds
    term = raft.status.term
    await trio.sleep(STEADY_SECONDS * min(1.0, 2 * seconds))
    if raft.status.term != term or not raft.status.is_leader:
        raise Stall(f"syncs of {seconds} s have cost {leader.name} the leadership")
