"""Write queues: the writes of a client that wait for its window.

Nothing can overtake a write in raft's log, so writes are limited before they are proposed.  A
client has WRITE_WINDOW in flight while others are active, and LONE_WINDOW otherwise, which leaves
most of raft's capacity to a client that arrives later.  Further writes wait here and not in the
socket, so that the client's own renewals and reads are served meanwhile.

A write that may return values also waits until there is memory for them; see `response_memory.py`.
"""

from __future__ import annotations

import math
from collections import deque
from functools import partial
from typing import NamedTuple

import trio

from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pipeline.clients import Client, Clients
from trioetcd.server.api.pipeline.proposals import PendingProposals, refuse_all
from trioetcd.server.api.pipeline.response_memory import MAX_BYTES
from trioetcd.wire.errors import RequestTimeout, Stopped, TooManyRequests
from trioetcd.wire.grpc.server.service import Rest, UnaryCall, finish

LEASE_REVOKE = "/etcdserverpb.Lease/LeaseRevoke"
# In the unit of `write_costs.py`: 190 small puts or 380 KB of values, a few ms of work.
WRITE_WINDOW = 48 << 10
LONE_WINDOW = 2 << 20
# After a window of queued writes, as multiples of the time that they took.  Without a pause all
# members of a cluster are always busy, and each message of another client's call waits.  A write
# that is larger than the window also keeps the disks busy after its response.
PAUSE, PAUSE_AFTER_LARGE_WRITE = 0.5, 2.0
PAUSING_SECONDS = 0.2  # after another client's call; one that calls rarely gets no pauses
# Memory of one client's queue at which its connections are not read, and at which it is refused.
SLOW_BYTES, FULL_BYTES = 32 << 20, 256 << 20
CALL_BYTES = 512  # memory of a queued call, in addition to its request and its entry


class _Write(NamedTuple):
    entry: bytes
    call: UnaryCall
    cost: int
    reserved: int  # bytes, for its response
    deadline: float


class _Queue:
    """The waiting writes of one client, in order, except that revokes of leases go first."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._revokes: deque[_Write] = deque()
        self._others: deque[_Write] = deque()

    def add(self, write: _Write) -> None:
        is_revoke = write.call.method.path == LEASE_REVOKE
        (self._revokes if is_revoke else self._others).append(write)
        self._client.queued += 2 * len(write.entry) + CALL_BYTES

    @property
    def lacks_memory(self) -> bool:
        """Whether the next write has to wait until earlier responses are sent."""
        writes = self._revokes or self._others
        return bool(writes and writes[0].reserved) and self._client.write_responses.is_full

    def take(self, cost: int, memory: float) -> list[_Write]:
        """Remove the first writes until they have this cost or memory; drop cancelled ones."""
        taken = []
        while cost > 0 and (writes := self._revokes or self._others):
            if memory <= 0 and writes[0].reserved:
                break
            write = self._pop(writes)
            if not write.call.closed:
                taken.append(write)
                cost -= write.cost
                memory -= write.reserved
        return taken

    def refuse_late(self, now: float) -> None:
        for writes in (self._revokes, self._others):
            while writes and writes[0].deadline <= now:
                self._pop(writes).call.refuse(RequestTimeout())

    def _pop(self, writes: deque[_Write]) -> _Write:
        write = writes.popleft()
        self._client.queued -= 2 * len(write.entry) + CALL_BYTES
        return write


class WriteQueues:
    """Invariant: a client with queued writes has one task that proposes them."""

    _nursery: trio.Nursery  # of `run`, which starts before any client calls

    def __init__(
        self, pending: PendingProposals, clients: Clients, status: RaftStatus, timeout: float
    ) -> None:
        """A write that has waited for `timeout` seconds is refused."""
        self._pending = pending
        self._clients = clients
        self._status = status
        self._timeout = timeout
        self._queues: dict[Client, _Queue] = {}
        self._is_stopped = False

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Hold the clients' tasks."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            try:
                await trio.sleep_forever()
            finally:
                self._is_stopped = True

    def add(
        self,
        entries: list[bytes],
        calls: list[UnaryCall],
        client: Client,
        cost: int,
        reserved: dict[UnaryCall, int],
    ) -> Rest | None:
        """Like `PendingProposals.add`, but writes beyond the client's window are queued.

        `reserved` has the memory for the responses of those that may return values.
        """
        needed = cost if len(entries) > 1 else 1  # a single write may be larger than the window
        memory = sum(reserved.values())
        if self._is_stopped or (
            not client.queued
            and client.writing + needed <= self._window()
            and (not memory or client.write_responses.bytes + memory <= MAX_BYTES)
        ):
            return self._pending.add(entries, calls, client, cost, memory)
        queue = self._queues.get(client)
        if queue is None:
            queue = self._queues[client] = _Queue(client)
            self._nursery.start_soon(self._propose_queued, client, queue)
        deadline = trio.current_time() + self._timeout
        for entry, call in zip(entries, calls, strict=True):
            if client.queued < FULL_BYTES:
                queue.add(
                    _Write(entry, call, cost // len(entries), reserved.get(call, 0), deadline)
                )
            else:
                client.note_refusal()
                call.refuse(TooManyRequests())
        return partial(self._wait_for_capacity, client) if client.queued > SLOW_BYTES else None

    def queued_bytes(self) -> int:
        """About the size of the entries in all queues."""
        return sum(client.queued for client in self._queues) // 2

    def _window(self) -> int:
        return WRITE_WINDOW if self._clients.is_contended(trio.current_time()) else LONE_WINDOW

    async def _wait_for_capacity(self, client: Client) -> None:
        def is_slowed() -> bool:
            # Unsent responses need the WINDOW_UPDATEs that a paused connection would not read.
            return client.queued > SLOW_BYTES and not client.write_responses.awaits_client

        while is_slowed():
            await client.pause_while(is_slowed)

    async def _propose_queued(self, client: Client, queue: _Queue) -> None:
        try:
            while client.queued:
                await client.pause_while(
                    lambda: client.writing >= self._window() or queue.lacks_memory
                )
                queue.refuse_late(trio.current_time())
                if self._has_capacity(client):
                    await self._propose_part(client, queue)
                await trio.lowlevel.checkpoint()  # inline steps may have applied them already
        finally:
            del self._queues[client]
            while writes := queue.take(LONE_WINDOW, math.inf):
                refuse_all([write.call for write in writes], Stopped())

    def _has_capacity(self, client: Client) -> bool:
        """If the log has nothing to apply after a pause, the writes in flight may be lost."""
        return client.writing < (self._window() if self._status.unapplied else LONE_WINDOW)

    async def _propose_part(self, client: Client, queue: _Queue) -> None:
        began = trio.current_time()
        is_contended = self._clients.is_contended(began)
        # One half of a lone client's window is appended while the other is applied.
        cost = WRITE_WINDOW if is_contended else LONE_WINDOW // 2
        writes = queue.take(cost, MAX_BYTES - client.write_responses.bytes)
        if not writes:
            return
        entries, calls, costs, reserved, _ = map(list, zip(*writes, strict=True))
        await finish(self._pending.add(entries, calls, client, sum(costs), sum(reserved)))
        is_large, is_sole_voter = costs[-1] >= WRITE_WINDOW, self._status.reads_open
        if (is_large or not is_sole_voter) and self._clients.is_contended(began, PAUSING_SECONDS):
            await client.pause_while(lambda: client.writing > 0)
            factor = PAUSE_AFTER_LARGE_WRITE if is_large else PAUSE
            await client.pause(factor * (trio.current_time() - began))
