"""Faults that end or pause a member's process, or move the leadership."""

import random
from collections.abc import Callable
from contextlib import suppress

import trio

from tests.sim.faults.injector import RENEW_SECONDS, Fault
from tests.sim.member import FaultyMember
from trioetcd.actors.kernel import ActorStopped
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.tasks import background_tasks

STARVED_SECONDS = (1.0, 1.6)  # for which a starved member waits for the CPU
RUNNING_SECONDS = 0.1  # for which it then runs


async def lose_power(fault: Fault) -> None:
    await _restart(fault, fault.choose(), FaultyMember.lose_power)


async def kill(fault: Fault, among: list[FaultyMember] | None = None) -> None:
    await _restart(fault, fault.choose(among), FaultyMember.kill)


async def stop(fault: Fault) -> None:
    await _restart(fault, fault.choose(), FaultyMember.stop)


async def _restart(
    fault: Fault, member: FaultyMember, take_down: Callable[[FaultyMember], None]
) -> None:
    fault.disables = member
    fault.measure(lambda: member.boots)
    async with fault.downtime(member, lambda: take_down(member)):
        await fault.last(4)


async def lose_power_during_write(fault: Fault) -> None:
    member = fault.disables = fault.choose()
    fault.measure(lambda: member.power_losses)
    async with fault.downtime(member, lambda: member.lose_power_after(fault.rng.randrange(20))):
        await fault.last(3)


async def pause(fault: Fault) -> None:
    """Pause a member unnoticed, or for long enough to depose a leader or let leases expire."""
    member = fault.disables = fault.choose(
        one for one in fault.cluster.members if not one.is_paused
    )
    peers = [*fault.cluster.client_hosts, *(one.name for one in fault.cluster.members)]
    fault.measure(lambda: sum(fault.network.packets[peer, member.name] for peer in peers))
    member.pause(fault.rng.uniform(0, RENEW_SECONDS))
    await fault.last(fault.rng.choice((0.5, 4.0, 12.0)), lambda: member.pause(RENEW_SECONDS))
    await member.resumed()


async def starve(fault: Fault) -> None:
    """Give a member so little CPU that it runs only now and then."""
    member = fault.disables = fault.choose()
    fault.took_effect = lambda: True
    async with background_tasks() as nursery:
        nursery.start_soon(keep_starving, member, fault.rng)
        await fault.last(8)
    await member.resumed()


async def keep_starving(member: FaultyMember, rng: random.Random) -> None:
    while True:
        member.pause(rng.uniform(*STARVED_SECONDS))
        await member.resumed()
        await trio.sleep(RUNNING_SECONDS)


async def move_leader(fault: Fault) -> None:
    parts = fault.choose(fault.cluster.leaders).node.parts
    others = sorted(one.id for one in parts.membership.voters if one.id != parts.member_id)
    fault.measure(lambda: parts.raft.status.term)
    with suppress(EtcdError, ActorStopped), trio.move_on_after(5):
        await parts.raft.transfer_leadership(fault.rng.choice(others))
