"""A single consumer gets a queue's items by priority, and equal priorities in the order of puts.

The queue may share its prefix with other keys, which it must leave alone, and with Go's recipe.
"""

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf

import trio

from tests.sim.recipes.program import Program
from tests.sim.recipes.violations import WrongJob
from tests.sim.recipes.workloads.base import Workload
from tests.sim.recipes.world import TTL, World
from trioetcd import op
from trioetcd.errors import MaybeApplied, NoAnswer, NotAcquired

OTHER = b"not an item"
OTHER_KEYS = 12  # in one transaction, which is more than a view shows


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
        self._has_neighbours = self.rng.random() < 0.5
        self._puts: dict[bytes, Put] = {}

    async def run(self, program: Program) -> None:
        client = program.client
        queue = (client.priority_queue if self._has_priorities else client.queue)(self.name)
        tasks = [partial(self.in_bursts, program, partial(self._produce, client, queue))]
        if program is self.world.programs[-1]:
            tasks.append(partial(self.in_bursts, program, partial(self._consume, queue), 1))
        await program.together(*tasks)

    async def _produce(self, client, queue) -> None:
        if self._has_neighbours:
            numbers = self.rng.sample(range(100), OTHER_KEYS)
            with suppress(MaybeApplied):
                await client.txn(then=[op.put(f"{self.name}/{one}", OTHER) for one in numbers])
        value, priority = self.unique(), self.rng.choice((0, 2, 10)) * self._has_priorities
        put = self._puts[value] = Put(priority)
        with suppress(MaybeApplied):
            if self._has_neighbours and not self._has_priorities and self.rng.random() < 0.5:
                await client.put(f"{self.name}/{self.rng.randrange(10**18, 2 * 10**18)}", value)
            else:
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
        if value == OTHER:
            raise WrongJob("queue: a key that is not an item was taken")
        taken = self._puts[value]
        for event in self.store.now(self.name.encode() + b"/").values():
            if (other := self._puts.get(event.value)) is None:
                continue
            was_waiting = other.returned < asked_at and not self._was_claimed(event.value)
            if was_waiting and other.precedes(taken):
                raise WrongJob(f"queue: {taken} has overtaken {other}")

    def _was_claimed(self, value: bytes) -> bool:
        keys = {one.key for one in self.store.puts(self.name.encode() + b"/") if one.value == value}
        return any(self.store.puts(b"__claims/" + key) for key in keys)
