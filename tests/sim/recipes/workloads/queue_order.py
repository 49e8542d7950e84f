"""A single consumer gets a queue's items by priority, and equal priorities in the order of puts."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf

import trio

from tests.sim.recipes.program import Program
from tests.sim.recipes.violations import WrongJob
from tests.sim.recipes.workloads.base import Workload
from tests.sim.recipes.world import TTL, World
from trioetcd.errors import MaybeApplied, NoAnswer, NotAcquired


@dataclass
class Put:
    priority: int
    began: float = field(default_factory=trio.current_time)
    returned: float = inf

    def precedes(self, other: Put) -> bool:
        """Concurrent puts of one priority may be delivered in any order."""
        return (self.priority, self.returned) < (other.priority, other.began)


class QueueOrder(Workload):
    """Every program puts items.  One task takes some of them, so that a backlog remains."""

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._has_priorities = self.rng.random() < 0.5
        self._puts: dict[bytes, Put] = {}

    async def run(self, program: Program) -> None:
        client = program.client
        queue = (client.priority_queue if self._has_priorities else client.queue)(self.name)
        tasks = [partial(self.in_bursts, program, partial(self._produce, queue))]
        if program is self.world.programs[-1]:
            tasks.append(partial(self.in_bursts, program, partial(self._consume, queue), 1))
        await program.together(*tasks)

    async def _produce(self, queue) -> None:
        value, priority = self.unique(), self.rng.choice((0, 2, 10)) * self._has_priorities
        put = self._puts[value] = Put(priority)
        with suppress(MaybeApplied):
            await queue.put(value, *[priority] * self._has_priorities)
            put.returned = trio.current_time()

    async def _consume(self, queue) -> None:
        for _ in range(2):
            began = trio.current_time()
            with suppress(NotAcquired, NoAnswer):  # `wait` also limits the repetition of requests
                if self.rng.random() < 0.5:
                    self._check_is_next(await queue.get(wait=0.1), began)
                else:
                    async with queue.take(ttl=TTL, wait=0.1) as job:
                        self._check_is_next(job.value, began)

    def _check_is_next(self, value: bytes, asked_at: float) -> None:
        """An item that was ever claimed may have lost its place."""
        self.uses += 1
        taken = self._puts[value]
        for event in self.store.now(self.name.encode() + b"/").values():
            other = self._puts[event.value]
            was_waiting = other.returned < asked_at and not self._was_claimed(event.value)
            if was_waiting and other.precedes(taken):
                raise WrongJob(f"queue: {taken} has overtaken {other}")

    def _was_claimed(self, value: bytes) -> bool:
        keys = {one.key for one in self.store.puts(self.name.encode() + b"/") if one.value == value}
        return any(self.store.puts(b"__claims/" + key) for key in keys)
