"""Calls that are aimed at the member, and made at the moment, where a bug would show.

Random calls rarely meet the few milliseconds in which a new leader is not up to date, and enough of
them would make every seed slow.  The prober looks inside the members to choose its calls.  The
results are judged like those of any other client.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import trio

from tests.sim.checks.acknowledgements import Acknowledgements
from tests.sim.checks.history import Get, Put, WatchRecord
from tests.sim.checks.violations import Stall
from tests.sim.cluster import Cluster, at_once, changed
from tests.sim.member import FaultyMember
from tests.sim.workloads.client import KEYS, Client
from tests.sim.workloads.standing_leases import StandingLeases
from trioetcd.wire.support.tasks import background_tasks

MAX_CALLS = 5  # that are under way at one member
FOLLOWER_CHANCE = 0.25  # of a read at a follower that lacks only the latest revision
WATCH_CHANCE = 0.15  # of a short watch after a write
WATCH_SECONDS = 0.5
WRITE_TIMEOUTS = 20  # election timeouts within which writes must succeed


class Prober:
    """Reads where a stale result is possible, and writes where two histories could begin."""

    _nursery: trio.Nursery

    def __init__(
        self, cluster: Cluster, client: Client, seen: Acknowledgements, leases: StandingLeases
    ) -> None:
        """`client` is a client of all members."""
        self._cluster = cluster
        self._client = client
        self._rng = client.rng
        self._seen = seen
        self._leases = leases
        self._calls: Counter[FaultyMember] = Counter()

    async def run(self) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as self._nursery:
            for member in self._cluster.members:
                self._nursery.start_soon(self._follow_role, member)
            while True:
                await changed(lambda: self._seen.revision)
                self._probe_laggards()
                if self._rng.random() < WATCH_CHANCE:
                    self._start(self._rng.choice(self._cluster.members), self._watch)

    async def _follow_role(self, member: FaultyMember) -> None:
        """Call a member as soon as it has started, or has won or lost the leadership."""
        while True:
            await changed(lambda: member.node and member.node.parts.raft.status.leading_term)
            if member.node is not None:
                self._start(member, self._read)
            if member in self._cluster.leaders:
                self._start(member, self._revoke)
                for leader in self._cluster.leaders:
                    self._start(leader, self._write)

    def _probe_laggards(self) -> None:
        for member in self._cluster.serving:
            lag = self._seen.revision - member.node.parts.store.revision
            is_suspect = lag > 1 or member in self._cluster.leaders
            if lag > 0 and (is_suspect or self._rng.random() < FOLLOWER_CHANCE):
                self._start(member, self._read)

    def _start(self, member: FaultyMember, call: Callable[[Client], Awaitable[None]]) -> None:
        async def run() -> None:
            await call(self._client.at(self._cluster.members.index(member)))
            self._calls[member] -= 1

        if self._calls[member] < MAX_CALLS:
            self._calls[member] += 1
            self._nursery.start_soon(run)

    async def _read(self, client: Client) -> None:
        await client.do(Get(self._rng.choice(KEYS)))

    async def _write(self, client: Client) -> None:
        await client.do(Put(self._rng.choice(KEYS), client.short_value()))

    async def _revoke(self, client: Client) -> None:
        """Revoke a lease, and then ask for it at the members that still have it."""
        if held := await self._leases.revoke_one(client):
            for member in self._cluster.serving:
                if member.node.parts.state.leases.exists(held.lease):
                    self._start(member, partial(Client.expect_gone, held=held))

    async def _watch(self, client: Client) -> None:
        """Watch from the past, the present or the near future, while writes go on."""
        start = max(1, self._seen.revision + self._rng.choice((-30, -8, -3, -1, 0, 1, 2)))
        start = self._rng.choice((start, start, start, 0))
        keys = self._rng.choice([(self._rng.choice(KEYS), b""), (KEYS[0], KEYS[3]), (b"\0", b"\0")])
        await client.watch_briefly(WatchRecord(start, *keys), WATCH_SECONDS)


async def expect_writes(
    cluster: Cluster, members: Sequence[FaultyMember], writes: int, when: str
) -> None:
    """Like `write_through`, for members that must serve.  Raises Stall."""
    seconds = WRITE_TIMEOUTS * members[0].settings.election_timeout
    if not await write_through(cluster, members, writes, seconds):
        cluster.check()
        raise Stall(f"writes through {[one.name for one in members]} fail for {seconds} s {when}")


async def write_through(
    cluster: Cluster, members: Sequence[FaultyMember], writes: int, seconds: float
) -> bool:
    """Write through all these members, and return in the instant of the last acknowledgement.

    Returns False if they have not acknowledged so many writes together in time.
    """
    done = trio.Event()

    async def keep_writing(member: FaultyMember) -> None:
        nonlocal writes
        await at_once(lambda: member.node and member.node.parts.raft.status.leader)
        async with cluster.new_client(member) as client:
            client.patience = (1.5 * member.settings.election_timeout,)
            while writes > 0:
                await client.write_until_acknowledged()
                writes -= 1
            done.set()

    with trio.move_on_after(seconds):
        async with background_tasks() as nursery:
            for member in members:
                nursery.start_soon(keep_writing, member)
            await done.wait()
    return done.is_set()
