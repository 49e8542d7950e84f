"""Clients of bulk simulations, which make many calls at once.

The calls that a client begins together share a connection and arrive in one piece, or nearly so.
"""

import random
from collections.abc import Awaitable, Callable, Sequence

import trio

from tests.sim.checks.history import Delete, Put, PutAll, Range
from tests.sim.cluster import Cluster
from tests.sim.process import PausableProcess
from tests.sim.workloads.client import PATIENCE, Client
from tests.sim.workloads.listings import list_ranges
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb

ALL = b"many/", b"many0"
LONE = tuple(b"lone/%d" % number for number in range(3))  # keys beside them, that are watched
TXN_KEYS = 100  # put by one transaction
FIRST_VICTIM = 1000  # the number of the first client that dies
LIFE_SECONDS = 0.005, 0.1  # of such a client, on average
FOR_EVER = 100_000.0  # seconds


def key(number: int) -> bytes:
    return b"many/%05d" % number


class BulkClients:
    """Invariant: nothing is compacted that the cluster's observer has not seen."""

    def __init__(
        self, cluster: Cluster, clients: Sequence[Client], keys: int, victims: trio.Nursery
    ) -> None:
        """`victims` is for clients that die, and for what they leave behind."""
        self._cluster = cluster
        self._victims = victims
        self._clients = clients
        self._keys = keys
        self._rng = cluster.generator()
        self._dying = 0
        self.compacted = 0  # the latest revision that a client has asked to compact
        self.kinds: dict[str, Callable[[Client], Awaitable[None]]] = {
            "put": self.put,
            "delete": self.delete,
            "fill": self.fill,
            "list": self.list,
            "compact": self.compact,
            "compact a list": self.compact_beside_lists,
            "die": self.die,
        }

    async def act(self, kind: str, within: float) -> None:
        """Let one of the clients do this, within so many seconds."""
        client = self._rng.choice(self._clients)
        await trio.sleep(self._rng.uniform(0, within))
        await self.kinds[kind](client)

    # -- Writing

    async def put(self, client: Client) -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(client.rng.choice((1, 20, 200))):
                nursery.start_soon(client.do, Put(self._any_key(client.rng), client.value()))

    async def fill(self, client: Client) -> None:
        """Put every key, in as many transactions as needed."""
        async with trio.open_nursery() as nursery:
            for first in range(0, self._keys, TXN_KEYS):
                numbers = range(first, min(first + TXN_KEYS, self._keys))
                pairs = tuple((key(number), client.short_value()) for number in numbers)
                nursery.start_soon(client.do, PutAll(pairs))

    async def delete(self, client: Client) -> None:
        """Delete thousands of keys at once, or some, with a single put behind as the last write."""
        first = client.rng.choice((0, 0, client.rng.randrange(self._keys)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.do, Delete(key(first), ALL[1]))
            await trio.sleep(client.rng.choice((0, 0.002, 0.02)) * client.rng.random())
            nursery.start_soon(client.do, Put(client.rng.choice(LONE), client.value()))

    def _any_key(self, rng: random.Random) -> bytes:
        return rng.choice(LONE) if rng.random() < 0.1 else key(rng.randrange(self._keys))

    # -- Reading

    async def list(self, client: Client) -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(client.rng.choice((1, 3, 10))):
                ranges = [self._any_range(client.rng)]
                if client.rng.random() < 0.3:
                    ranges += [Range(LONE[0], LONE[2]), self._any_range(client.rng)]
                is_serializable = client.rng.random() < 0.2
                nursery.start_soon(self._list, client, ranges, is_serializable)

    async def _list(self, client: Client, ranges: Sequence[Range], is_serializable: bool) -> None:
        await list_ranges(client, ranges, is_serializable=is_serializable)

    def _any_range(self, rng: random.Random) -> Range:
        first = rng.choice((0, 0, rng.randrange(self._keys)))
        readable = range(max(self.compacted, 1), self._cluster.observer.revision + 1)
        return Range(
            key(first),
            ALL[1],
            revision=rng.choice((0, rng.choice(readable or (0,)))),
            limit=rng.choice((0, 0, 1, 1000, 1001, self._keys - first)),
            keys_only=rng.random() < 0.2,
            count_only=rng.random() < 0.1,
            newest_first=rng.random() < 0.2,
        )

    # -- Compacting

    async def compact(self, client: Client) -> None:
        self._cluster.observer.look()
        last = self._cluster.observer.revision
        await self._compact(client, last - client.rng.choice((0, 0, 3, 30)))

    async def compact_beside_lists(self, client: Client) -> None:
        """List revisions that a compaction is about to remove."""
        self._cluster.observer.look()
        last = self._cluster.observer.revision
        revision = max(self.compacted, last - client.rng.choice((1, 1, 5, 40)))
        pause = client.rng.choice((0.0, 0.0001, 0.001))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._compact, self._rng.choice(self._clients), last)
            for _ in range(30):
                await trio.sleep(client.rng.uniform(0, pause))
                before = Range(*ALL, revision=revision, count_only=client.rng.random() < 0.8)
                nursery.start_soon(self._list, client, [before], False)

    async def _compact(self, client: Client, revision: int) -> None:
        self.compacted = max(self.compacted, revision)
        client.notes.trace.note(client.name, f"compacts at {revision}")
        request = etcdserverpb.CompactionRequest(revision=revision)
        try:
            await client.call("/etcdserverpb.KV/Compact", request.SerializeToString())
        except EtcdError as error:
            client.notes.refused(error)

    # -- Dying

    async def die(self, _: Client) -> None:
        """Let a client ask for many long lists and die before they arrive."""
        self._dying += 1
        self._victims.start_soon(self._die, FIRST_VICTIM + self._dying)

    async def _die(self, number: int) -> None:
        """Kill the client, cut its host's power, or pause it until the end."""
        network, rng, name = self._cluster.network, self._rng, f"client{number}"
        manner = rng.choice(("is killed", "loses power", "is paused"))
        process = PausableProcess()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ask_much, number, rng.choice((1, 10, 40)), process)
            await trio.sleep(rng.expovariate(1 / rng.choice(LIFE_SECONDS)))
            self._cluster.trace.note(name, manner)
            if manner == "is killed":
                network.kill(name)
            elif manner == "loses power":
                network.power_off(name)
            else:
                process.pause(FOR_EVER)
                try:
                    await trio.sleep_forever()
                finally:
                    process.end()
            nursery.cancel_scope.cancel()

    async def _ask_much(self, number: int, lists: int, process: PausableProcess) -> None:
        process.enter()
        async with self._cluster.client(number) as client, trio.open_nursery() as nursery:
            client.patience = (*PATIENCE, FOR_EVER)  # a deadline would end its calls by itself
            for _ in range(lists):
                nursery.start_soon(self._list, client, [Range(*ALL)], False)
