"""Begins and ends the faults of a simulation, and counts those that took effect.

A kind of fault is an async function.  It causes the fault, awaits `Fault.last`, and undoes the
fault.  Faults may overlap and affect any number of members, except that only one member at a time
is without its data.
"""

import math
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from contextlib import asynccontextmanager
from itertools import permutations
from typing import NamedTuple

import trio

from tests.sim.checks.violations import Stall
from tests.sim.cluster import Cluster, until
from tests.sim.member import FaultyMember

WARNING_SECONDS = 0.02  # at most, between `imminent` and the fault
RENEW_SECONDS = 0.5
RESTART_SECONDS = 1.0  # within which a member that has exited is started again
SETUP_SECONDS = 60.0  # at most, for all the steps that cause a fault
STEP_SECONDS = 4.0  # for which a fault of several steps waits for the cluster
LEADER_CHANCE = 0.25  # that a fault goes for a leader, instead of any member
LASTING = 0.3  # the share of faults that do not end by themselves


class Kind(NamedTuple):
    """A kind of fault, and the clusters that it applies to."""

    cause: Callable[[Fault], Awaitable[None]]
    voters: int = 1  # at least
    needs: str = ""  # a feature
    excludes: str = ""  # a feature
    aimed: int = 0  # its weight among the faults that wait for the worst moment; 0: it does not
    favours: tuple[str, ...] = ()  # features with which an aimed fault reaches further code
    favoured_share: float = 0.0  # of its seeds that get all of these features

    def applies_to(self, voters: int, features: Collection[str]) -> bool:
        has_feature = not self.needs or self.needs in features
        return voters >= self.voters and has_feature and self.excludes not in features


class NoVictim(Exception):
    """No member can have this fault at the moment."""


class Fault:
    """One occurrence of a fault."""

    def __init__(self, name: str, injector: FaultInjector) -> None:
        self.name = name
        self.injector = injector
        self.cluster = injector.cluster
        self.network = self.cluster.network
        self.rng = self.cluster.generator()
        self.disables: FaultyMember | None = None  # is not expected to serve during the fault
        self.took_effect: Callable[[], bool] = lambda: False
        self.in_place = trio.Event()
        self.over = trio.Event()

    def note(self, what: str) -> None:
        self.cluster.trace.note("fault", f"{self.name}: {what}")

    def choose(self, members: Iterable[FaultyMember] | None = None) -> FaultyMember:
        """Choose one of these members, or of all, that is running.  Raises NoVictim."""
        members = self.cluster.members if members is None else members
        running = [one for one in members if one.is_up and one not in self.injector.held]
        if not running:
            raise NoVictim
        leaders = [one for one in self.cluster.leaders if one in running]
        prefers_leader = leaders and self.rng.random() < LEADER_CHANCE
        member = self.rng.choice(leaders if prefers_leader else running)
        self.note(f"chooses {member.name}")
        return member

    def measure(self, count: Callable[[], int]) -> None:
        """The fault counts as having taken effect if `count` grows before it ends."""
        before = count()
        self.took_effect = lambda: count() > before

    async def last(self, seconds: float, renew: Callable[[], None] = lambda: None) -> None:
        """Wait for the fault's end, which usually comes within `seconds`.

        `renew` is called every RENEW_SECONDS meanwhile.
        """
        self.in_place.set()
        duration = math.inf if self.rng.random() < LASTING else self.rng.triangular(0, seconds, 0)
        end = trio.current_time() + duration
        while not self.over.is_set() and (self.injector.is_persistent or trio.current_time() < end):
            renew()
            with trio.move_on_after(RENEW_SECONDS):
                await self.over.wait()
        self.note("ends")

    async def take_down(
        self, members: Iterable[FaultyMember], crash: Callable[[FaultyMember], None]
    ) -> list[FaultyMember]:
        """Crash members in one instant.  Returns those that no other fault holds, for `start`."""
        free = [member for member in members if member not in self.injector.held]
        self.injector.held += free
        for member in free:
            crash(member)
        for member in free:
            await member.ended()
        return free

    def start(self, members: Iterable[FaultyMember]) -> None:
        """Boot members that this fault has taken down."""
        for member in members:
            self.injector.held.remove(member)
            member.boot()

    @asynccontextmanager
    async def downtime(
        self, member: FaultyMember, take_down: Callable[[], None]
    ) -> AsyncIterator[None]:
        """Take a member down for the block, and start it again afterwards."""
        self.injector.held.append(member)
        take_down()
        with trio.move_on_after(3):  # the fault may need a disk operation that does not come
            await member.ended()
        if member.is_up:
            member.kill()
            await member.ended()
        yield
        self.start([member])


class FaultInjector:
    """Runs faults in a nursery, and restarts members that exit, as a service manager does."""

    def __init__(self, cluster: Cluster, nursery: trio.Nursery) -> None:
        self.cluster = cluster
        self.active: list[Fault] = []
        self.effects: Counter[str] = Counter()  # faults that took effect, by name
        self.held: list[FaultyMember] = []  # that a fault has taken down, and will start again
        self.without_data: FaultyMember | None = None  # until it has recovered or was replaced
        self.is_persistent = False  # faults do not end by themselves
        self.imminent = trio.Event()  # lets clients have calls under way when a fault strikes
        self._nursery = nursery
        for member in cluster.members:
            member.may_exit_on_disk_errors = True
        nursery.start_soon(self._restart_members)

    def begin(self, name: str, cause: Callable[[Fault], Awaitable[None]]) -> None:
        self.active.append(Fault(name, self))
        self._nursery.start_soon(self._run, self.active[-1], cause)

    async def until_in_place(self) -> None:
        """Wait until no fault is going to do further harm."""
        with trio.fail_after(SETUP_SECONDS):
            for fault in list(self.active):
                await fault.in_place.wait()

    def spare(self, members: Collection[FaultyMember]) -> None:
        """Let these members run, write and reach each other.  All other faults stay until `end`.

        The members keep what they have to tolerate: slow syncs, low disk space, slow DNS, and links
        that only one side can dial.
        """
        self.is_persistent = True
        for fault in self.active:
            if fault.disables in members:
                fault.over.set()
        network = self.cluster.network

        def can_dial(source: str, target: str) -> bool:
            return network.can_dial(source, target) and not network.dns.is_stale(source, target)

        for one, other in permutations([member.name for member in members], 2):
            network.change(one, other, network.usual)
            network.heal([(one, other)])
            if not (can_dial(one, other) or can_dial(other, one)):
                network.allow_dialing(one, other)
                network.dns.refresh(one, other)
        network.flush()

    async def end(self, within: float) -> None:
        """End all faults.  Raises Violation unless all members recover in time."""
        await self.until_in_place()
        for fault in self.active:
            fault.over.set()
        self.cluster.network.calm()
        await until(lambda: not self.active, within)
        if self.active:
            names = [fault.name for fault in self.active]
            raise Stall(f"the cluster has not recovered from {names} after {within} s")
        await self.cluster.until_serving(within)

    async def _run(self, fault: Fault, cause: Callable[[Fault], Awaitable[None]]) -> None:
        self.imminent.set()
        self.imminent = trio.Event()
        await trio.sleep(fault.rng.uniform(0, WARNING_SECONDS))
        try:
            await cause(fault)
        except NoVictim:
            fault.note("finds no victim")
        self.effects[fault.name] += fault.took_effect()
        self.active.remove(fault)
        fault.in_place.set()

    async def _restart_members(self) -> None:
        while True:
            await trio.sleep(RESTART_SECONDS)
            self.cluster.check()
            for member in self.cluster.members:
                if not member.is_up and member not in self.held:
                    member.boot()
