"""A cache or a settings object shows one revision of the store, never goes back, and catches up."""

from abc import abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import trio

from tests.sim.recipes.program import Program
from tests.sim.recipes.store import State
from tests.sim.recipes.violations import WrongCopy
from tests.sim.recipes.workloads.base import Workload
from tests.sim.recipes.world import World
from trioetcd import op
from trioetcd.errors import MaybeApplied

FIELDS = (b"a", b"b", b"c", b"d")
STALE_SECONDS = 11.5  # within which a copy notices that no member responds


class _Copy(Workload):
    """Every program keeps a copy open, follows its changes, and reads its own writes from it."""

    invalid_chance = 0.0

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self.prefix = name.encode() + b"/"
        self.copies: dict[Program, Any] = {}
        self.revisions = dict.fromkeys(world.programs, 0)  # that each copy has reached, at least

    @abstractmethod
    def check_copy(self, program: Program) -> None:
        """Compare the copy with the store, and advance `revisions`."""

    @abstractmethod
    def on_change(self, program: Program, change: Any) -> None: ...

    @abstractmethod
    def is_current(self, program: Program) -> bool:
        """Whether the copy, and the reader of its changes, have the latest state."""

    async def use(self, program: Program, block) -> None:
        with self.through_outages(program, "the block"):
            async with block as copy:
                self.copies[program] = copy
                follow = partial(self._follow, program, copy.changes())
                await program.together(
                    partial(self.in_bursts, program, partial(self._write, program, copy)),
                    partial(self.endlessly, program, follow, 1),
                    partial(self._check_staleness, program, copy),
                )

    async def _write(self, program: Program, copy) -> None:
        prefix = self.prefix if self.rng.random() < 0.8 else b"elsewhere/"
        value = b"invalid" if self.rng.random() < self.invalid_chance else self.unique()
        writes = [
            op.put(prefix + name, value) if self.rng.random() < 0.6 else op.delete(prefix + name)
            for name in self.rng.sample(FIELDS, 2)
        ]
        try:
            done = await program.client.txn(then=writes)
        except MaybeApplied:
            return
        with self.through_outages(program, "`wait_revision`"):
            await copy.wait_revision(done.revision)
        self.uses += 1
        self.revisions[program] = max(self.revisions[program], done.revision)
        self.check_copy(program)

    async def _follow(self, program: Program, changes) -> None:
        self.on_change(program, await anext(changes))
        self.check_copy(program)
        await program.sleep(self.rng.choice((0, 0, 0.05)))  # so that changes are merged

    async def _check_staleness(self, program: Program, copy) -> None:
        while True:
            await program.sleep(1)
            seconds = trio.current_time() - program.unreachable_since
            if seconds > STALE_SECONDS and copy.staleness < seconds - 1:
                raise WrongCopy(
                    f"{self.name}: {program.name} has been cut off for {seconds:.1f} s, and its "
                    f"staleness is {copy.staleness:.1f} s"
                )

    def unfinished(self) -> Iterator[str]:
        yield from super().unfinished()
        for program, copy in self.copies.items():
            self.check_copy(program)
            if copy.staleness or not self.is_current(program):
                yield f"the copy of {program.name} is stale"


class Cache(_Copy):
    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        # The `mod_revision` of each key, according to the changes that a program has read.
        self._replayed: dict[Program, dict[bytes, int]] = {one: {} for one in world.programs}

    async def run(self, program: Program) -> None:
        await self.use(program, program.client.cache(self.prefix))

    def check_copy(self, program: Program) -> None:
        cache, least = self.copies[program], self.revisions[program]
        if not least <= cache.revision <= self.store.revision:
            raise WrongCopy(f"the cache of {program.name} is at {cache.revision} after {least}")
        self.revisions[program] = cache.revision
        stored = self.store.at(cache.revision, self.prefix).values()
        expected = sorted((one.key, one.value, one.revision) for one in stored)
        if (found := [(kv.key, kv.value, kv.mod_revision) for kv in cache]) != expected:
            raise WrongCopy(f"the cache of {program.name} has {found} instead of {expected}")

    def on_change(self, program: Program, change) -> None:
        known = self._replayed[program].pop(change.key, None)
        if (change.before and change.before.mod_revision) != known or change.before == change.after:
            raise WrongCopy(f"{program.name} knew the key's revision {known}, and got {change}")
        if change.after is not None:
            self._replayed[program][change.key] = change.after.mod_revision

    def is_current(self, program: Program) -> bool:
        stored = {key: one.revision for key, one in self.store.now(self.prefix).items()}
        return self._replayed[program] == stored


@dataclass(frozen=True)
class Config:
    a: int = 0
    b: int = 0
    c: int = 0
    d: int = 0


class Settings(_Copy):
    invalid_chance = 0.12

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._reported = dict.fromkeys(world.programs, Config())  # by `changes`
        self._valid_at = dict.fromkeys(world.programs, 0)  # the revision of `current`, at least

    async def run(self, program: Program) -> None:
        await self.use(program, program.client.settings(self.prefix, Config))

    def _config(self, state: State) -> Config | None:
        values = {key.removeprefix(self.prefix).decode(): one.value for key, one in state.items()}
        if b"invalid" in values.values():
            return None
        return Config(**{name: int(value) for name, value in values.items()})

    def _find(self, program: Program, config: Config | None, since: int) -> int:
        """The first revision with these settings; None stands for invalid keys."""
        for revision in range(since, self.store.revision + 1):
            if self._config(self.store.at(revision, self.prefix)) == config:
                return revision
        raise WrongCopy(f"{program.name} has {config or 'an error'}, unlike the keys since {since}")

    def check_copy(self, program: Program) -> None:
        settings = self.copies[program]
        shown = None if settings.error else settings.current
        self.revisions[program] = self._find(program, shown, self.revisions[program])
        since = self._valid_at[program] if settings.error else self.revisions[program]
        self._valid_at[program] = self._find(program, settings.current, since)

    def on_change(self, program: Program, change: Config) -> None:
        if change == self._reported[program]:
            raise WrongCopy(f"{program.name} got {change} twice")
        self._find(program, change, 0)
        self._reported[program] = change

    def is_current(self, program: Program) -> bool:
        settings, stored = self.copies[program], self._config(self.store.now(self.prefix))
        shown = None if settings.error else settings.current
        return shown == stored and self._reported[program] == settings.current
