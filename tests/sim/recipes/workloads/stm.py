"""An STM reads one revision, and commits once, only if nothing that it has read has changed."""

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from tests.sim.recipes.program import Program
from tests.sim.recipes.store import State
from tests.sim.recipes.violations import BrokenIsolation
from tests.sim.recipes.workloads.base import JobFailed, Workload
from tests.sim.recipes.world import World
from trioetcd import op
from trioetcd.errors import EtcdError, MaybeApplied

PREFIX = b"stm/"
KEYS = [PREFIX + name for name in (b"a", b"b", b"c", b"d")]
INTERFERENCE_CHANCE = 0.2  # that a plain write is sent together with the reads of an attempt
LEVELS = ("serializable-snapshot", "serializable-snapshot", "serializable", "repeatable-reads")


@dataclass
class Attempt:
    """One call of the function."""

    isolation: str
    value: bytes  # of all its puts
    reads: list[tuple[bytes, bytes | None]] = field(default_factory=list)
    read_by: int = 0  # the store's revision after its first reads
    writes: dict[bytes, bytes | None] = field(default_factory=dict)
    commits: tuple[int, ...] = (0, 1)  # how often its writes may be applied

    def has_read(self, state: State) -> bool:
        return all(_value(state, key) == value for key, value in self.reads)


class STM(Workload):
    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._attempts: list[Attempt] = []

    async def run(self, program: Program) -> None:
        await self.in_bursts(program, partial(self._round, program), tasks=2)

    async def _round(self, program: Program) -> None:
        isolation, began = self.rng.choice(LEVELS), self.store.revision
        attempts: list[Attempt] = []

        async def function(stm) -> bytes:
            if attempts:
                attempts[-1].commits = (0,)
            attempts.append(attempt := Attempt(isolation, self.unique()))
            self._attempts.append(attempt)
            await self._read(program, stm, attempt)
            if isolation != "repeatable-reads":
                self._check_snapshot(attempt, began)
            if self.rng.random() < 0.8:
                await self._write(stm, attempt)
            if self.rng.random() < 0.1:
                raise JobFailed
            return attempt.value

        try:
            result = await program.client.stm(function, isolation=isolation)
        except MaybeApplied:
            return
        except EtcdError, JobFailed:
            attempts[-1].commits = (0,)
            raise
        self.uses += 1
        attempts[-1].commits = (1 if attempts[-1].writes else 0,)
        self._check_snapshot(attempts[-1], began)
        if result != attempts[-1].value:
            raise BrokenIsolation(f"{result} is not the result of {attempts[-1]}")

    async def _read(self, program: Program, stm, attempt: Attempt) -> None:
        async def read(key: bytes) -> None:
            await program.sleep(self.rng.uniform(0, 0.002))
            attempt.reads.append((key, await stm.get(key)))

        async def interfere() -> None:
            value = self.unique()
            with suppress(MaybeApplied):
                await program.client.txn(then=[op.put(k, value) for k in self.rng.sample(KEYS, 3)])

        rivals = [interfere] if self.rng.random() < INTERFERENCE_CHANCE else []
        keys = self.rng.choices(KEYS, k=self.rng.choice((1, 3, 4)))
        await program.together(*rivals, *(partial(read, key) for key in keys))
        attempt.read_by = self.store.revision
        await program.sleep(self.rng.choice((0, 0.02)) * self.rng.random())
        if self.rng.random() < 0.3:
            await read(self.rng.choice(KEYS))

    async def _write(self, stm, attempt: Attempt) -> None:
        for key in self.rng.sample(KEYS, self.rng.choice((1, 2, 2, 4))):
            if attempt.writes and self.rng.random() < 0.2:
                stm.delete(key)
                attempt.writes[key] = None
            else:
                stm.put(key, attempt.value)
                attempt.writes[key] = attempt.value
            if await stm.get(key) != attempt.writes[key]:
                raise BrokenIsolation(f"{attempt} does not see its own write of {key}")

    def _check_snapshot(self, attempt: Attempt, began: int) -> None:
        if not any(map(attempt.has_read, self.store.since(began, PREFIX))):
            raise BrokenIsolation(f"no revision since {began} has what {attempt} has read")

    async def check(self) -> None:
        puts = self.store.puts(PREFIX)
        for attempt in self._attempts:
            revisions = sorted({one.revision for one in puts if one.value == attempt.value})
            if len(revisions) not in attempt.commits:
                raise BrokenIsolation(f"{attempt} was applied at the revisions {revisions}")
            for revision in revisions:
                _check_commit(attempt, self.store.at(revision - 1), self.store.at(revision))


def _check_commit(attempt: Attempt, before: State, after: State) -> None:
    if not attempt.has_read(before):
        raise BrokenIsolation(f"{attempt} has committed although a key that it read had changed")
    for key, value in attempt.writes.items():
        if _value(after, key) != value:
            raise BrokenIsolation(f"{attempt} has committed without its write of {key}")
        has_changed = key in before and before[key].revision > attempt.read_by
        if has_changed and attempt.isolation == "serializable-snapshot":
            raise BrokenIsolation(f"{attempt} has overwritten the concurrent {before[key]}")


def _value(state: State, key: bytes) -> bytes | None:
    return state[key].value if key in state else None
