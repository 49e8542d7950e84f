"""Locks and leaderships have one holder at a time, in the order of arrival, with growing tokens."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from math import inf

import trio

from tests.sim.recipes.program import Program
from tests.sim.recipes.store import ahead_of, oldest
from tests.sim.recipes.violations import (
    TwoHolders,
    UnexpectedError,
    UnnoticedLoss,
    WrongLeader,
    WrongToken,
)
from tests.sim.recipes.workloads.base import JobFailed, Workload
from tests.sim.recipes.workloads.exclusion import Exclusion, Holder
from tests.sim.recipes.world import TTL, World
from trioetcd.client import Hold, KeyValue
from trioetcd.errors import MaybeApplied, NotAcquired


class Lock(Workload):
    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self.prefix = name.encode() + b"/"
        self._exclusion = Exclusion(name)
        self._holds: dict[Holder, Hold] = {}

    async def run(self, program: Program) -> None:
        await self.in_bursts(program, partial(self._round, program))

    async def _round(self, program: Program) -> None:
        wait = self.rng.choice((inf, inf, inf, 0.05, 0))
        deadline, revision = trio.current_time() + wait, self.store.revision
        try:
            with self.owning_a_key(self.prefix):
                async with program.client.lock(self.name, ttl=TTL, wait=wait) as hold:
                    holder = await self.hold(program, hold, revision)
                    if self.rng.random() < 0.1:
                        raise JobFailed
            holder.check_normal_exit()
        except NotAcquired as error:
            states = self.store.since(revision, self.prefix)
            had_rival = any(ahead_of(error, state) for state in states)
            if trio.current_time() < deadline or not had_rival:
                raise UnexpectedError(f"lock: {program.name} gave up without cause") from error

    async def hold(self, program: Program, hold: Hold, since: int) -> Holder:
        self.uses += 1
        holder = Holder(program, hold.lease.id, hold.token)
        firsts = filter(None, map(oldest, self.store.since(since, self.prefix)))
        tokens = {first.create_revision for first in firsts if first.key == hold.key}
        if not tokens:
            raise TwoHolders(f"{self.name}: {holder} begins, but its key was never the oldest")
        if hold.token not in tokens:
            raise WrongToken(f"{self.name}: the key of {holder} was created at {tokens}")
        for other, earlier in self._holds.items():
            if earlier.token < hold.token and not earlier.is_lost and not other.is_revoked:
                raise UnnoticedLoss(f"{self.name}: {holder} begins, and {other} is not `is_lost`")
        self._holds[holder] = hold
        await self._exclusion.work(holder)
        return holder


class Leadership(Lock):
    """Candidates reuse one `terms` loop.  One of them leads between bursts, and all observe it."""

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._observed: dict[Program, int] = {}  # the last `mod_revision`
        self._resignations = 0  # that are still to come in this burst
        self._resting: set[bytes] = set()  # keys of leaders; a paused one may have a successor

    async def run(self, program: Program) -> None:
        terms = program.client.terms(self.name, program.name, ttl=TTL)
        async with program.client.observe(self.name) as leaders:
            await program.together(
                partial(self.endlessly, program, partial(self._term, program, terms), 1),
                partial(self.endlessly, program, partial(self._observe, program, leaders), 1),
                partial(self.in_bursts, program, partial(self._ask, program), 1),
            )

    async def _term(self, program: Program, terms) -> None:
        revision = self.store.revision
        with self.through_outages(program, "`terms`"), self.owning_a_key(self.prefix):
            async with await anext(terms) as hold:
                await self.hold(program, hold, revision)
                await self._proclaim(hold)
                if self._resignations:
                    self._resignations -= 1
                    return
                self._resting.add(hold.key)
                await program.in_trio(self.world.next_burst.wait)
                self._resting.remove(hold.key)
                self._resignations = self.rng.randrange(3)

    async def _proclaim(self, hold: Hold) -> None:
        with suppress(MaybeApplied):
            await hold.proclaim(value := self.unique())
            puts = [
                (one.value, one.create_revision, one.lease) for one in self.store.puts(hold.key)
            ]
            if (value, hold.token, hold.lease.id) not in puts:
                raise WrongLeader(f"{value} was proclaimed in term {hold.token}, but see {puts}")

    async def _observe(self, program: Program, leaders) -> None:
        previous = self._observed.setdefault(program, 0)
        with self.through_outages(program, "`observe`"):
            leader = await anext(leaders)
        self._check_leader(program, leader, previous)
        if leader.mod_revision == previous:
            raise WrongLeader(f"{program.name} has observed {leader} twice")
        self._observed[program] = leader.mod_revision

    async def _ask(self, program: Program) -> None:
        revision = self.store.revision
        self._check_leader(program, await program.client.leader(self.name), revision)

    def _check_leader(self, program: Program, told: KeyValue | None, since: int) -> None:
        firsts = map(oldest, self.store.since(since, self.prefix))
        if (told and (told.key, told.value)) not in [
            one and (one.key, one.value) for one in firsts
        ]:
            raise WrongLeader(f"{program.name} was told of {told}, not a leader since {since}")

    def unfinished(self) -> Iterator[str]:
        yield from super().unfinished()
        first = oldest(self.store.now(self.prefix))
        if first is None or first.key not in self._resting:
            yield "no program leads"
            return
        for program, revision in self._observed.items():
            if revision != first.revision:
                yield f"{program.name} has not observed {first}"
