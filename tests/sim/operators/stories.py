"""Helpers for fixed stories, which use the simulated operator without its random choices."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any

import trio

from tests.sim.damage.images import Image
from tests.sim.operators.procedures import Operator
from tests.sim.operators.simulation import run_production
from tests.sim.operators.site import Machine, Site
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
