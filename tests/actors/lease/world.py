"""Fakes of the database and the log around the lease actor, and queries to that actor."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from trioetcd.actors.kernel import Reply
from trioetcd.actors.lease.actor import RENEW, AwaitedQuery, Lessor, run_lessor
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.wire.pb import etcdserverpb


class Rows:
    """A sink that keeps its rows."""

    def __init__(self) -> None:
        self.rows: dict[bytes, bytes] = {}

    def put(self, bucket: str, key: bytes, value: bytes) -> None:
        assert bucket == "lease"
        self.rows[key] = value

    def delete(self, bucket: str, key: bytes) -> None:
        assert bucket == "lease"
        del self.rows[key]


ELECTION = 1.0  # seconds


async def ask(lessor: Lessor, lease_id: int, kind: int):
    query = AwaitedQuery(lease_id, kind)
    lessor.ask([query], Reply(lambda _: None, query.settle))
    return await query.wait()


async def renewed(lessor: Lessor, lease_id: int) -> int:
    return (await ask(lessor, lease_id, RENEW)).granted_ttl


class Log:
    """Applies what is proposed to the table, at once or when `gate` is opened."""

    def __init__(self) -> None:
        self.rows = Rows()
        self.table = LeaseTable(self.rows, min_ttl=1)
        self.lessor = Lessor()
        self.gate = trio.Event()
        self.gate.set()
        self.refusal: Exception | None = None
        self.proposed: list[tuple[float, str, object]] = []
        self.terms: list[int] = []  # in which each was to be proposed
        self.in_flight = 0
        self.most_in_flight = 0

    async def propose(self, name: str, payload: bytes, term: int) -> tuple[int, bytes]:
        assert name in ("lease_revoke", "lease_checkpoint")
        self.terms.append(term)
        revoke = etcdserverpb.LeaseRevokeRequest.FromString(payload)
        checkpoints = etcdserverpb.LeaseCheckpointRequest.FromString(payload).checkpoints
        shown = [(checkpoint.ID, checkpoint.remaining_TTL) for checkpoint in checkpoints]
        what = revoke.ID if name == "lease_revoke" else shown
        self.proposed.append((trio.current_time(), name, what))
        self.in_flight += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight)
        try:
            await self.gate.wait()
            await trio.lowlevel.checkpoint()
        finally:
            self.in_flight -= 1
        if self.refusal is not None:
            raise self.refusal
        if name == "lease_revoke":
            self.revoke(revoke.ID)
        else:
            for checkpoint in checkpoints:
                self.table.checkpoint(checkpoint.ID, checkpoint.remaining_TTL)
            changes = self.table.take_changes()
            if changes is not None:  # else all of them were revoked meanwhile
                self.lessor.changed(changes)
        return 1, b""

    def grant(self, lease_id: int, ttl: int) -> None:
        self.table.grant(lease_id, ttl)
        self.lessor.changed(self.table.take_changes())

    def revoke(self, lease_id: int) -> None:
        keys = self.table.revoke(lease_id)
        self.lessor.changed(self.table.take_changes())
        assert isinstance(keys, list)

    def revoked(self) -> list[tuple[float, object]]:
        return [(time, what) for time, name, what in self.proposed if name == "lease_revoke"]

    def checkpointed(self) -> list[tuple[float, object]]:
        return [(time, what) for time, name, what in self.proposed if name == "lease_checkpoint"]

    @asynccontextmanager
    async def running(
        self, *, term: int | None = 1, checkpoint_interval: float | None = None
    ) -> AsyncIterator[Lessor]:
        """A lessor that leads in `term`."""
        if term is not None:
            self.lessor.lead(term)
        async with trio.open_nursery() as nursery:

            async def run(*, task_status: trio.TaskStatus[Lessor]) -> None:
                await run_lessor(
                    self.lessor,
                    self.table,
                    self.propose,
                    election_timeout=ELECTION,
                    checkpoint_interval=checkpoint_interval,
                    task_status=task_status,
                )

            yield await nursery.start(run)
            nursery.cancel_scope.cancel()
