"""Faults that strike at the worst moment: just after a commit, an acknowledgement or a vote.

Each of them also arranges what follows, so that a member which has lost something gets the chance
to decide the history.
"""

from itertools import cycle, permutations, product

import trio

from tests.sim.checks.history import Put
from tests.sim.cluster import at_once
from tests.sim.faults.injector import STEP_SECONDS, Fault
from tests.sim.member import FaultyMember
from tests.sim.workloads.client import KEYS
from tests.sim.workloads.probes import write_through
from trioetcd.testing.network import Route
from trioetcd.wire.support.tasks import background_tasks

SYNC_SECONDS = (0.02, 0.06, 0.2)  # slow enough for other members to get ahead
PAUSE_SECONDS = 0.1  # by which a pause is prolonged at a time
MISSED_WRITES = 14  # more than a short log keeps, and than a new leader usually appends
DELAY_SECONDS, OVERTAKING_WRITES = 0.15, 5
HUNG_CHANCE, HUNG_SECONDS = 0.2, (2.5, 3.5)  # longer than the election of a successor
CRASHES = (FaultyMember.lose_power, FaultyMember.kill)


async def lose_power_together(fault: Fault) -> None:
    """Cut the power of all voters at an acknowledgement.  The slowest majority returns first."""
    cluster, rng = fault.cluster, fault.rng
    await _leader(fault)
    voters = rng.sample(cluster.voters, len(cluster.voters))
    minority = (len(voters) - 1) // 2
    fast, slow = voters[:minority], voters[minority:]
    for member in slow:
        member.slow_disk(rng.choice(SYNC_SECONDS))
    is_written = await write_through(cluster, fast or slow, rng.randint(2, 4), STEP_SECONDS)
    fault.took_effect = lambda: is_written
    for member in slow:
        member.slow_disk(0.0)
    down = await fault.take_down(voters, FaultyMember.lose_power)
    fault.start([member for member in down if member in slow])
    await write_through(cluster, slow, 1, STEP_SECONDS)
    fault.start([member for member in down if member in fast])


async def depose_leader(fault: Fault) -> None:
    """Cut a leader off just after a commit, with a minority and the replicas, but not its clients.

    It appends entries that can never be committed.  When it returns with them, its successor may
    just have crashed, and their sync may still be under way.
    """
    cluster, rng, network = fault.cluster, fault.rng, fault.network
    leader = await _leader(fault)
    others = [member for member in cluster.voters if member is not leader]
    majority = rng.sample(others, len(cluster.voters) // 2 + 1)
    inside = [member.name for member in cluster.members if member not in majority]
    outside, status = [member.name for member in majority], leader.node.parts.raft.status
    successor_crashes = rng.random() < 0.4
    async with cluster.new_client(leader, patient=True) as client, background_tasks() as nursery:
        index = status.commit_index
        nursery.start_soon(client.write_until_acknowledged)
        await at_once(lambda: status.commit_index > index, STEP_SECONDS)
        fault.note(f"cuts {inside} from {outside}")
        network.cut(inside, outside)
        if rng.random() < HUNG_CHANCE:
            leader.hang_disk(rng.uniform(*HUNG_SECONDS))
        for _ in range(MISSED_WRITES if successor_crashes else 2):
            nursery.start_soon(client.do, Put(rng.choice(KEYS), client.short_value()))
        await _elect_successor(fault, leader, majority)
        if successor_crashes or rng.random() < 0.5:
            for route in product(inside, outside):
                network.disconnect(*route)  # or the messages would only be delayed
        crashing = [one for one in cluster.leaders if successor_crashes and one in majority]
        down = await fault.take_down(crashing, FaultyMember.kill)
        network.heal(_routes(fault))
        await write_through(cluster, [leader], 1, STEP_SECONDS)
    fault.start(down)


async def _elect_successor(
    fault: Fault, leader: FaultyMember, majority: list[FaultyMember]
) -> None:
    """Wait until a new leader commits.  If the old one is paused meanwhile, it still leads then."""
    cluster = fault.cluster
    for member, seconds in zip(majority, cycle(SYNC_SECONDS[:2])):
        member.slow_disk(seconds)  # the successor takes a while to commit
    async with background_tasks() as nursery:
        if fault.rng.random() < 0.6:
            nursery.start_soon(_keep_paused, leader)
        await at_once(lambda: any(one in majority for one in cluster.leaders), STEP_SECONDS)
        is_deposed = await write_through(cluster, majority[:1], 1, STEP_SECONDS)
    fault.took_effect = lambda: is_deposed
    await trio.sleep(fault.rng.uniform(0, 4 * PAUSE_SECONDS))
    for member in majority:
        member.slow_disk(0.0)


async def _keep_paused(member: FaultyMember) -> None:
    await trio.sleep(PAUSE_SECONDS / 2)  # it responds to the last write, and appends others
    while True:
        member.pause(PAUSE_SECONDS)
        await trio.sleep(PAUSE_SECONDS)


async def disturb_election(fault: Fault) -> None:
    """Restart the leader, let candidates collide, and restart members that have just voted."""
    cluster, rng, network = fault.cluster, fault.rng, fault.network
    leader = await _leader(fault)
    term, slow = leader.node.parts.core.term, Route(delay=rng.choice((0.01, 0.1, 0.2)))
    for route in _routes(fault):
        network.change(*route, slow)
    for member in cluster.voters:
        member.slow_disk(rng.choice(SYNC_SECONDS))
    await write_through(cluster, [leader], 2, rng.uniform(0, 6 * slow.delay + 0.2))
    down = await fault.take_down([leader], FaultyMember.kill)

    def successors() -> list[FaultyMember]:
        return [one for one in cluster.leaders if one.node.parts.core.term > term]

    await at_once(successors, STEP_SECONDS)
    if successors():
        fault.took_effect = lambda: True
        await trio.sleep(rng.choice((0.0, rng.uniform(0, 4 * slow.delay + 0.2))))
    for route in _routes(fault):
        network.change(*route, network.usual)
    for member in cluster.voters:
        member.slow_disk(0.0)
    victims = [member for member in cluster.voters if rng.random() < 0.6]
    fault.start(down + await fault.take_down(victims, rng.choice(CRASHES)))


async def leave_behind(fault: Fault) -> None:
    """Let a follower miss many writes.  When it catches up, it or its leader may crash."""
    cluster, rng = fault.cluster, fault.rng
    leader = await _leader(fault)
    member = fault.choose(one for one in cluster.serving if one is not leader)
    log = member.node.parts.core.log
    await _delay_responses(fault, leader, member)
    fault.network.cut([member.name], [one.name for one in cluster.members])
    fault.network.disconnect(leader.name, member.name)  # or the entries would only be delayed
    is_behind = await write_through(cluster, [leader], MISSED_WRITES, STEP_SECONDS)
    fault.took_effect = lambda: is_behind
    fault.network.heal(_routes(fault))
    victim, last = rng.choice((None, member, leader)), log.last_index
    if victim is member:
        await at_once(lambda: log.last_index > last, STEP_SECONDS)
        await trio.sleep(rng.uniform(0, 0.02))
    if victim is not None:
        fault.start(await fault.take_down([victim], rng.choice(CRASHES)))


async def _delay_responses(fault: Fault, leader: FaultyMember, follower: FaultyMember) -> None:
    """Let writes overtake the read indexes that are on their way to a follower."""
    fault.network.change(leader.name, follower.name, Route(delay=DELAY_SECONDS))
    await write_through(fault.cluster, [leader], OVERTAKING_WRITES, STEP_SECONDS)
    await trio.sleep(2 * DELAY_SECONDS)
    fault.network.change(leader.name, follower.name, fault.network.usual)


async def _leader(fault: Fault) -> FaultyMember:
    """Wait for a leader.  Raises NoVictim."""
    await at_once(lambda: fault.cluster.leaders, STEP_SECONDS)
    return fault.choose(fault.cluster.leaders)


def _routes(fault: Fault) -> list[tuple[str, str]]:
    return list(permutations([member.name for member in fault.cluster.members], 2))
