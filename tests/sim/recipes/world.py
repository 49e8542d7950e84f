"""What the programs, the workloads and the faults of one seed share."""

from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import trio

from tests.sim.checks.violations import Violation
from tests.sim.cluster import Cluster
from tests.sim.recipes.store import StoreHistory
from trioetcd import Client

if TYPE_CHECKING:
    from tests.sim.recipes.program import Program

TTL = 6  # seconds, of all leases: a lease usually survives an election
BEAT_SECONDS = 2  # bursts begin at multiples of this time, as the periods of schedules do


class World:
    """`admin` is a client in the programs' namespace that only the members' faults affect."""

    def __init__(
        self, cluster: Cluster, admin: Client, faults: Collection[str], nursery: trio.Nursery
    ) -> None:
        self.cluster = cluster
        self.admin = admin
        self.nursery = nursery
        self.rng = cluster.generator()
        self.store = StoreHistory(cluster.observer)
        self.programs: list[Program] = []
        self.effects = Counter(dict.fromkeys(faults, 0))  # how often each chosen fault has struck
        self.is_calm = False  # all faults have ended
        self.revoked: set[int] = set()  # leases that were revoked by an operator
        self.next_burst = trio.Event()

    def has_fault(self, name: str) -> bool:
        return name in self.effects and not self.is_calm

    def note_fault(self, name: str, what: str) -> None:
        self.effects[name] += 1
        self.cluster.trace.note("fault", f"{name}: {what}")

    @contextmanager
    def reporting(self) -> Iterator[None]:
        """End the run with the block's Violation, even if the block's caller drops errors."""

        async def fail(violation: Violation) -> None:
            raise violation

        try:
            yield
        except Violation as violation:
            self.nursery.start_soon(fail, violation)
            raise

    async def burst(self) -> None:
        """Let all resting tasks begin a round.

        Work in bursts costs little CPU time, has the most contention, and leaves no later event to
        rescue a task that has missed its wakeup.
        """
        await trio.sleep(BEAT_SECONDS - trio.current_time() % BEAT_SECONDS)
        self.cluster.trace.note("world", "begins a burst")
        self.next_burst.set()
        self.next_burst = trio.Event()
