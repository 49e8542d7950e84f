"""Processes that embed their members, with the same settings, in a seeded order of events.

    python -m tests.sim.embedded FIRST_SEED COUNT [--trace]

They start, stop, are killed, lose their disks, are cut off, leave, and are removed.  What they see
is compared outside the store: all must read one founding mark, and no period may get two runs.
With an even seed a majority always has its data, and then all must serve in the end.
"""

import logging
import random
import sys
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import trio

from tests.seams import open_node
from tests.sim.clock import SimulatedClock
from tests.sim.cluster import rare_collections
from trioetcd import EtcdError, NoAnswer, NodeSettings, NodeStopped, StartError, op
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.process.trio_internals import repeatable
from trioetcd.server.node import seams
from trioetcd.testing.member import EPOCH_SECONDS, Environment, Member
from trioetcd.testing.network import SimulatedNetwork
from trioetcd.testing.trace import Trace, TraceLog
from trioetcd.wire.support.tasks import background_tasks

NAMES, FOUNDERS = "abcde", "abc"
EVENTS = 40
EVERY = 2.0  # seconds between the runs of the job
SETTLE_SECONDS = 180.0


class Process(Member):
    def __init__(self, world: World, name: str, rng: random.Random):
        settings = NodeSettings(
            name=name,
            peer_urls=(f"http://{name}:2380",),
            heartbeat_interval=0.2,
            founders={one: (f"http://{one}:2380",) for one in FOUNDERS},
        )
        super().__init__(world.environment, settings, rng)
        self.world = world
        self.has_served = False  # with its present disk
        self.is_lost = False  # it has lost its disk, and has not served since
        self.is_out = False  # its disk is that of a removed member
        self.leaves = False  # at its next orderly stop
        self.skew = rng.uniform(-3, 3)  # of its clock, in seconds

    def wipe(self):
        self._note("loses its disk")
        self.disk, self._engine = self.new_disk(), None
        self.is_lost, self.has_served, self.is_out = not self.is_out, False, False

    async def _serve(self, mount):
        self._process.enter()
        try:
            async with open_node(
                self.settings,
                log=TraceLog(self._environment.trace, self.name),
                rng=self._rng,
                disk=mount,
                engine=self.open_engine(mount, Path()),
                network=self._environment.network.host(self.name),
                password_worker=InlineExecutor(),
            ) as node:
                if mount.is_gone:
                    return
                self.node, self.has_served, self.is_lost = node, True, False
                self._note("serves")
                async with node.client() as client, background_tasks() as nursery:
                    nursery.start_soon(self._work, client, mount)
                    await self._leave.wait()
                if self.leaves:
                    with suppress(EtcdError, RuntimeError):
                        await node.leave()
                        self.is_out = True
        except (NodeStopped, StartError) as error:
            if "removed from the cluster" in str(error):
                self.is_out = True
            elif "has not reached this member" not in str(error):  # it was cut off while it joined
                raise
        finally:
            self.leaves = False

    async def _work(self, client, mount):
        def clock():
            return trio.current_time() + self.skew

        client._endpoints.rng = self._rng
        while True:
            with suppress(NoAnswer):
                marked = await client.txn(
                    when=[op.key("mark").is_absent],
                    then=[op.put("mark", f"{self.name}{self.boots}"), op.get("mark")],
                    otherwise=[op.get("mark")],
                )
                self.world.marks.add(marked.get("mark").text)
                async for period in client.schedule("job", EVERY, ttl=3, clock=clock):
                    async with period as run:
                        if not mount.is_gone:
                            self.world.runs.append((run.due, run.token))
                        await trio.sleep(self._rng.uniform(0, EVERY))
            await trio.sleep(1)


class World:
    def __init__(self, seed: int, nursery: trio.Nursery, trace: Trace):
        self.rng = random.Random(seed)
        self.is_careful = seed % 2 == 0
        self.network = SimulatedNetwork(self._new_rng())
        self.environment = Environment(nursery, self.network, trace)
        self.processes = [Process(self, name, self._new_rng()) for name in NAMES]
        self.marks: set[str] = set()
        self.runs: list[tuple[float, int]] = []
        self.removals = 0  # under way, or of unknown outcome

    def _new_rng(self):
        return random.Random(self.rng.getrandbits(64))

    async def disturb(self):
        events = [self.start] * 8 + [self.end, self.wipe, self.wipe, self.cut, self.heal, self.heal]
        events += [self.leave, self.remove]
        for _ in range(EVENTS):
            await self.rng.choice(events)(self.rng.choice(self.processes))
            await trio.sleep(self.rng.choice([0, 0.05, 1, 3, 8]) * self.rng.random())
            self.check()

    async def start(self, process):
        down = [one for one in self.processes if not one.is_up]
        for one in self.rng.sample(down, min(len(down), self.rng.randint(1, 2))):
            if one.is_out and self.rng.random() < 0.7:
                one.wipe()
            one.boot()

    async def end(self, process):
        if process.is_up:
            self.rng.choice([process.kill, process.lose_power, process.stop])()

    async def wipe(self, process):
        """One founder always keeps its data: without any, a new cluster is the right result."""
        others = [one for one in self.processes if one is not process]
        if not any(one.has_served and one.name in FOUNDERS for one in others):
            return
        if self.is_careful and not self._can_spare(process):
            return
        if process.is_up:
            process.lose_power()
            await process.ended()
        process.wipe()
        process.boot()

    def _can_spare(self, process):
        """Whether three members have their data, and no other loss is under way."""
        with_data = [one for one in self.processes if one.has_served and not one.is_out]
        is_calm = not self.removals and not any(one.is_lost or one.leaves for one in self.processes)
        return is_calm and len(with_data) >= 3

    async def cut(self, process):
        side = self.rng.sample(NAMES, self.rng.randint(1, 2))
        self.environment.trace.note("network", f"cuts {side}")
        self.network.cut(side, [name for name in NAMES if name not in side])

    async def heal(self, process):
        self.environment.trace.note("network", "heals")
        self.network.calm()

    async def leave(self, process):
        if process.node is not None and (not self.is_careful or self._can_spare(process)):
            process.leaves = True
            process.stop()

    async def remove(self, process):
        other = self.rng.choice(self.processes)
        if process.node is None or other.node is None:
            return
        if self.is_careful and not self._can_spare(other):
            return
        self.removals += 1
        member_id = other.node.member_id
        with suppress(NoAnswer), trio.move_on_after(10):
            async with process.node.client() as client:
                try:
                    await client.cluster.remove(member_id)
                    other.is_out = True
                except EtcdError as error:
                    if isinstance(error, NoAnswer):
                        raise
            self.removals -= 1

    async def settle(self):
        """Start all, until they are the voters of one cluster that runs the job."""
        self.network.calm()
        await trio.sleep(30)  # for departures under way
        with trio.move_on_after(SETTLE_SECONDS if self.is_careful else 30):
            while not all(one.node for one in self.processes):
                await self.start(None)
                await trio.sleep(1)
                self.check()
        if self.is_careful:
            assert [one.name for one in self.processes if one.node is None] == []
            before = len(self.runs)
            await trio.sleep(12)
            assert len(self.runs) > before
            for process in self.processes:
                assert sorted(one.name for one in process.node.parts.membership.voters) == [*NAMES]

    def check(self):
        for process in self.processes:
            if process.failure is not None:
                raise process.failure
        assert len(self.marks) <= 1, "two clusters"
        assert len(dict(self.runs)) == len(self.runs), "a period has run twice"
        tokens = [token for _, token in sorted(self.runs)]
        assert tokens == sorted(set(tokens))


def run(seed: int, trace=None) -> World:
    clock = SimulatedClock()

    async def main():
        async with background_tasks() as nursery:
            world = World(seed, nursery, Trace(trace))
            clock.network = world.network
            await world.disturb()
            await world.settle()
            world.check()
            return world

    wall_clock = SimpleNamespace(
        time=lambda: EPOCH_SECONDS + trio.current_time(), thread_time=trio.current_time
    )
    with (
        patch.object(seams, "time", wall_clock),
        repeatable(seed),
        rare_collections(),
    ):
        return trio.run(main, clock=clock)


if __name__ == "__main__":
    logging.disable()
    first, count = map(int, sys.argv[1:3])
    for seed in range(first, first + count):
        print(seed, end=": ", flush=True)
        print(len(run(seed, print if "--trace" in sys.argv else None).runs), "runs")
