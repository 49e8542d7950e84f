"""Random events: in the end no renewal waits and no lease is left.

Each event comes while something else is under way: a slow proposal, a refused one, or a leadership
that ends in the middle of either.
"""

import random
from contextlib import suppress

import pytest
import trio
import trio.testing

from tests.actors.lease.world import ELECTION, Log, renewed
from trioetcd.process.trio_internals import repeatable
from trioetcd.wire.errors import EtcdError, LeaseExists, RequestTimeout

STEPS = 300
MAX_TTL = 400  # seconds; some of them are longer than the interval between checkpoints
INTERVAL = 100.0


class Run:
    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.log = Log()
        self.term = 1
        self.renewals = 0  # that have no answer yet

    async def main(self) -> None:
        rng, log = self.rng, self.log
        interval = rng.choice([None, INTERVAL])
        async with trio.open_nursery() as clients, log.running(checkpoint_interval=interval):
            for _ in range(STEPS):
                actions = [self.grant, self.renew, self.lead, self.follow, self.stall, self.refuse]
                action = rng.choices(actions, [20, 40, 2, 1, 10, 10])[0]
                action(clients)
                if rng.random() < 0.4:
                    await trio.sleep(rng.choice([0.0, 0.5, 3.0, 60.0]))
            log.gate.set()
            log.refusal = None
            self.lead(clients)
            await trio.sleep(ELECTION + MAX_TTL + 10)
            assert self.renewals == 0
            assert log.lessor.inbox.unanswered == 0
            assert not list(log.table.leases())

    def grant(self, _: trio.Nursery) -> None:
        with suppress(LeaseExists):
            self.log.grant(self.rng.randrange(1, 20), self.rng.choice([2, 30, MAX_TTL]))

    def renew(self, clients: trio.Nursery) -> None:
        self.renewals += 1
        clients.start_soon(self._renew, self.rng.randrange(1, 20))

    async def _renew(self, lease_id: int) -> None:
        with suppress(EtcdError):
            assert await renewed(self.log.lessor, lease_id) > 0
        self.renewals -= 1

    def lead(self, _: trio.Nursery) -> None:
        self.term += 1
        self.log.lessor.lead(self.term)

    def follow(self, _: trio.Nursery) -> None:
        self.log.lessor.follow()

    def stall(self, _: trio.Nursery) -> None:
        """What is proposed waits, or goes on."""
        if self.log.gate.is_set():
            self.log.gate = trio.Event()
        else:
            self.log.gate.set()

    def refuse(self, _: trio.Nursery) -> None:
        self.log.refusal = None if self.log.refusal else RequestTimeout()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_in_the_end_no_renewal_waits_and_no_lease_is_left(seed):
    run = Run(seed)
    with repeatable(seed):
        trio.run(run.main, clock=trio.testing.MockClock(autojump_threshold=0))
