"""The base class of workloads: their rounds, and the errors that a fault explains."""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

import trio

from tests.sim.recipes.program import Function, Program, Trouble, ungrouped
from tests.sim.recipes.violations import LeftBehind, UnexpectedError
from tests.sim.recipes.world import TTL, World
from trioetcd.errors import EtcdError, LeaseLost, NoAnswer, NoSpace, QuotaExceeded

FULL = (NoSpace, QuotaExceeded)
CAUSES = {
    FULL: Trouble.FULL,
    LeaseLost: Trouble.OUT_OF_TOUCH | Trouble.REVOKED,
    NoAnswer: Trouble.OUT_OF_TOUCH,
}
RETRY_SECONDS = 1.0  # of a task, after an error


class JobFailed(Exception):
    """A block fails on purpose."""


class Workload(ABC):
    """What all programs do with one recipe, and the model that judges the results."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.store = world.store
        self.rng = world.cluster.generator()
        self.uses = 0  # results that the model has judged
        self._busy: list[Program] = []  # once for each task that is in a round
        self._key_owners = 0  # blocks of `owning_a_key`
        self._numbers = count(1)

    @abstractmethod
    async def run(self, program: Program) -> None:
        """Do one program's work until cancelled."""

    def unfinished(self) -> Iterator[str]:
        """Describe what must still happen without a further burst."""
        for program in self._busy:
            yield f"{program.name} has not finished its round"

    async def check(self) -> None:  # noqa: B027
        """Judge the whole history, once nothing is unfinished.  Raises Violation."""

    def unique(self) -> bytes:
        return b"%d" % next(self._numbers)

    def tasks_of(self, program: Program) -> int:
        """The first program does its work in two tasks."""
        return 2 if program is self.world.programs[0] else 1

    async def in_bursts(self, program: Program, round_: Function, tasks: int = 0) -> None:
        """Let each task do one or two rounds in every burst."""

        async def task() -> None:
            while True:
                await program.in_trio(self.world.next_burst.wait)
                self._busy.append(program)
                try:
                    for _ in range(self.rng.choice((1, 1, 2))):
                        await program.sleep(self.rng.choice((0, 0.01, 0.05)) * self.rng.random())
                        await self.attempt(program, round_)
                finally:
                    self._busy.remove(program)

        await program.together(*[task] * (tasks or self.tasks_of(program)))

    async def endlessly(self, program: Program, round_: Function, tasks: int = 0) -> None:
        """Let each task do one round after another."""

        async def task() -> None:
            while True:
                if not await self.attempt(program, round_):
                    await program.sleep(RETRY_SECONDS)

        await program.together(*[task] * (tasks or self.tasks_of(program)))

    async def attempt(self, program: Program, round_: Function) -> bool:
        """Do a round, which may be cancelled.  False after an error that a fault explains."""
        began = trio.current_time()
        try:
            with self.world.reporting(), ungrouped():
                await program.maybe_cancelled(round_)
        except JobFailed:
            pass
        except EtcdError as error:
            program.note(f"{self.name}: {error!r}")
            causes = (cause for kind, cause in CAUSES.items() if isinstance(error, kind))
            if not any(program.had(cause, began) for cause in causes):
                raise UnexpectedError(f"{self.name}: {program.name} got {error!r}") from error
            return False
        return True

    @contextmanager
    def owning_a_key(self, prefix: bytes) -> Iterator[None]:
        """The block may have one key with this prefix, which must be gone however it ends."""
        self._key_owners += 1
        try:
            yield
        finally:
            self._key_owners -= 1
            keys = list(self.store.now(prefix))
            since = trio.current_time() - TTL
            may_linger = any(one.had(Trouble.OUT_OF_TOUCH, since) for one in self.world.programs)
            if len(keys) > self._key_owners and not may_linger:
                raise LeftBehind(f"{self.name}: {self._key_owners} blocks remain, with {keys}")

    @contextmanager
    def through_outages(self, program: Program, what: str) -> Iterator[None]:
        """The block may raise neither NoAnswer nor LeaseLost, whatever the faults."""
        try:
            yield
        except (NoAnswer, LeaseLost) as error:
            raise UnexpectedError(f"{self.name}: {what} of {program.name} got {error!r}") from error

    @contextmanager
    def through_later_outages(self, program: Program, what: str) -> Iterator[None]:
        """Like `through_outages`, unless a fault may have hit the block's first requests."""
        began = trio.current_time()
        try:
            yield
        except NoAnswer, LeaseLost:
            if program.had(Trouble.OUT_OF_TOUCH, began, began + RETRY_SECONDS):
                raise
            with self.through_outages(program, what):
                raise
