"""One server address of a client or of the gRPC proxy, which notices when its member stops serving.

A member can keep its connection open and yet complete no call, for example if its disk hangs.  An
`Endpoint` frees the calls that are stuck there, in three steps:

1. It reports the start and the end of every request to its `Health`, which makes all decisions.
2. If responses stop, its `Prober` sends a *probe*: a read that only a working member can answer.
3. After each result of a probe, it applies the *remedy* that `Health` chooses.  It waits, or fails
   the open calls so that their callers can turn to another endpoint, or tries a new connection.

The endpoint's owner reads `health` to decide where new calls go, and does all retrying.
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Final, Protocol

import trio

from trioetcd.client.transport.channels import Connection, ServerChannel
from trioetcd.client.transport.health import (
    DOUBT_SECONDS,
    SLOW_SECONDS,
    Health,
    Remedy,
)
from trioetcd.client.transport.prober import Prober
from trioetcd.client.transport.remedies import interrupt_calls, only_trial_serves
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.calls import ClientStreamingCall, StreamObserver
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.http2.headers import Headers


class Owner(Protocol):
    """What an endpoint needs from the client's `Endpoints`, or from the proxy's `Upstream`."""

    @property
    def endpoints(self) -> Iterable[Endpoint[ServerChannel]]:
        """All endpoints of the cluster, including the one that asks."""

    @property
    def probe_token(self) -> Headers | None:
        """The header fields with the login token, or None if the owner does not log in."""

    def start_soon(self, task: Callable[[], Awaitable[None]], /) -> None:
        """Run a task in the background until the owner is closed."""

    def on_health_update(self, endpoint: Endpoint[ServerChannel]) -> None:
        """Called when a probe has ended or is overdue, before the remedy is applied."""

    def on_reconnect(self, endpoint: Endpoint[ServerChannel], reason: str) -> None:
        """Called when the endpoint has replaced a connection that did not serve."""


class Endpoint[C: ServerChannel]:
    """A channel, which keeps a connection to one address, and the health of the member there."""

    def __init__(self, channel: C, owner: Owner) -> None:
        self.channel: Final = channel  # so that the class is covariant
        self.health = Health()
        self._owner = owner
        self._now = trio.lowlevel.current_clock().current_time
        # Only a `Channel` crosses a network.  A member in this process is not probed: it has no
        # alternative, and no connection that could fall silent.
        self._prober: Prober | None = None
        if isinstance(channel, Channel):
            self._prober = Prober(
                channel,
                self.health,
                start_soon=owner.start_soon,
                token=lambda: owner.probe_token,
                on_result=self._apply_remedy,
            )

    # -- Step 1: report requests

    @trio.lowlevel.enable_ki_protection  # Ctrl-C must not leave a request counted as open
    async def call(
        self,
        connection: Connection,
        path: str,
        request: bytes,
        metadata: Headers,
        needs_majority: bool,
    ) -> bytes:
        """Make a unary call on a connection of this endpoint's channel.

        Only the response to a call that `needs_majority`, such as a put, shows that the member
        works.  Even a partitioned member responds to other calls.
        """
        self.asked()
        try:
            response = await connection.call(path, request, metadata)
        except BaseException as error:
            self.health.failed(self._now(), error if isinstance(error, EtcdError) else None)
            self._reschedule_probe()
            raise
        self.health.answered(self._now(), needs_majority)
        return response

    def observe(self, stream: ClientStreamingCall, path: str = "") -> None:
        """Subscribe to a new stream, which then reports through `asked`, `answered` and `ended`."""
        self.health.stream_opened(self._now())
        stream.report_to(self._observer_for(path))
        self._reschedule_probe()

    def _observer_for(self, path: str) -> StreamObserver:
        """With tracing, a subclass also observes the stream of the method at `path`."""
        return self

    def asked(self) -> None:
        """Note that a call or a stream has begun to wait for a response."""
        now = self._now()
        self.health.asked(now)
        # A probe is due if there is no response within DOUBT_SECONDS.  On a busy endpoint the
        # prober wakes before then anyway, so most calls skip the rescheduling.
        if self._prober is not None and self._prober.wakes_at > now + DOUBT_SECONDS:
            self._prober.reschedule()

    def answered(self) -> None:
        """Note a response on a stream, which a member can send without a majority."""
        self.health.answered(self._now(), is_progress=False)

    def ended(self, error: EtcdError | None, was_waiting: bool) -> None:
        """Note the end of a stream.  `was_waiting`: its last message has got no response."""
        self.health.streams -= 1
        if was_waiting:
            self.health.failed(self._now(), error)
        elif error is not None:
            self.health.note_error(self._now(), error)
        self._reschedule_probe()

    # -- Step 2: probe

    def want_probe(self, within: float = 0.0) -> None:
        """Ask for a probe within so many seconds, even if no request is waiting."""
        self.health.want_probe(self._now() + within)
        self._reschedule_probe()

    def _reschedule_probe(self) -> None:
        if self._prober is not None:
            self._prober.reschedule()

    # -- Step 3: apply the remedy

    @trio.lowlevel.enable_ki_protection  # Ctrl-C must reach the program, and not this task
    async def _apply_remedy(self, prober: Prober) -> None:
        """The prober calls this after each probe, and every second while a probe is overdue."""
        others = [one for one in self._owner.endpoints if one is not self]
        # Failing the calls helps only if another endpoint serves.  So probe the other endpoints,
        # whose results count when the next remedy is chosen.
        if self.health.needs_comparison(self._now()):
            for other in others:
                other.want_probe()
        self._owner.on_health_update(self)
        match self.health.remedy(self._now(), (other.health for other in others)):
            case Remedy.WAIT:
                pass
            case Remedy.END_READS:
                interrupt_calls(prober.channel, self.health.reason, also_writes=False)
            case Remedy.END_ALL:
                interrupt_calls(prober.channel, self.health.reason, also_writes=True)
            case Remedy.RECONNECT:
                await self._try_new_connection(prober)

    async def _try_new_connection(self, prober: Prober) -> None:
        """Open a second connection, and change to it if it serves while the old one does not.

        A load balancer may give the second connection to a healthy member.  Without a load balancer
        both lead to the same member, so the old connection stays, and no call is disturbed.
        """
        channel = prober.channel
        with trio.move_on_after(SLOW_SECONDS), suppress(EtcdError):
            async with channel.trial_connection() as trial:
                if await only_trial_serves(trial, channel):
                    interrupt_calls(channel, self.health.reason, also_writes=True)
                    channel.change_to(trial)
                    self._owner.on_reconnect(self, self.health.reason)
                    self.health.reconnected(self._now())
                    prober.cancel_probe()  # which still waits on the old connection
