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

from trioetcd.wire.grpc.client.activity import NO_CALL, ConnectionActivity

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
    """Decides from a connection's activity when to ping, and whether the server is dead."""

    def __init__(
        self,
        policy: ClientKeepAlive,
        activity: ConnectionActivity,
        streams: Sized,
        ping: Callable[[], None],
    ) -> None:
        """`streams` holds the open calls; `ping` sends a ping."""
        self._policy = policy
        self._activity = activity
        self._streams = streams
        self._ping = ping
        self._pinged_at = -inf  # Trio's time of the last ping
        self._was_early = False  # the last ping was not free, and soon after another

    @property
    def is_silent(self) -> bool:
        """Whether a call has waited for SILENCE_SECONDS without any input since it was made."""
        return trio.current_time() - self._activity.called_at > SILENCE_SECONDS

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
                await self._activity.wait_for_change()
                self._activity.restart_silence()
            due_at = self._ping_due_at
            now = trio.current_time()
            if now >= due_at:
                return
            if self._silent_since < inf:
                await trio.sleep_until(min(due_at, now + SILENCE_SECONDS))
            else:  # data would make the next ping free, and so may bring it forward
                with trio.move_on_at(due_at):
                    await self._activity.wait_for_change(or_data=True)

    @property
    def _ping_due_at(self) -> float:
        """When the next ping is due, if nothing comes before."""
        regular_at = self._activity.answered_at + self._policy.interval
        return min(regular_at, self._silent_since + SILENCE_SECONDS)

    @property
    def _silent_since(self) -> float:
        """Since when calls have waited in silence; inf: none has, or it is too soon for a ping.

        Servers close a connection at the third ping that came too soon after another, counted since
        they last sent data.  So this causes only one such ping, for a new call.
        """
        activity = self._activity
        if not self._ping_is_free:
            return inf if self._was_early else activity.called_at
        if activity.called_at != NO_CALL:
            return activity.called_at
        return activity.received_at if self._streams else inf

    @property
    def _ping_is_free(self) -> bool:
        """Whether the server has sent data since the last ping, so that it allows another."""
        return self._activity.data_at >= self._pinged_at

    async def _ping_answered(self) -> bool:
        """Send a ping; return whether the server answers it, or a call, in time."""
        activity, pinged_at = self._activity, trio.current_time()
        if self._ping_is_free:
            self._was_early = False
        elif pinged_at < self._pinged_at + self._policy.interval:
            self._was_early = True
        self._pinged_at = pinged_at
        self._ping()
        while activity.answered_at < pinged_at:
            activity.sample_transfers()
            # A transfer restarts the timeout without limit, other input for up to BUSY_SECONDS.
            advanced_at = max(pinged_at, activity.uploaded_at, activity.downloaded_at)
            heard_at = min(max(advanced_at, activity.received_at), advanced_at + BUSY_SECONDS)
            until = heard_at + self._policy.timeout
            if trio.current_time() >= until:
                return False
            with trio.move_on_at(min(until, trio.current_time() + LOOK_SECONDS)):
                await activity.wait_for_change()
            await trio.lowlevel.checkpoint()  # lets the reader handle what has come
        return True

    @property
    def _is_needed(self) -> bool:
        """Whether it matters if the server is alive.

        It does while calls are open, and after a call that was cancelled without any answer.
        """
        has_unheard_call = self._activity.called_at != NO_CALL
        return bool(self._policy.without_calls or self._streams or has_unheard_call)
