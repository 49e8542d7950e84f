"""One endpoint of a client or of the gRPC proxy: sends its probes, and applies the remedies.

`health.py` makes the decisions.  The endpoint has a task only while a probe may become due.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Generic, Protocol, TypeVar

import trio

from trioetcd.client.transport.channels import Connection, ServerChannel
from trioetcd.client.transport.health import (
    DOUBT_SECONDS,
    GIVE_UP_SECONDS,
    MOVE_SECONDS,
    REPEAT_SECONDS,
    SLOW_SECONDS,
    Condition,
    Health,
    Remedy,
    condition_after,
)
from trioetcd.client.transport.probes import LOCAL, PLAIN, Probe, ProbeChoice
from trioetcd.wire.errors import EtcdError, NoLeader
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.grpc.client.connection import ChannelConnection
from trioetcd.wire.grpc.health_probe import PROBE_FIELDS
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.support.tasks import background_tasks

# Methods that may be repeated at another member, even if the first one has seen the request.
READS = {
    *("Range", "LeaseTimeToLive", "LeaseLeases", "MemberList", "Status", "Hash", "HashKV"),
    *("AuthStatus", "Authenticate", "UserGet", "UserList", "RoleGet", "RoleList"),
    *("Leader", "Check", "List", "RangeStream", "Watch", "LeaseKeepAlive", "Observe"),
}
# These are never interrupted: they take long, and may be the reason why their member stalls.
_CHORES = {"Defragment", "Compact", "Hash", "HashKV", "Snapshot"}

C = TypeVar("C", bound=ServerChannel, covariant=True)


class Owner(Protocol):
    """The client's `Endpoints`, or the proxy's `Upstream`."""

    @property
    def endpoints(self) -> Iterable[Endpoint[ServerChannel]]: ...

    @property
    def probe_token(self) -> Headers | None:
        """See `ProbeChoice.choose`."""

    def start_soon(self, task: Callable[[], Awaitable[None]], /) -> None: ...

    def on_verdict(self, endpoint: Endpoint[ServerChannel]) -> None:
        """Called after each result of a probe, before the remedy."""

    def on_reconnect(self, endpoint: Endpoint[ServerChannel], reason: str) -> None: ...


class Endpoint(Generic[C]):
    """A channel with its `health`.  It is the `StreamObserver` of its streams."""

    def __init__(self, channel: C, owner: Owner) -> None:
        self.channel = channel
        self.health = Health()
        self._owner = owner
        # A member in this process has no alternative, and no connection that could fall silent.
        self._remote: Channel | None = channel if isinstance(channel, Channel) else None
        self._choice = ProbeChoice(
            has_certificate=self._remote is not None and self._remote.has_certificate
        )
        self._now = trio.lowlevel.current_clock().current_time
        self._pause = trio.CancelScope()  # of the task, until the next probe
        self._probing = trio.CancelScope()  # of the probe that is under way
        self._wakes_at = inf if self._remote else -inf  # inf: there is no task

    # -- Evidence

    @trio.lowlevel.enable_ki_protection  # see `ChannelConnection.call`
    async def call(
        self,
        connection: Connection,
        path: str,
        request: bytes,
        metadata: Headers,
        is_progress: bool,
    ) -> bytes:
        """Make a unary call.  `is_progress`: the member needs a majority to respond to it."""
        self.asked()
        try:
            response = await connection.call(path, request, metadata)
        except BaseException as error:
            self.health.failed(self._now(), error if isinstance(error, EtcdError) else None)
            self._schedule()
            raise
        self.health.answered(self._now(), is_progress)
        return response

    def observe(self, stream: ClientStreamingCall) -> None:
        """Take evidence from a stream that has just been opened."""
        self.health.stream_opened(self._now())
        stream.report_to(self)
        self._schedule()

    def asked(self) -> None:
        now = self._now()
        self.health.asked(now)
        if self._wakes_at > now + DOUBT_SECONDS:
            self._schedule()

    def answered(self) -> None:
        self.health.answered(self._now(), is_progress=False)

    def ended(self, error: EtcdError | None, was_waiting: bool) -> None:
        self.health.streams -= 1
        if was_waiting:
            self.health.failed(self._now(), error)
        elif error is not None:
            self.health.note_error(self._now(), error)
        self._schedule()

    def want_probe(self, within: float = 0.0) -> None:
        self.health.want_probe(self._now() + within)
        self._schedule()

    # -- Probes

    def _schedule(self) -> None:
        if self._remote is None or (due := self.health.probe_due) >= self._wakes_at:
            return
        if self._wakes_at == inf:
            with suppress(RuntimeError):  # the owner is closed
                self._owner.start_soon(partial(self._run, self._remote))
        self._wakes_at = self._pause.deadline = due

    @trio.lowlevel.enable_ki_protection  # Ctrl-C must reach the program's own code
    async def _run(self, channel: Channel) -> None:
        try:
            while not channel.is_closed:
                with trio.CancelScope(deadline=self._wakes_at) as self._pause:
                    await trio.sleep_forever()
                if self.health.probe_due <= self._now():
                    await self._probe(channel)
                self._wakes_at = self.health.probe_due
                if self._wakes_at == inf:
                    return
        finally:
            self._wakes_at = inf

    async def _probe(self, channel: Channel) -> None:
        probe = self._choice.choose(self._owner.probe_token, is_troubled=self.health.is_troubled)
        self.health.probe_sent(self._now())
        async with background_tasks() as timers:
            self._probing = timers.cancel_scope
            timers.start_soon(self._time_probe, channel, timers)
            error = await _read(channel, probe)
            self._choice.note(probe, error)
            self.health.probe_ended(self._now(), error)
        await self._act(channel)

    @trio.lowlevel.enable_ki_protection
    async def _time_probe(self, channel: Channel, probe: trio.Nursery) -> None:
        """Report each second that the probe takes, and give it up in the end.

        Counting sleeps keeps a blocked event loop from looking like a stalled member.  A second,
        serializable read does the same for a congested network: a transfer restarts the count
        until two such reads in a row have overtaken the probe.  One may have waited in the same
        queue as the probe.  That read also notices if the member loses its leader meanwhile, which
        the waiting probe is not told.
        """
        overtaken = 0

        async def read_locally() -> None:
            nonlocal overtaken
            while not isinstance(error := await _read(channel, LOCAL), NoLeader):
                overtaken += 1
                await trio.sleep(MOVE_SECONDS)
            self.health.probe_ended(self._now(), error)
            probe.cancel_scope.cancel()

        await trio.sleep(seconds := 1)
        probe.start_soon(read_locally)
        while True:
            self.health.probe_overdue(self._now(), seconds, is_silent=not overtaken)
            if seconds == GIVE_UP_SECONDS:
                break
            probe.start_soon(self._act, channel)
            await trio.sleep(1)
            seconds = 1 if overtaken < 2 and channel.is_transferring else seconds + 1
        probe.cancel_scope.cancel()

    # -- Remedies

    @trio.lowlevel.enable_ki_protection
    async def _act(self, channel: Channel) -> None:
        health, others = self.health, [one for one in self._owner.endpoints if one is not self]
        if health.needs_comparison(self._now()):
            for other in others:
                other.want_probe()
        self._owner.on_verdict(self)
        remedy = health.remedy(self._now(), (one.health for one in others))
        if remedy is Remedy.RECONNECT:
            await self._reconnect(channel)
        elif remedy is not Remedy.WAIT:
            self._interrupt(channel, also_writes=remedy is Remedy.END_ALL)

    def _interrupt(self, channel: Channel, *, also_writes: bool) -> None:
        def ends(path: str, metadata: Headers) -> bool:
            name = path.rpartition("/")[2]
            is_spared = name in _CHORES or metadata[: len(PROBE_FIELDS)] == PROBE_FIELDS
            return not is_spared and (also_writes or name in READS)

        channel.interrupt(ends, f"{channel.address} does not serve: {self.health.reason}")

    async def _reconnect(self, channel: Channel) -> None:
        """Change to a new connection if it serves while the old one still does not.

        Without a load balancer both lead to the same member, and no call or stream is disturbed.
        """
        with trio.move_on_after(SLOW_SECONDS), suppress(EtcdError):
            async with channel.trial_connection() as trial:
                if not await _serves(trial):
                    return
                with trio.move_on_after(MOVE_SECONDS):
                    while not await _serves(await channel.usable_connection()):  # noqa: ASYNC110
                        await trio.sleep(REPEAT_SECONDS[0])
                    return
                self._interrupt(channel, also_writes=True)
                channel.change_to(trial)
                self._owner.on_reconnect(self, self.health.reason)
                self.health.reconnected(self._now())
                self._probing.cancel()  # it asks the old connection


async def _read(channel: Channel, probe: Probe) -> EtcdError | None:
    try:
        await channel.unary(probe.path, probe.request, metadata=probe.metadata)
    except EtcdError as error:
        return error
    return None


async def _serves(connection: ChannelConnection) -> bool:
    if not connection.protocol.has_capacity():
        return False
    try:
        await connection.call(PLAIN.path, PLAIN.request, PLAIN.metadata)
    except EtcdError as error:
        return condition_after(error) is Condition.SERVING
    return True
