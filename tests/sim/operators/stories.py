"""Helpers for fixed stories, which use the simulated operator without its random choices."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import Any

import trio

from tests.sim.checks.violations import Divergence, Violation
from tests.sim.damage.images import Image
from tests.sim.operators.procedures import Operator
from tests.sim.operators.simulation import run_production
from tests.sim.operators.site import Machine, Site
from trioetcd.server.healing.decision import rules
from trioetcd.server.healing.decision.verdict import Action
from trioetcd.wire.support.tasks import background_tasks


def run_story(play: Callable[[Operator, Site], Awaitable[None]], members: int) -> None:
    run_production(1, members, play)


def keep_watching(site: Site) -> AbstractAsyncContextManager[trio.Nursery]:
    return background_tasks(site.watch)


async def grow(operator: Operator, site: Site, count: int, **settings: Any) -> list[Machine]:
    """Let members join, and return them."""
    added = [operator.new_machine() for _ in range(count)]
    for machine in added:
        machine.configure(join=site.machines[0].member.settings.client_urls, **settings)
        machine.is_voter = not machine.member.settings.replica
        machine.start()
        site.machines.append(machine)
        await site.check()
    return added


async def stop(*machines: Machine) -> None:
    for machine in machines:
        await machine.stop(gracefully=False)


async def roll_back(copies: Mapping[Machine, Image]) -> None:
    """Stop the machines, and replace their whole volumes."""
    await stop(*copies)
    for machine, copy in copies.items():
        copy.install(machine.member)


async def raise_term(site: Site, machines: list[Machine], elections: int) -> None:
    for _ in range(elections):
        await stop(*machines)
        for machine in machines:
            machine.start()
        await site.require_write(machines[0])


def cut(site: Site, side: list[Machine], other: list[Machine]) -> None:
    site.cluster.network.cut(*([one.member.name for one in group] for group in (side, other)))


async def wipe(machine: Machine) -> None:
    await roll_back({machine: Image({}, None)})


async def rebuild(operator: Operator, site: Site, added: int) -> tuple[Site, list[Machine]]:
    """Grow a single member to three, and then begin anew on it with `added` new machines.

    Returns the new cluster, and the two old machines, which are stopped.
    """
    [first], old = site.voters, await grow(operator, site, 2)
    await stop(*old)
    await wipe(first)
    first.start()
    rebuilt = Site("rebuilt", site.cluster, [first])
    await rebuilt.check()
    await grow(operator, rebuilt, added)
    return rebuilt, old


async def expect_no_write(site: Site, machine: Machine, loss: type[Violation]) -> None:
    await trio.sleep(15)
    site.attempted.add(b"apart")  # a put that times out may be applied later
    if not isinstance(await site.call(machine, "KV/Put", key=b"apart"), Exception):
        raise loss(f"{machine.member.name} accepts a write")


async def roll_back_before_growth(operator, site) -> tuple[Site, list[Machine]]:
    """Return the rolled-back members, and two later ones with a high term.  All are stopped."""
    copies = {one: Image.of(one.member) for one in site.machines}
    earlier = site.copy("rolled back", [*copies])
    later = await grow(operator, site, 2)
    await raise_term(site, site.machines, 5)
    await stop(*later)
    await roll_back(copies)
    operator.abandon(*later)
    return earlier, later


async def expect_own_log(site: Site, machine: Machine) -> None:
    """Without a quorum of its own, the machine must not follow a leader of the later members."""
    core = machine.member.node.parts.core
    await trio.sleep(3)
    for _ in range(15):
        await trio.sleep(1)
        if core.leader not in (0, *(one.id for one in site.machines)) or not machine.member.is_up:
            raise Divergence(f"{machine.member.name} takes entries from another log")


async def refused_clone(operator: Operator, original: Machine, *, keeps_url=False) -> Machine:
    """Start a copy of a running member's directory, and wait until the others have refused it."""
    clone = operator.copy_of(original)
    if keeps_url:
        clone.configure(peer_urls=original.member.settings.peer_urls)
    clone.start()
    await trio.sleep(3)
    return clone


def without(name: str, otherwise: Action | None):
    """Return the rules for peers with one of them switched off."""

    def weakened(rule):
        def judge(own, peer):
            verdict = rule(own, peer)
            if verdict is None or verdict.rule != name:
                return verdict
            return replace(verdict, action=otherwise or Action.ACCEPT)

        return judge

    return tuple((occasions, weakened(rule)) for occasions, rule in rules.RULES)
