"""The timer of a server connection: ends overdue calls, sends what pings need, notices draining."""

from __future__ import annotations

import math
from typing import Protocol

import trio

from trioetcd.wire.errors import DeadlineExceeded
from trioetcd.wire.grpc.server.server_protocol import ServerProtocol
from trioetcd.wire.grpc.server.unary_tasks import UnaryTasks
from trioetcd.wire.http2.frames import Type, frame
from trioetcd.wire.http2.keepalive import PingMonitor
from trioetcd.wire.port.lifecycle import ConnectionLifecycle

SWEEP_SECONDS = 0.01  # between two passes over the deadlines of all calls
PING = b"trioetcd"  # the eight bytes of our pings


class TimedConnection(Protocol):
    """What the timer needs of its connection."""

    nursery: trio.Nursery

    def wake_writer(self) -> None: ...

    def drain(self) -> None:
        """Take no new calls, and end when the open ones are answered."""
        ...


class ConnectionTimer:
    """Sleeps until the next deadline; `change` wakes it when there may be an earlier one."""

    def __init__(
        self,
        connection: TimedConnection,
        protocol: ServerProtocol,
        tasks: UnaryTasks,
        pings: PingMonitor,
        lifecycle: ConnectionLifecycle,
    ) -> None:
        self._connection = connection
        self._protocol = protocol
        self._tasks = tasks
        self._pings = pings
        self._lifecycle = lifecycle
        self.next_sweep = math.inf  # Trio time at which it looks for overdue calls
        self._wakes_at = math.inf
        self._changed = trio.Event()

    def change(self) -> None:
        self._changed.set()

    def answer_bandwidth_pings(self, now: float) -> bool:
        """Add the answers that are due to the output, and return whether there were any."""
        protocol, pings = self._protocol, self._protocol.bandwidth_pings
        answers = pings.take_answers(now, is_output_waiting=protocol.send_queue.size > 0)
        if answers:
            protocol.responses.put(answers)
        elif pings.deadline < self._wakes_at:
            self.change()
        return bool(answers)

    async def run(self) -> None:
        requests, pings, is_draining = self._protocol.requests, self._pings, False
        while True:
            if self._lifecycle.is_draining and not is_draining:
                is_draining = True
                self._connection.drain()
            self.next_sweep = requests.soonest
            self._changed = trio.Event()
            next_answer = self._protocol.bandwidth_pings.deadline
            self._wakes_at = min(self.next_sweep, pings.next_check, next_answer)
            with trio.move_on_at(self._wakes_at):
                await self._changed.wait()
                continue
            now = trio.current_time()
            self._check_peer(now)
            if self.answer_bandwidth_pings(now):
                self._connection.wake_writer()
            if now >= self.next_sweep:
                self._end_overdue_calls(now)
                await trio.sleep(SWEEP_SECONDS)

    def _check_peer(self, now: float) -> None:
        """Ping a silent peer; end the connection of one that has not answered in time."""
        if self._pings.is_dead(now):
            self._connection.nursery.cancel_scope.cancel()
        elif self._pings.should_ping(now):
            self._protocol.responses.put(frame(Type.PING, 0, 0, PING))
            self._connection.wake_writer()

    def _end_overdue_calls(self, now: float) -> None:
        soonest = math.inf
        for call in list(self._protocol.responses.open.values()):
            if call.deadline is None:
                continue
            if call.deadline > now:
                soonest = min(soonest, call.deadline)
                continue
            call.refuse(DeadlineExceeded())
            call.close()
            self._tasks.cancel(call.stream_id)
        self._protocol.requests.soonest = soonest
