"""Semaphores and read-write locks admit holders in the order of arrival, and never too many."""

from abc import abstractmethod
from contextlib import AbstractAsyncContextManager
from functools import partial
from math import inf

import trio

from tests.sim.recipes.program import Program, Trouble
from tests.sim.recipes.store import State, ahead_of
from tests.sim.recipes.violations import Stuck, TwoHolders, UnexpectedError, WrongToken
from tests.sim.recipes.workloads.base import JobFailed, Workload
from tests.sim.recipes.workloads.exclusion import Holder, work
from tests.sim.recipes.world import TTL, World
from trioetcd.client import Hold
from trioetcd.errors import NotAcquired

WAKE_SECONDS = 1.0  # within which a waiter enters once it is its turn, if there is no trouble
type Block = AbstractAsyncContextManager[Hold]


class SharedLock(Workload):
    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self.prefix = name.encode() + b"/"
        self._inside: dict[Holder, Hold] = {}
        self._entered: set[bytes] = set()

    @abstractmethod
    def block(self, program: Program, wait: float) -> tuple[Block, bytes]:
        """A block, and a key of the kind that it would create."""

    @abstractmethod
    def may_hold_together(self, keys: list[bytes]) -> bool: ...

    async def run(self, program: Program) -> None:
        await self.in_bursts(program, partial(self._round, program), 2)

    async def _round(self, program: Program) -> None:
        wait = self.rng.choice((inf, inf, inf, 0.05, 0))
        deadline, revision = trio.current_time() + wait, self.store.revision
        try:
            with self.owning_a_key(self.prefix):
                block, own = self.block(program, wait)
                async with block as hold:
                    await self._hold(program, hold, revision)
        except NotAcquired as error:
            states = self.store.since(revision, self.prefix)
            had_room = all(self.may_hold_together([*ahead_of(error, one), own]) for one in states)
            if trio.current_time() < deadline or had_room:
                raise UnexpectedError(f"{self.name}: {program.name} gave up too soon") from error

    async def _hold(self, program: Program, hold: Hold, since: int) -> None:
        self.uses += 1
        holder = Holder(program, hold.lease.id, hold.token)
        self._entered.add(hold.key)
        self._inside[holder] = hold
        try:
            self._check_entry(holder, hold, since)
            await work(self.name, holder)
            if self.rng.random() < 0.1:
                await self._check_that_others_enter(program)
            if self.rng.random() < 0.1:
                raise JobFailed
        finally:
            del self._inside[holder]

    def _admitted(self, state: State) -> set[bytes]:
        line = sorted(state, key=lambda key: state[key].create_revision)
        return {key for place, key in enumerate(line) if self.may_hold_together(line[: place + 1])}

    def _check_entry(self, holder: Holder, hold: Hold, since: int) -> None:
        states = self.store.since(since, self.prefix)
        turn = next((state for state in states if hold.key in self._admitted(state)), None)
        if turn is None:
            raise TwoHolders(f"{self.name}: {holder} begins, but it never was its turn")
        if hold.token != turn[hold.key].create_revision:
            raise WrongToken(f"{self.name}: {holder} has the key {turn[hold.key]}")
        valid = [
            its.key for one, its in self._inside.items() if not (its.is_lost or one.is_revoked)
        ]
        if not self.may_hold_together(valid):
            raise TwoHolders(f"{self.name}: {valid} run together")

    async def _check_that_others_enter(self, program: Program) -> None:
        """Keep holding, so that this block's end does not rescue a waiter that was not woken."""
        since = trio.current_time() - 2 * TTL
        await program.sleep(WAKE_SECONDS / 2)
        due = self._admitted(self.store.now(self.prefix))
        await program.sleep(WAKE_SECONDS)
        asleep = (due & self.store.now(self.prefix).keys()) - self._entered
        if asleep and not any(one.had(~Trouble(0), since) for one in self.world.programs):
            raise Stuck(f"{self.name}: it is the turn of {sorted(asleep)}, which still wait")


class Semaphore(SharedLock):
    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._size = self.rng.choice((1, 2, 2, 3))

    def block(self, program: Program, wait: float) -> tuple[Block, bytes]:
        block = program.client.semaphore(self.name, self._size, ttl=TTL, wait=wait)
        return block, self.prefix + b"slot"

    def may_hold_together(self, keys: list[bytes]) -> bool:
        return len(keys) <= self._size


class ReadWriteLock(SharedLock):
    def block(self, program: Program, wait: float) -> tuple[Block, bytes]:
        if self.rng.random() < 0.4:
            return program.client.write_lock(self.name, ttl=TTL, wait=wait), self.prefix + b"write"
        return program.client.read_lock(self.name, ttl=TTL, wait=wait), self.prefix + b"read"

    def may_hold_together(self, keys: list[bytes]) -> bool:
        return len(keys) == 1 or all(key.startswith(self.prefix + b"read") for key in keys)
