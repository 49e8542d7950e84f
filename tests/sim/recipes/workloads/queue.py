"""A queue loses no item, gives each to one worker at a time, and does not repeat a finished job."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial

import trio

from tests.sim.recipes.program import Program, Trouble
from tests.sim.recipes.violations import LostJob, RepeatedJob, WrongJob
from tests.sim.recipes.workloads.base import JobFailed, Workload
from tests.sim.recipes.workloads.exclusion import Exclusion, Holder
from tests.sim.recipes.world import TTL, World
from trioetcd.errors import EtcdError, MaybeApplied, NoAnswer, NotAcquired

RETRY_DELAY = 0.3  # seconds


@dataclass
class Item:
    value: bytes
    exclusion: Exclusion = field(repr=False)
    put_at: float = field(default_factory=trio.current_time)
    is_stored: bool | None = None  # None: the outcome of its put is unknown
    attempts: list[int] = field(default_factory=list)  # that have run
    failed_at: float = 0.0
    has_succeeded: bool = False  # so it may be gone
    is_finished: bool = False  # so it must be gone


class Queue(Workload):
    """Every program puts items in bursts, and has workers that wait for them."""

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._max_attempts = self.rng.choice((None, 1, 3))
        self._has_priorities = self.rng.random() < 0.25
        self._uses_get = self.rng.random() < 0.25
        self._items: dict[bytes, Item] = {}
        self._unanswered_gets = 0  # each may have removed an item

    def _open(self, client):
        kind = client.priority_queue if self._has_priorities else client.queue
        return kind(self.name, max_attempts=self._max_attempts, retry_delay=RETRY_DELAY)

    async def run(self, program: Program) -> None:
        queue = self._open(program.client)
        await program.together(
            partial(self.in_bursts, program, partial(self._produce, program, queue), 1),
            partial(self.endlessly, program, partial(self._take, program, queue)),
        )

    async def _produce(self, program: Program, queue) -> None:
        value = self.unique()
        item = self._items[value] = Item(value, Exclusion(f"item {value.decode()}"))
        try:
            await queue.put(value, *[self.rng.randrange(3)] * self._has_priorities)
        except MaybeApplied:
            return
        except EtcdError:
            item.is_stored = False
            raise
        item.is_stored = True
        if self._uses_get:
            await self._get(program, queue)

    async def _get(self, program: Program, queue) -> None:
        self._unanswered_gets += 1
        try:
            item = self._items[await queue.get(wait=0)]
        except MaybeApplied:
            return
        except NotAcquired:
            pass
        else:
            if item.is_finished:
                raise RepeatedJob(f"queue: `get` gave {program.name} the finished {item}")
            item.has_succeeded = item.is_finished = True
        self._unanswered_gets -= 1

    async def _take(self, program: Program, queue) -> None:
        try:
            async with AsyncExitStack() as stack:
                with self.through_outages(program, "an idle worker"):
                    job = await stack.enter_async_context(queue.take(ttl=TTL))
                holder = await self._job(program, job)
        except NoAnswer:
            pass  # only a lost lease or a cancellation excuses a missing acknowledgement
        holder.check_normal_exit()
        self._items[job.value].is_finished = not holder.is_revoked

    async def _job(self, program: Program, job) -> Holder:
        self.uses += 1
        item, holder = self._items[job.value], Holder(program, job.lease.id, job.token)
        if item.is_finished and not holder.may_be_late:
            raise RepeatedJob(f"queue: {holder} runs the finished {item}")
        self._check_attempt(item, job.attempt)
        item.attempts.append(job.attempt)
        await item.exclusion.work(holder)
        if job.attempt < 4 and self.rng.random() < 0.25:
            item.failed_at = trio.current_time()
            raise JobFailed
        item.has_succeeded = True
        return holder

    def _check_attempt(self, item: Item, attempt: int) -> None:
        if attempt in item.attempts or attempt > (self._max_attempts or attempt):
            raise WrongJob(f"queue: {item} gets attempt {attempt} of {self._max_attempts}")
        if self._was_troubled(item):
            return
        if attempt != len(item.attempts) + 1:
            raise WrongJob(f"queue: without a fault, {item} gets attempt {attempt}")
        delay = RETRY_DELAY * 2 ** (attempt - 2) - 0.002  # times are stored in milliseconds
        if item.attempts and trio.current_time() < item.failed_at + delay:
            raise WrongJob(f"queue: {item} is retried too early, at {trio.current_time()}")

    def _was_troubled(self, item: Item) -> bool:
        return any(one.had(Trouble.ANY, item.put_at) for one in self.world.programs)

    def unfinished(self) -> Iterator[str]:
        yield from super().unfinished()
        if items := self.store.now(self.name.encode() + b"/"):
            yield f"{list(items)} are still queued"

    async def check(self) -> None:
        letters = await self._open(self.world.admin).dead_letters()
        dead = [self._items[letter.value] for letter in letters]
        for letter, item in zip(letters, dead, strict=True):
            if item.is_finished or dead.count(item) > 1:
                raise RepeatedJob(f"queue: the finished {item} has become {letter}")
            has_run = len(item.attempts) == letter.attempts or self._was_troubled(item)
            if letter.attempts != self._max_attempts or not has_run:
                raise WrongJob(f"queue: {item} has become {letter}")
        for item in self._items.values():
            if item.is_stored is False and item.attempts:
                raise WrongJob(f"queue: {item} has run although its put was refused")
        stored = (one for one in self._items.values() if one.is_stored or one.attempts)
        lost = [one for one in stored if not one.has_succeeded and one not in dead]
        if len(lost) > self._unanswered_gets:
            raise LostJob(f"queue: {lost} are gone")
