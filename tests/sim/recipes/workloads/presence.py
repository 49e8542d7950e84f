"""The key of a presence returns with its latest value whenever it is lost, until the block ends."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from tests.sim.recipes.program import Program, Trouble
from tests.sim.recipes.violations import LeftBehind, WrongPresence
from tests.sim.recipes.workloads.base import Workload
from tests.sim.recipes.world import TTL, World
from trioetcd.errors import MaybeApplied

PREFIX = b"present/"


class Presence(Workload):
    """Every program keeps one presence throughout, and opens short ones in bursts."""

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._open: dict[bytes, Any] = {}
        self._values: dict[bytes, set[bytes]] = {}  # the latest, and those of cancelled updates
        # Not all programs, because an update wakes a presence and makes `is_there` false.
        self._updaters = self.rng.sample(world.programs, self.rng.choice((1, 2)))

    async def run(self, program: Program) -> None:
        key = PREFIX + program.name.encode()
        with self.through_outages(program, "the block"):
            async with program.client.presence(key, b"first", ttl=TTL) as presence:
                self._open[key], self._values[key] = presence, {b"first"}
                self._check_written(key, b"first")
                await program.together(
                    partial(self.in_bursts, program, partial(self._update, program, key), 1),
                    partial(self.in_bursts, program, partial(self._delete_or_visit, program), 1),
                    partial(self._check_is_there, program, presence),
                )

    async def _update(self, program: Program, key: bytes) -> None:
        if program not in self._updaters:
            return
        self._values[key].add(value := self.unique())
        with self.through_outages(program, "`update`"):
            await self._open[key].update(value)
        self._values[key] = {value}
        self._check_written(key, value)

    async def _delete_or_visit(self, program: Program) -> None:
        if self.rng.random() < 0.6:
            await program.sleep(self.rng.uniform(0, 0.1))
            with suppress(MaybeApplied):
                await program.client.delete(self.rng.choice(list(self._open)))
            return
        key, began = PREFIX + self.unique() + b"-visit", trio.current_time()
        async with program.client.presence(key, b"visit", ttl=TTL):
            self._check_written(key, b"visit")
        if self.store.now(key) and not program.had(Trouble.OUT_OF_TOUCH, began):
            raise LeftBehind(f"presence: {key} has outlived its block")

    def _check_written(self, key: bytes, value: bytes) -> None:
        self.uses += 1
        puts = self.store.puts(key)
        if not any(one.value == value for one in puts):
            raise WrongPresence(f"{key} was reported as {value}, which it has never been")
        if not all(one.lease for one in puts):
            raise LeftBehind(f"presence: {key} would not expire after a crash")

    async def _check_is_there(self, program: Program, presence) -> None:
        while True:
            await program.sleep(1)
            if trio.current_time() - program.unreachable_since > TTL and presence.is_there:
                raise WrongPresence(f"{program.name} is cut off beyond its TTL, and `is_there`")

    def unfinished(self) -> Iterator[str]:
        yield from super().unfinished()
        stored = self.store.now(PREFIX)
        for key, presence in self._open.items():
            if key not in stored or stored[key].value not in self._values[key]:
                yield f"{key} is {stored.get(key)} instead of {self._values[key]}"
            elif not presence.is_there:
                yield f"{key} exists, and `is_there` is false"
