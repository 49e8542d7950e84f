"""Write queues: the writes that wait for their client's window, or for the member's.

Nothing can overtake a write in raft's log, so writes are limited before they are proposed: a client
has about WRITE_WINDOW in flight, and all together MEMBER_WINDOW.  Further writes wait here and not
in the socket, so that the client's own renewals and reads are served meanwhile.  They time out only
if no write is applied, so a bulk load takes as long as it needs.
"""

import math
from collections import OrderedDict, deque
from typing import NamedTuple

import trio

from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pipeline.clients import Client
from trioetcd.server.api.pipeline.proposals import PendingProposals, refuse_all
from trioetcd.wire.back_pressure.request_limits import may_queue
from trioetcd.wire.errors import EtcdError, RequestTimeout, Stopped, TooManyRequests
from trioetcd.wire.grpc.server.service import UnaryCall

LEASE_REVOKE = "/etcdserverpb.Lease/LeaseRevoke"
# In the unit of `write_costs.py`: 500 small puts or 1 MB of values, about 10 ms of work.
WRITE_WINDOW = 128 << 10
MEMBER_WINDOW = 8 * WRITE_WINDOW
LITTLE_COST = WRITE_WINDOW // 64  # that a client may have in flight whatever the others have
LOST_WINDOWS = 8  # that may be in flight while the log has nothing to apply
RECHECK_SECONDS = 0.1  # of a window that does not open


class _Write(NamedTuple):
    entry: bytes
    call: UnaryCall
    cost: int
    queued_at: float


class _Queue:
    """The waiting writes of one client, in order, except that revokes of leases go first."""

    def __init__(self, now: float) -> None:
        self.revokes: deque[_Write] = deque()
        self.others: deque[_Write] = deque()
        self.moved_at = now  # when it began, or a part of it was proposed


class WriteQueues:
    """Invariant: a client has a queue, and counts as waiting, while it has `queued` bytes."""

    def __init__(self, pending: PendingProposals, status: RaftStatus, timeout: float) -> None:
        """A write is refused once it has waited for `timeout` seconds in which none was applied."""
        self.queued_bytes = 0  # of the entries in all queues
        self._pending = pending
        self._status = status
        self._timeout = timeout
        self._queues: OrderedDict[Client, _Queue] = OrderedDict()  # the next in turn first
        self._moved_at = 0.0  # when a part of any queue was last proposed
        self._is_running = False
        self._idle = trio.lowlevel.ParkingLot()  # `run`, while there is no queue

    def add(self, entries: list[bytes], calls: list[UnaryCall], client: Client, cost: int) -> None:
        """Like `PendingProposals.add`, but writes that do not fit the windows wait."""
        needed = cost if len(entries) > 1 else 1  # a single write may be larger than the window
        fits = client.writing + needed <= WRITE_WINDOW and (
            self._pending.writing < MEMBER_WINDOW or client.writing + cost <= LITTLE_COST
        )
        if (fits and not client.queued) or not self._is_running:
            self._pending.add(entries, calls, client, cost)
        elif not may_queue(client.queued, len(self._queues), self.queued_bytes):
            client.note_refusal(len(calls))
            refuse_all(calls, TooManyRequests())
        else:
            self._enqueue(entries, calls, client, cost // len(entries))

    def _enqueue(
        self, entries: list[bytes], calls: list[UnaryCall], client: Client, cost: int
    ) -> None:
        now = trio.current_time()
        queue = self._queues.get(client)
        if queue is None:
            queue = self._queues[client] = _Queue(now)
            client.begin_wait()
            self._idle.unpark()
            self._pending.answered.unpark()
        for entry, call in zip(entries, calls, strict=True):
            writes = queue.revokes if call.method.path == LEASE_REVOKE else queue.others
            writes.append(_Write(entry, call, cost, now))
            client.queued += len(entry)
            self.queued_bytes += len(entry)

    def _pop(self, client: Client, writes: deque[_Write]) -> _Write:
        write = writes.popleft()
        client.queued -= len(write.entry)
        self.queued_bytes -= len(write.entry)
        if not client.queued:
            del self._queues[client]
            client.end_wait()
        return write

    async def run(self) -> None:
        """Propose queued writes as the windows open; refuse the rest when cancelled."""
        self._is_running = True
        try:
            while True:
                now = trio.current_time()
                if self._pending.applied_at <= now - self._timeout:
                    self._refuse_older(now - self._timeout, RequestTimeout())
                if self._propose_round(now):
                    await trio.lowlevel.checkpoint()  # inline steps may have applied them already
                elif self._queues:
                    with trio.move_on_after(RECHECK_SECONDS):
                        await self._pending.answered.park()
                else:
                    await self._idle.park()
        finally:
            self._is_running = False
            self._refuse_older(math.inf, Stopped())

    def _refuse_older(self, time: float, error: EtcdError) -> None:
        for client, queue in list(self._queues.items()):
            for writes in (queue.revokes, queue.others):
                while writes and writes[0].queued_at <= time:
                    self._pop(client, writes).call.refuse(error)

    def _propose_round(self, now: float) -> bool:
        """Give each queue a turn, until the member's window is full; False if none has moved."""
        has_moved = False
        for _ in range(len(self._queues)):
            if not self._is_open(self._pending.writing, MEMBER_WINDOW, now - self._moved_at):
                break
            client, queue = next(iter(self._queues.items()))
            self._queues.move_to_end(client)
            if self._is_open(client.writing, WRITE_WINDOW, now - queue.moved_at):
                has_moved, self._moved_at, queue.moved_at = True, now, now
                self._add_part(client, queue)
        self._pending.propose()
        return has_moved

    def _is_open(self, writing: int, window: int, waited: float) -> bool:
        """Whether a window with `writing` in flight takes more, after `waited` seconds of waiting.

        If the log has nothing to apply after a wait, the writes in flight may be lost.  They would
        keep the window closed until they time out, so it is widened.
        """
        may_be_lost = waited >= RECHECK_SECONDS and not self._status.unapplied
        return writing < window * (LOST_WINDOWS if may_be_lost else 1)

    def _add_part(self, client: Client, queue: _Queue) -> None:
        """Add half a window, to be appended while the other is applied; drop cancelled writes."""
        entries, calls, cost = [], [], 0
        while cost < WRITE_WINDOW // 2 and client.queued:
            write = self._pop(client, queue.revokes or queue.others)
            if not write.call.closed:
                entries.append(write.entry)
                calls.append(write.call)
                cost += write.cost
        if calls:
            self._pending.add(entries, calls, client, cost)
