"""Clients that write to every machine while an operator follows advice, and the check for loss."""

from itertools import count

import trio

from tests.sim.checks.violations import LostWrite
from tests.sim.cluster import Cluster, until
from tests.sim.member import FaultyMember
from tests.sim.operators.procedures import machine_of
from tests.sim.operators.site import Site
from trioetcd.actors.backend.buckets import KEY
from trioetcd.wire.pb import mvccpb

WRITE_SECONDS = 0.5  # between two writes to one machine

type Write = tuple[bytes, bytes]  # a key and a value


class Writers:
    def __init__(self, cluster: Cluster, nursery: trio.Nursery) -> None:
        self._cluster, self._nursery = cluster, nursery
        self._site = Site("writers", cluster, [])
        self._numbers = count()
        self._acknowledged: set[Write] = set()
        self.held: dict[str, set[Write]] = {}  # by each running member, when the writers began
        self.have_begun = self.are_paused = False

    async def begin(self) -> None:
        self.have_begun = True
        self.held = {member.name: _writes_of(member) for member in self._cluster.serving}
        for member in self._cluster.members:
            self._nursery.start_soon(self._keep_writing, member)
        await trio.sleep(2 * WRITE_SECONDS)

    async def pause(self) -> None:
        self.are_paused = True
        await trio.sleep(WRITE_SECONDS)

    async def _keep_writing(self, member: FaultyMember) -> None:
        machine = machine_of(member)
        while True:
            if member.is_up and not self.are_paused:
                key = b"meanwhile/%d" % next(self._numbers)
                if not isinstance(await self._site.call(machine, "KV/Put", key=key), Exception):
                    self._acknowledged.add((key, b""))
            await trio.sleep(WRITE_SECONDS)

    async def check(self) -> None:
        """The cluster must accept a further write, and each running member must have all."""
        self.are_paused, before = False, len(self._acknowledged)
        await until(lambda: len(self._acknowledged) > before)
        assert len(self._acknowledged) > before, "no member accepts a write"
        await self.pause()
        expected = self._acknowledged.union(*self.held.values())
        for member in self._cluster.serving:
            await until(lambda member=member: expected <= _writes_of(member))
            if missing := expected - _writes_of(member):
                raise LostWrite(f"{member.name} lacks {sorted(key for key, _ in missing)}")


def _writes_of(member: FaultyMember) -> set[Write]:
    """Reads the rows, because a member that refuses clients has writes to lose, too."""
    rows = (mvccpb.KeyValue.FromString(row) for _, row in member.node.parts.rows.scan(KEY))
    return {(row.key, row.value) for row in rows}
