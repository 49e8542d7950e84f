"""One program for all clients: it enters a block, works in it, and suffers a fault at one point."""

from contextlib import suppress
from itertools import count

from trioetcd import LeaseLost, NotAcquired

PATIENCE_SECONDS = 20
TTL = 600  # no lease expires, so a lease that is gone was revoked
_numbers = count()


async def term(host, client, name):
    return await host.first(client.terms(name, ttl=TTL))


async def job(host, client, name):
    await host.result(client.queue(name).put("item"))
    return client.queue(name).take(ttl=TTL)


def plain(make):
    async def block(host, client, name):
        return make(client, name)

    return block


LOSABLE = {
    "lock": plain(lambda client, name: client.lock(name, ttl=TTL)),
    "term": term,
    "lease": plain(lambda client, name: client.lease(TTL)),
    "job": job,
    "barrier": plain(lambda client, name: client.barrier(name).held(ttl=TTL)),
    "double barrier": plain(lambda client, name: client.double_barrier(name, 1).inside(ttl=TTL)),
}
BLOCKS = LOSABLE | {
    "busy lock": plain(lambda client, name: client.lock("busy", ttl=TTL, wait=0)),
    "presence": plain(lambda client, name: client.presence(name, ttl=TTL)),
    "cache": plain(lambda client, name: client.cache(name)),
    "watch": plain(lambda client, name: client.watch(name)),
}


async def put(host, client):
    await host.result(client.put("work", ""))


async def try_lock(host, client):
    with suppress(NotAcquired):
        await host.within(client.lock("busy", ttl=TTL, wait=0), None)


async def stm(host, client):
    await host.result(client.stm(lambda stm: stm.get("work")))


async def pause(host, client):
    await host.sleep(0)


class Trial:
    """One run of the program.  The host calls `pass_point` wherever a fault can arrive."""

    def __init__(self, host, block, step, faults, point, leases):
        """`faults` has the distance of each fault from `point`.  New leases appear in `leases`."""
        self.host, self.point = host, point
        self.suffered = set()
        self.has_begun = self.has_finished = False  # the body
        self.raised = None
        self._block, self._step, self._faults, self._leases = block, step, faults, leases
        self._passed = 0
        self._has_missed_loss = False
        self._lease = None  # of the body

    @property
    def is_past_the_end(self):
        return self._passed <= self.point

    @property
    def outcome(self):
        """What the program has seen, in terms that all clients share."""
        is_hosts = self.host.is_cancellation(self.raised)
        return self.has_begun, "cancelled" if is_hosts else type(self.raised).__name__

    async def prepare(self, client):
        self._client = client
        self._manager = await BLOCKS[self._block](self.host, client, f"trial{next(_numbers)}")
        self._leases.clear()

    async def run(self):
        await self.host.within(self._manager, self._body)

    def pass_point(self):
        self._passed += 1
        for fault, distance in self._faults.items():
            if self._passed - 1 == self.point + distance:
                self.suffered.add(fault)
                if fault != "loss":
                    getattr(self.host, fault)()
                elif self._leases:
                    self.host.lose(self._leases[0])

    async def _body(self, value):
        self.has_begun = True
        self._lease = self._leases[-1] if self._block in LOSABLE else None
        for _ in range(self.host.steps):
            await self._work()
        if self._is_lost():  # a program that goes on until it is stopped
            for _ in range(self.host.steps):
                await self._work()
            if self._step is pause:
                await self.host.sleep(PATIENCE_SECONDS)
            self._has_missed_loss = True  # an exception could be replaced by LeaseLost
        self.has_finished = True

    async def _work(self):
        await self.host.wrapped(lambda: self._step(self.host, self._client))

    def _is_lost(self):
        return self._lease is not None and self._lease.lost_because == "planted"

    def check(self):
        where = f"at point {self.point} of {self._faults}, after {self.suffered}: {self.raised!r}"
        assert not self._has_missed_loss, f"the body has missed the loss {where}"
        if self.host.owes_cancellation(self):
            assert self.host.is_cancellation(self.raised), f"a cancellation is lost {where}"
        elif self.suffered <= {"loss"} and self.has_begun and not self.has_finished:
            expected = type(None) if self._block == "term" else LeaseLost
            assert type(self.raised) is expected, f"a loss is misreported {where}"
        if not self.suffered:
            assert self.has_finished or self._block == "busy lock", where
