"""Faults that cost a member its data.  Each lasts until the member has recovered."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager

import trio

from tests.sim.checks.history import Put
from tests.sim.cluster import until
from tests.sim.damage.images import Image
from tests.sim.faults.injector import STEP_SECONDS, Fault, NoVictim
from tests.sim.member import FaultyMember
from tests.sim.workloads.client import KEYS
from tests.sim.workloads.member_replacement import MemberReplacer
from tests.sim.workloads.rpc import ROOT
from trioetcd.actors.backend.buckets import KEY, MEMBERS


@asynccontextmanager
async def _losing_data(fault: Fault, among: Iterable[FaultyMember]) -> AsyncIterator[FaultyMember]:
    """Choose the one member that may be without its data, and wait for its recovery afterwards."""
    if fault.injector.without_data is not None:
        raise NoVictim
    member = fault.injector.without_data = fault.choose(one for one in among if one.is_intact)
    yield member
    fault.in_place.set()
    await until(lambda: member.is_intact, math.inf)
    fault.injector.without_data = None


async def flip_bit(fault: Fault) -> None:
    """Flip a bit in the database of a stopped or a running member.

    A running member would serve a wrong value until it is found, so it gets a row that only a
    startup reads.
    """
    async with _losing_data(fault, fault.cluster.members) as member:
        fault.measure(lambda: member.recoveries)
        node = member.node
        if fault.rng.random() < 0.5:
            async with fault.downtime(member, member.kill):
                member.flip_bit(KEY)
        elif member.flip_bit(MEMBERS):
            node.parts.backend.suspect()
            fault.in_place.set()
            await until(lambda: fault.took_effect() or member.node is not node, math.inf)


async def truncate_log(fault: Fault) -> None:
    """Cut a segment of a member's log short."""
    async with (
        _losing_data(fault, fault.cluster.members) as member,
        fault.downtime(member, member.kill),
    ):
        fault.measure(lambda: member.recoveries)
        path = fault.rng.choice(sorted(one for one in member.disk._files if one.endswith(".wal")))
        written = member.disk.peek(path).rstrip(b"\0")
        size = int(fault.rng.random() * len(written))
        fault.note(f"cuts {path} from {len(written)} to {size} bytes")
        member.disk.poke(path, written[:size])
        member.logs_lost += 1


async def wipe(fault: Fault) -> None:
    async with (
        _losing_data(fault, fault.cluster.voters) as member,
        fault.downtime(member, member.lose_power),
    ):
        fault.measure(lambda: member.recoveries)
        member.replace_disk(member.settings)


async def bring_back_old_volume(fault: Fault) -> None:
    """Let a member recover on an empty volume, and then give it the old volume again."""
    async with _losing_data(fault, fault.cluster.voters) as member:
        async with fault.downtime(member, member.kill):
            old = Image.of(member)
            member.replace_disk(member.settings)
        await until(lambda: member.is_intact, STEP_SECONDS)
        if member.is_intact:
            await _swap_volume(fault, member, old)


async def _swap_volume(fault: Fault, member: FaultyMember, old: Image) -> None:
    """Swap at the worst moment: the member restarts with only those that have missed a write."""
    cluster = fault.cluster
    others = [one for one in cluster.voters if one is not member]
    fault.rng.shuffle(others)
    behind, current = others[::2], others[1::2]

    async def kill(members: list[FaultyMember], downtimes: AsyncExitStack) -> None:
        for one in members:
            if one not in fault.injector.held:
                await downtimes.enter_async_context(fault.downtime(one, one.kill))

    async with AsyncExitStack() as started_last:
        async with AsyncExitStack() as started_first:
            await kill(behind, started_first)
            async with cluster.new_client(member) as client:
                with trio.move_on_after(STEP_SECONDS):
                    await client.do(Put(KEYS[0], client.value()))
            await kill(current, started_last)
            await kill([member], started_first)
            if not member.is_up:
                fault.note(f"gives {member.name} its old volume")
                old.install(member)
                fault.took_effect = lambda: True
        await trio.sleep(STEP_SECONDS)


async def replace_member(fault: Fault) -> None:
    cluster, held = fault.cluster, fault.injector.held
    operator = MemberReplacer(
        cluster.members, cluster.network, fault.rng, cluster.trace, cluster.user and ROOT
    )
    async with _losing_data(fault, cluster.members) as member:
        fault.measure(lambda: member.boots)
        fault.in_place.set()
        held.append(member)
        await operator.replace(member, lambda: held.remove(member))
        # A voter that has not stored the change does not count on the new member.
        index = max(one.node.parts.rows.applied_index for one in cluster.serving)
        await until(lambda: all(one.has_stored(index) for one in cluster.voters), math.inf)
