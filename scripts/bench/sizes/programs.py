"""Programs that use the recipes, and those that prepare a store or a file for a command.

    python programs.py NAME URL COUNT VALUE_BYTES

They use the public client wherever they can, so that they also run on an earlier commit.
"""

import json
import logging
import random
import shutil
import sys
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

import trio
import trio.lowlevel

from trioetcd import Client, op, open_client

TASKS = 16  # that make calls at the same time
TXN_BYTES = 1 << 20


@dataclass
class Programs:
    client: Client
    count: int
    value_bytes: int

    def value(self) -> bytes:
        """Random text, in lines of 50 bytes."""
        return random.randbytes(self.value_bytes // 2).hex("\n", 25).encode()

    async def each(self, work: Callable[[int], Awaitable[object]], tasks: int = TASKS) -> None:
        """Call `work` for each number below the count."""
        numbers = iter(range(self.count))

        async def work_on() -> None:
            for number in numbers:
                await work(number)

        async with trio.open_nursery() as nursery:
            for _ in range(tasks):
                nursery.start_soon(work_on)

    async def fill(self, prefix: str, step: int = 1) -> None:
        names = [f"{prefix}{n * 7919 % 97}/item-{n}" for n in range(0, self.count, step)]
        size = min(100, TXN_BYTES // self.value_bytes)
        for start in range(0, len(names), size):
            batch = names[start : start + size]
            await self.client.txn(then=[op.put(name, self.value()) for name in batch])

    async def contend(self, hold: Callable[[int], AbstractAsyncContextManager[object]]) -> None:
        """Let all contenders wait at once."""

        async def contender(number: int) -> None:
            async with hold(number):
                await trio.lowlevel.checkpoint()

        await self.each(contender, self.count)

    # -- Preparations.  One that changes keys first writes the revision to the file `before`.

    async def note_revision(self) -> None:
        await trio.Path("before").write_text(str((await self.client.put("mark", "")).revision))

    async def keys(self) -> None:
        await self.fill("app/")
        await self.client.put("app/~last", "")

    async def changes(self) -> None:
        await self.note_revision()
        await self.fill("app/", step=7)

    async def deletion(self) -> None:
        await self.note_revision()
        await self.client.delete_prefix("app/")

    async def versions(self) -> None:
        await self.each(lambda _: self.client.put("hot", self.value()))

    async def text(self) -> None:
        """Two texts that change throughout: one with unique lines, one with repeated lines."""
        for is_changed in (False, True):
            await self.note_revision()
            states = [is_changed and n % 3 == 0 for n in range(self.count)]
            records = [{"group": n % 150, "on": state} for n, state in enumerate(states)]
            hosts = "".join(f"host-{n} {state}\n" for n, state in enumerate(states))
            await self.client.put("texts/json", json.dumps(records, indent=1))
            await self.client.put("texts/hosts", hosts)

    async def wrong_files(self) -> None:
        await trio.Path("wrong.json").write_text(json.dumps([{"a": []}] * 100 * self.count))
        await trio.Path("blank.txt").write_text("\n" * 5000 * self.count)
        await trio.Path("trioetcd").mkdir()
        levels = range(self.count.bit_length() + 8)  # each doubles what the aliases stand for
        merges = "".join(f"a{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in levels)
        await trio.Path("trioetcd/profiles.yaml").write_text("a0: &a0 {user: a}\n" + merges)

    async def desired_state(self) -> None:
        """A file with so many roles, and with as many keys as one transaction can change."""
        keys = {f"key-{n}": self.value().decode() for n in range(min(self.count, 100))}
        roles = {
            f"role-{n}": [{"prefix": f"app/{n}/", "access": "read"}] for n in range(self.count)
        }
        state = {"prefix": "app/", "keys": keys, "roles": roles}
        await trio.Path("state.yaml").write_text(json.dumps(state, indent=1))

    async def held_locks(self) -> None:
        """Keys as contenders write them, in locks with ten contenders each."""
        await self.client.grant_lease(3600, 1)

        async def contender(number: int) -> None:
            await self.client.grant_lease(3600, number + 2)
            await self.client.put(f"locks/{number // 10}/{number + 2:x}", "", lease_id=number + 2)
            await self.client.put(f"leased/{number}", "", lease_id=1)

        await self.each(contender)

    async def settled_cluster(self) -> None:
        """Note a follower.  Members accept a change after five seconds of being connected."""
        await trio.sleep(6)
        leader = (await self.client.maintenance.status()).leader_id
        ids = [one.id for one in await self.client.cluster.members() if one.id != leader]
        await trio.Path("before").write_text(f"{min(ids, default=leader):x}")

    async def learner(self) -> None:
        [learner] = [one for one in await self.client.cluster.members() if one.is_learner]
        await trio.Path("before").write_text(f"{learner.id:x}")

    async def alarms(self) -> None:
        """The alarms of so many former members."""
        await self.each(lambda n: self.client.maintenance._alarm("ACTIVATE", n + 1, "CORRUPT"))
        assert len(await self.client.maintenance.alarms()) == self.count

    async def certificates(self) -> None:
        for file in list(await trio.Path("certs").glob("user*")):
            for number in range(self.count):
                shutil.copy(file, file.with_name(file.name.replace("user", f"user-{number}")))

    async def many_queues(self) -> None:
        await self.each(lambda number: self.client.queue(f"queues/{number}").put("item"))

    async def queue_dead_letters(self) -> None:
        async def fail(_: object) -> None:
            raise ValueError("failed")

        logging.disable()
        for name in ("requeued", "discarded"):
            queue = self.client.queue(name, max_attempts=1)
            await queue.put_many(self.value() for _ in range(self.count))
            queue.run_worker(fail, concurrency=8)
            await queue.wait_until_empty()

    # -- Keys, users and leases

    async def pages(self) -> None:
        async for _ in self.client.pages(
            "app/", page_keys=min(1000, TXN_BYTES // self.value_bytes)
        ):
            pass

    async def users(self) -> None:
        async def add(number: int) -> None:
            name = f"u{number}"
            await self.client.auth.add_user(name)
            await self.client.auth.add_role(name)
            await self.client.auth.grant_role(name, name)
            await self.client.auth.grant_role(name, "shared")

        await self.client.auth.add_role("shared")
        await self.each(add)

    async def permissions(self) -> None:
        """A role with so many permissions, and a user with so many roles."""
        auth = self.client.auth

        async def add(number: int) -> None:
            await auth.grant("wide", f"app/{number}", access="read")
            await auth.grant_role("root", f"u{number}")

        await self.users()
        await auth.add_user("root", "first")
        for role in ("root", "wide"):
            await auth.add_role(role)
            await auth.grant_role("root", role)
        await self.each(add)

    async def quotas(self) -> None:
        async def limit(number: int) -> None:
            await self.client.maintenance.set_quota(f"limited/{number}/", max_keys=10)
            await self.client.put(f"limited/{number}/key", self.value())

        await self.each(limit)

    async def watches(self) -> None:
        """So many watches receive one event each."""

        async def watch(number: int) -> None:
            async with self.client.watch(f"watched/{number}") as events:
                await self.client.put(f"watched/{number}", self.value())
                await anext(events)

        await self.each(watch, self.count)

    async def stm(self) -> None:
        async def append(number: int) -> None:
            async def change(stm) -> None:
                await stm.get(f"stm/{number // 2}")
                stm.put(f"stm/{number}", self.value())

            await self.client.stm(change)

        await self.each(append, 4)

    # -- Copies of keys

    async def cache(self) -> None:
        async with self.client.cache("app/") as cache:
            await self.fill("app/", step=7)
            await cache.wait_revision((await self.client.put("app/~last", "")).revision)

    async def settings(self) -> None:
        await self.client.put("config/limits/first", "")
        async with self.client.settings("config/", Config) as config:
            for number in range(self.count):
                last = await self.client.put(f"config/limits/{number}", self.value())
            await config.wait_revision(last.revision)

    async def presence(self) -> None:
        await self.each(lambda number: self.client.presence(f"up/{number}", self.value()).start())

    # -- Locks, elections and barriers, with so many contenders

    async def lock(self) -> None:
        await self.contend(lambda _: self.client.lock("lock"))

    async def read_write_lock(self) -> None:
        client = self.client
        await self.contend(lambda n: (client.read_lock if n % 5 else client.write_lock)("rw"))

    async def semaphore(self) -> None:
        await self.contend(lambda _: self.client.semaphore("semaphore", 5))

    async def leadership(self) -> None:
        await self.contend(lambda _: self.client.leadership("election", self.value()))

    async def terms(self) -> None:
        async def lead(_: int) -> None:
            async with await anext(self.client.terms("election")):
                pass

        await self.each(lead, self.count)

    async def observe(self) -> None:
        """So many observers learn of one leader."""

        async def observer(_: int) -> None:
            async with self.client.observe("election") as leaders:
                await anext(leaders)

        async with self.client.leadership("election", self.value()):
            await self.each(observer, self.count)

    async def run_as_leader(self) -> None:
        """One process leads so many elections."""
        await self.run_all(lambda name, job: self.client.run_as_leader(f"leaders/{name}", job))

    async def barrier(self) -> None:
        barrier = self.client.barrier("barrier")
        async with trio.open_nursery() as nursery, barrier.held():
            nursery.start_soon(self.each, lambda _: barrier.wait(), self.count)
            await trio.sleep(1)

    async def double_barrier(self) -> None:
        await self.contend(lambda _: self.client.double_barrier("both", self.count).inside())

    # -- Queues and schedules

    async def schedules(self) -> None:
        def start(name: int, job: Callable[[], Awaitable[None]]) -> object:
            return self.client.run_on_schedule(f"jobs/{name}", job, every=3600)

        await self.run_all(start, lambda n: self.client.schedule_control(f"jobs/{n}").run_now())

    async def run_all(
        self,
        start: Callable[[int, Callable[[], Awaitable[None]]], object],
        trigger: Callable[[int], Awaitable[None]] | None = None,
    ) -> None:
        """Start so many background jobs, and wait until there have been as many runs."""
        runs = trio.Semaphore(0)

        async def job() -> None:
            runs.release()
            await trio.sleep(0 if trigger else 3600)

        for number in range(self.count):
            start(number, job)
        if trigger:
            while len(await self.client.schedules()) < self.count:  # noqa: ASYNC110
                await trio.sleep(1)
            await self.each(trigger)
        await self.each(lambda _: runs.acquire())

    async def queue_worker(self) -> None:
        """Every tenth item fails once."""

        async def work(job) -> None:
            if job.attempt == 1 and random.random() < 0.1:
                raise ValueError("failed")

        logging.disable()
        queue = self.client.queue("work", retry_delay=0.05)
        await queue.put_many(self.value() for _ in range(self.count))
        queue.run_worker(work, concurrency=8)
        await queue.wait_until_empty()

    async def queue_take(self) -> None:
        async def take(_: int) -> None:
            async with queue.take():
                pass

        queue = self.client.queue("taken")
        await self.each(lambda _: queue.put(self.value()), 4)
        await self.each(take, 4)

    async def queue_ids(self) -> None:
        queue = self.client.queue("named")
        await self.each(lambda number: queue.put(self.value(), id=number, delay=3600), 4)
        await self.each(queue.cancel, 4)

    async def queue_consumers(self) -> None:
        """So many consumers wait for one item each."""
        queue = self.client.queue("awaited")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.each, lambda _: queue.get(), self.count)
            await trio.sleep(1)
            await self.each(lambda _: queue.put(self.value()), 1)

    async def delayed_priorities(self) -> None:
        """A hundred jobs wait behind delayed items in so many priorities."""
        queue = self.client.priority_queue("urgent")
        await self.each(lambda n: queue.put_many(["later"] * (1 + n % 9), 3 * n, delay=3600), 4)
        await queue.put_many([self.value()] * 100, 60_000)
        for _ in range(100):
            await queue.get()


@dataclass(frozen=True)
class Config:
    limits: dict[str, str]


async def main(name: str, url: str, count: str, value_bytes: str) -> None:
    async with open_client(url) as client:
        await getattr(Programs(client, int(count), int(value_bytes)), name)()


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
