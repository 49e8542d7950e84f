"""Keepalive of client connections: sends pings when a server is silent, and detects a dead one.

Servers close a connection that pings too often, but do not count a ping after they have sent data.
Such a ping is called free here; others are kept rare.

On a slow network a ping waits behind uploads, and its answer behind downloads.  So its timeout
begins anew for as long as a transfer advances in either direction.
Source: grpc-go internal/transport/http2_client.go (keepalive).
"""

from collections.abc import Callable, Sized
from math import inf
from typing import NamedTuple

import trio

BUSY_SECONDS = 30.0  # added to a ping's timeout while the server sends a trickle of other frames
LOOK_SECONDS = 1.0  # between two looks at the transfers, while a ping is unanswered
SILENCE_SECONDS = 1.0  # that a server may leave a call without any bytes before it is pinged


class ClientKeepAlive(NamedTuple):
    """The keepalive policy of a client; times in seconds.

    The first ping is sent when calls are open and nothing has come for SILENCE_SECONDS.
    """

    interval: float = 0.0  # between pings while calls are open; 0: no pings; servers want 5 or more
    timeout: float = 20.0  # for the answer to a ping
    without_calls: bool = False  # ping also while no call is open


class KeepaliveMonitor:
    """Keepalive state of one connection."""

    def __init__(
        self,
        policy: ClientKeepAlive,
        streams: Sized,
        ping: Callable[[], None],
        note_transfers: Callable[[], None],
    ) -> None:
        """`streams` holds the open calls; `ping` sends a ping.

        `note_transfers` brings `read_at` and `downloaded_at` up to date.
        """
        self._note_transfers = note_transfers
        self._policy = policy
        self._streams = streams
        self._ping = ping
        self._changed = trio.lowlevel.ParkingLot()  # wakes `wait_until_dead`
        # Trio times.
        self.received_at = trio.current_time()  # last bytes from the server
        self.called_at = inf  # first call since `received_at`; inf: none
        self.read_at = -inf  # last sign that more of a request has reached the server
        self.downloaded_at = -inf  # last sign that responses keep the network busy
        self._answered_at = self.received_at  # last answer to a call or ping: the server reads, too
        self.data_at = 0.0  # last part of a response: it makes the next ping free
        self._pinged_at = -inf  # last ping
        self._waits_for_data = False  # `wait_until_dead` sleeps until the next ping is free
        self._was_early = False  # the last ping was not free, and soon after another

    @property
    def is_silent(self) -> bool:
        """Whether a call has waited for SILENCE_SECONDS without any input since it was made."""
        return trio.current_time() - self.called_at > SILENCE_SECONDS

    def call_started(self) -> None:
        """Note the first call, or message on a stream, since bytes came from the server."""
        self.called_at = trio.current_time()
        self._changed.unpark_all()

    def note_input(self, answered: bool, has_data: bool, has_pong: bool) -> None:
        """Note input, and whether it completed a call, had data, or acknowledged a ping."""
        self.received_at, self.called_at = trio.current_time(), inf
        if has_data:
            self.data_at = self.received_at
        if answered or has_pong:
            self._answered_at = self.received_at
        if has_pong or (has_data and self._waits_for_data):
            self._changed.unpark_all()

    async def wait_until_dead(self) -> None:
        """Return when a ping was not answered in time; without pings, never return."""
        if not self._policy.interval:
            await trio.sleep_forever()
        answers = True
        while answers:
            await self._wait_until_ping_due()
            answers = await self._ping_answered()

    async def _wait_until_ping_due(self) -> None:
        while True:
            if not self._is_needed:
                await self._changed.park()
                # Silence counts from here on
                self.received_at = self._answered_at = trio.current_time()
            due_at = self._ping_due_at
            now = trio.current_time()
            if now >= due_at:
                return
            if self._silent_since < inf:
                await trio.sleep_until(min(due_at, now + SILENCE_SECONDS))
            else:
                self._waits_for_data = True
                with trio.move_on_at(due_at):
                    await self._changed.park()
                self._waits_for_data = False

    @property
    def _ping_due_at(self) -> float:
        """When the next ping is due, if nothing comes before."""
        return min(self._answered_at + self._policy.interval, self._silent_since + SILENCE_SECONDS)

    @property
    def _silent_since(self) -> float:
        """Since when calls have waited in silence; inf: none has, or it is too soon for a ping.

        Servers close a connection at the third ping that came too soon after another, counted since
        they last sent data.  So this causes only one such ping, for a new call.
        """
        if self._ping_is_free:
            is_awaited = self.called_at == inf and self._streams
            return self.received_at if is_awaited else self.called_at
        return inf if self._was_early else self.called_at

    @property
    def _ping_is_free(self) -> bool:
        """Whether the server has sent data since the last ping, so that it allows another."""
        return self.data_at >= self._pinged_at

    async def _ping_answered(self) -> bool:
        """Send a ping; return whether the server answers it, or a call, in time."""
        pinged_at, timeout = trio.current_time(), self._policy.timeout
        if self._ping_is_free:
            self._was_early = False
        elif pinged_at < self._pinged_at + self._policy.interval:
            self._was_early = True
        self._pinged_at = pinged_at
        self._ping()
        while self._answered_at < pinged_at:
            self._note_transfers()
            since = max(pinged_at, self.read_at, self.downloaded_at)
            until = min(max(since, self.received_at), since + BUSY_SECONDS) + timeout
            if trio.current_time() >= until:
                return False
            with trio.move_on_at(min(until, trio.current_time() + LOOK_SECONDS)):
                await self._changed.park()
            await trio.lowlevel.checkpoint()  # lets the reader handle what has come
        return True

    @property
    def _is_needed(self) -> bool:
        """Whether it matters if the server is alive.

        It does while calls are open, and after a call that was cancelled without any answer.
        """
        return bool(self._policy.without_calls or self._streams or self.called_at < inf)
