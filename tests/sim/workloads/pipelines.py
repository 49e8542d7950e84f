"""Clients that send puts without waiting for the earlier ones, and give some of them up.

A pipeline is one connection to one member.  It puts ascending numbers into a key of its own, so the
key's values must ascend in the log too.
"""

from contextlib import suppress
from itertools import count, pairwise

import trio

from tests.sim.checks.violations import ReorderedWrite
from tests.sim.cluster import Cluster
from tests.sim.feature import Feature
from tests.sim.member import FaultyMember
from tests.sim.workloads.client import RETRY_SECONDS, UNRECORDED
from tests.sim.workloads.rpc import ROOT, Connection
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.errors import Unavailable

PREFIX = UNRECORDED + b"pipeline/"
PATIENCE = (0.02, 0.7, 9.0, 9.0)  # seconds, of which each put chooses one
PAUSE_SECONDS = 0.001, 0.06  # between two puts; without a pause Trio would choose their order
MAX_OPEN = 50  # puts of a pipeline; the member's limits on calls must not change their order


class Pipelines(Feature):
    """A pipeline to each voter.  A use is an acknowledged put."""

    chance, voters = 0.15, 3

    async def work(self, cluster: Cluster) -> None:
        self._keys = (PREFIX + b"%d" % number for number in count())
        async with trio.open_nursery() as nursery:
            for member in cluster.voters:
                nursery.start_soon(self._reconnect, cluster, member)

    async def _reconnect(self, cluster: Cluster, member: FaultyMember) -> None:
        while True:
            with suppress(EtcdError):
                async with cluster.connect(member) as connection:
                    if cluster.user:
                        await connection.log_in(*ROOT)
                    await connection.call("Maintenance/Status")  # waits for the connection
                    await self._send(connection, member, next(self._keys))
            await trio.sleep(RETRY_SECONDS)

    async def _send(self, connection: Connection, member: FaultyMember, key: bytes) -> None:
        """Put until the connection may have been replaced, which would end the order."""

        async def put(number: int) -> None:
            with trio.move_on_after(self._rng.choice(PATIENCE)):
                try:
                    await connection.call("KV/Put", key=key, value=b"%d" % number)
                    self.uses += 1
                except Unavailable:
                    nursery.cancel_scope.cancel()
                except EtcdError:
                    pass

        process, numbers = member.node, count()
        async with trio.open_nursery() as nursery:
            while process is not None and member.node is process:
                if len(nursery.child_tasks) < MAX_OPEN:
                    nursery.start_soon(put, next(numbers))
                await trio.sleep(self._rng.uniform(*PAUSE_SECONDS))

    async def check(self, cluster: Cluster) -> None:
        values: dict[bytes, list[int]] = {}
        for _, events in sorted(cluster.observer.log.items()):
            for event in events:
                if event.key.startswith(PREFIX) and event.value is not None:
                    values.setdefault(event.key, []).append(int(event.value))
        for key, numbers in values.items():
            for earlier, later in pairwise(numbers):
                if later <= earlier:
                    raise ReorderedWrite(f"{key!r} got the value {later} after {earlier}")
