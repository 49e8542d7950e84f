"""What operators do to a cluster, and the mistakes that they make on the way.

After each procedure, all machines of the site must serve.  So a procedure applies only where it
leaves etcd with a quorum, too; `tests/interop/test_procedures.py` runs the main ones on etcd.
A machine that belongs to no site any more is a *stray*.  It keeps running, and may do anything
but disturb a site.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path
from typing import NamedTuple

import trio

from tests.sim.checks.violations import Stall
from tests.sim.cluster import Cluster, until
from tests.sim.damage.images import Image
from tests.sim.operators.site import Machine, Site
from tests.sim.restores import restore_member, snapshot_of
from trioetcd.server.config.node_settings import NodeSettings

MAX_MEMBERS = 4  # of a site; more would only cost time
START_SECONDS = 12.0  # for which the operator waits for a new member


def settings_at(host: str) -> NodeSettings:
    return NodeSettings(
        name=host,
        data_dir=Path("data"),
        peer_urls=(f"http://{host}:2380",),
        client_urls=(f"http://{host}:2379",),
        joinable=True,
        heartbeat_interval=0.25,
    )


def list_each_other(machines: list[Machine]) -> None:
    listed = {one.member.settings.name: (one.listed_url,) for one in machines}
    for machine in machines:
        machine.configure(initial_cluster=listed, join=(), joins=False)


class Operator:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.rng = cluster.generator()
        self._numbers = count(1)
        self.strays: list[Machine] = []

    def new_machine(self) -> Machine:
        settings = settings_at(f"h{next(self._numbers)}")
        return Machine(self._cluster.add(settings), settings.peer_urls[0])

    def _copy_of(self, original: Machine) -> Machine:
        """A new machine with the data directory and the name of another."""
        copy = self.new_machine()
        copy.configure(name=original.member.settings.name)
        copy.id, copy.listed_url = original.id, original.listed_url
        Image.of(original.member).install(copy.member)
        return copy

    def _new_url(self, machine: Machine) -> str:
        return f"http://{machine.member.name}:{3000 + next(self._numbers)}"

    def _chance(self, share: float = 0.5) -> bool:
        return self.rng.random() < share

    def abandon(self, *machines: Machine) -> None:
        for machine in machines:
            machine.member.may_fail = True
            self.strays.append(machine)

    # -- Making a second cluster

    async def clone(self, source: Site, name: str, *, forces: bool, keeps_url: bool) -> Site:
        """Start a copy of a voter's directory.  With `keeps_url`, its settings are copied, too."""
        original = self.rng.choice(source.voters)
        copy = self._copy_of(original)
        site = source.copy(name, [copy])
        if keeps_url:
            copy.configure(peer_urls=original.member.settings.peer_urls)
        if forces:
            await self.start_forced(copy)
            return site
        copy.start()
        if len(source.voters) > 1:
            self.abandon(site.machines.pop())  # it has no quorum
        return site

    async def restore_elsewhere(self, source: Site, name: str, *, keeps_urls: bool) -> Site:
        """Restore a snapshot on new machines.  With `keeps_urls`, they dial the source."""
        site = source.copy(name, [self.new_machine() for _ in source.voters])
        snapshot = await snapshot_of(self._cluster, source.voters[0].member)
        site.attempted |= source.attempted
        for new, old in zip(site.machines, source.voters if keeps_urls else (), strict=False):
            new.listed_url = old.listed_url
            new.configure(name=old.member.settings.name, peer_urls=(old.listed_url,))
        await self._restore(site.machines, snapshot)
        if keeps_urls and len(site.machines) > 1:
            self.abandon(*site.machines)
            site.machines = []
        return site

    async def _restore(self, machines: list[Machine], snapshot: bytes) -> None:
        list_each_other(machines)
        for machine in machines:
            await restore_member(machine.member, snapshot)
        for machine in machines:
            machine.start()

    async def start_forced(self, machine: Machine) -> None:
        machine.configure(force_new_cluster=True)
        machine.start()
        await until(lambda: machine.member.node)
        machine.configure(force_new_cluster=False)

    # -- Restarts and recoveries

    async def restart(self, site: Site) -> None:
        machine = self.rng.choice(site.machines)
        await machine.stop(gracefully=self._chance())
        await trio.sleep(self.rng.uniform(0, 5))
        machine.start()

    async def restart_in_turn(self, site: Site) -> None:
        for machine in self.rng.sample(site.machines, len(site.machines)):
            await machine.stop()
            machine.start()
            await site.check()

    async def wipe(self, site: Site) -> None:
        machine = self.rng.choice(site.voters)
        await machine.stop()
        list_each_other(site.machines)
        machine.configure(joins=True)
        machine.member.replace_disk(machine.member.settings)
        machine.start()

    async def force(self, site: Site) -> None:
        """Continue with one voter.  A former member may start again with its data."""
        survivor = self.rng.choice(site.voters)
        former = [machine for machine in site.machines if machine is not survivor]
        for machine in site.machines:
            await machine.stop(gracefully=False)
        site.machines = [survivor]
        await self.start_forced(survivor)
        if former and self._chance():
            self.abandon(former[0])
            former[0].start()

    async def restore(self, site: Site) -> None:
        snapshot = await snapshot_of(self._cluster, site.voters[0].member)
        for machine in site.machines:
            await machine.stop()
        site.machines = site.voters
        await self._restore(site.machines, snapshot)

    # -- Changes of the members

    async def add(self, site: Site) -> None:
        """etcd's `member add`, of a voter or a learner."""
        new = self.new_machine()
        new.is_voter = len(site.voters) < len(site.machines) or self._chance(0.7)
        fields = {"peerURLs": [new.listed_url], "isLearner": not new.is_voter}
        added = await site.command("MemberAdd", **fields)
        if isinstance(added, Exception):
            await self._follow_advice(site, added)
            added = await site.require("MemberAdd", **fields)
        listed = {one.name or new.member.name: tuple(one.peerURLs) for one in added.members}
        new.configure(initial_cluster=listed, joins=True)
        await self._start_added(site, new)

    async def join(self, site: Site) -> None:
        new = self.new_machine()
        new.configure(join=site.voters[0].member.settings.client_urls, max_learners=2)
        if not _has_right_addresses(site):
            new.start()
            await until(lambda: new.member.node, START_SECONDS / 2)
            await self.correct_address(site)
        await self._start_added(site, new)

    async def _start_added(self, site: Site, new: Machine) -> None:
        """A service manager restarts the member if it exits."""
        is_doomed = not _has_right_addresses(site)  # in etcd, too
        site.machines.append(new)
        with trio.move_on_after(START_SECONDS):
            while new.member.node is None:
                if not new.member.is_up:
                    new.start()
                await trio.sleep(self.rng.uniform(0.1, 0.5))
        if is_doomed:
            self.abandon(*site.machines)
            site.machines = []

    async def remove(self, site: Site) -> None:
        """The machine of the removed member is left as it is."""
        machine = self.rng.choice([one for one in site.machines if [one] != site.voters])
        site.machines.remove(machine)
        self.abandon(machine)
        await site.require("MemberRemove", ID=machine.id)

    # -- Addresses

    async def _follow_advice(self, site: Site, refusal: Exception) -> None:
        if _has_right_addresses(site) or "member update" not in str(refusal):
            raise Stall(f"{site.name} refuses a new member: {refusal}")
        await self.correct_address(site)

    async def correct_address(self, site: Site) -> None:
        """Give a clone a peer URL of its own, in the member list and in its settings."""
        [machine] = site.machines
        url = settings_at(machine.member.name).peer_urls[0]
        result = await site.command("MemberUpdate", ID=machine.id, peerURLs=[url])
        if "--force-new-cluster" in str(result):
            await self.force(site)
        await self._update(site, machine, url)
        if not machine.is_at_listed_url:
            await self.restart(site)

    async def _update(self, site: Site, machine: Machine, url: str) -> None:
        await site.require("MemberUpdate", ID=machine.id, peerURLs=[url])
        machine.listed_url = machine.next_url = url

    async def renumber(self, site: Site) -> None:
        """Update some members or all.  They get their new URLs at whichever restart comes next."""
        count = self.rng.choice((1, len(site.machines), len(site.machines)))
        for machine in self.rng.sample(site.machines, count):
            await self._update(site, machine, self._new_url(machine))
            await trio.sleep(self.rng.uniform(0, 3))
        if self._chance():
            await self.restart_in_turn(site)

    async def mistype_url(self, site: Site) -> None:
        machine = self.rng.choice(site.machines)
        wrong = self.rng.choice(("http://nowhere:2380", f"http://{machine.member.name}:2379"))
        await site.require("MemberUpdate", ID=machine.id, peerURLs=[wrong])
        await trio.sleep(self.rng.uniform(1, 8))
        await site.require("MemberUpdate", ID=machine.id, peerURLs=[machine.listed_url])

    async def move(self, site: Site) -> None:
        """Move a member to a new machine.  The old machine may start again."""
        old = self.rng.choice(site.machines)
        if len(site.voters) > 2 and self._chance():
            await old.stop()
        await self.move_member(site, old)
        if self._chance():
            self.abandon(old)
            old.start()

    async def move_member(self, site: Site, old: Machine) -> Machine:
        new = self.new_machine()
        await site.require("MemberUpdate", ID=old.id, peerURLs=[new.listed_url])
        await trio.sleep(1)
        await old.stop()
        new.configure(name=old.member.settings.name)
        new.id, new.is_voter = old.id, old.is_voter
        Image.of(old.member).install(new.member)
        site.machines[site.machines.index(old)] = new
        new.start()
        return new

    async def break_connections(self, site: Site) -> None:
        """Reload a firewall."""
        one, other = self.rng.sample(site.machines, 2)
        self._cluster.network.disconnect(one.member.name, other.member.name)
        await trio.sleep(2)


def _has_right_addresses(site: Site) -> bool:
    return all(machine.is_at_listed_url for machine in site.machines)


def _is_misplaced_clone(site: Site) -> bool:
    return any(not (one.is_at_listed_url or one.next_url) for one in site.machines)


def _can_grow(site: Site) -> bool:
    is_reachable = _has_right_addresses(site) or _is_misplaced_clone(site)
    return is_reachable and len(site.machines) < MAX_MEMBERS


def _has_several(site: Site) -> bool:
    return len(site.machines) > 1


class Procedure(NamedTuple):
    run: Callable[[Operator, Site], Awaitable[None]]
    applies_to: Callable[[Site], bool] = lambda site: True
    weight: int = 1


PROCEDURES = {
    "restart": Procedure(Operator.restart, weight=3),
    "restart-in-turn": Procedure(Operator.restart_in_turn, _has_several),
    "wipe": Procedure(Operator.wipe, lambda at: len(at.voters) > 2 and _has_right_addresses(at)),
    "force": Procedure(Operator.force),
    "restore": Procedure(Operator.restore, _has_right_addresses),
    "add": Procedure(Operator.add, _can_grow, 4),
    "join": Procedure(Operator.join, lambda at: _can_grow(at) and at.voters == at.machines, 3),
    "remove": Procedure(Operator.remove, _has_several),
    "correct-address": Procedure(Operator.correct_address, _is_misplaced_clone),
    "renumber": Procedure(Operator.renumber, lambda at: not _is_misplaced_clone(at), 3),
    "mistype-url": Procedure(Operator.mistype_url, _has_several),
    "move": Procedure(Operator.move, lambda at: not _is_misplaced_clone(at)),
    "break-connections": Procedure(Operator.break_connections, _has_several),
}
