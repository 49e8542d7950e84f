"""Sends the probes of one endpoint when they are due, and records how they fare.

A *probe* is a linearizable read, to which a member can respond only if it reaches a majority.
`Health` says when the next probe is due, and judges the results.  A task runs only while a probe
may become due, so an idle client has none.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import trio

from trioetcd.client.transport.health import (
    GIVE_UP_SECONDS,
    MOVE_SECONDS,
    Health,
)
from trioetcd.client.transport.probes import LOCAL, Probe, ProbeChoice
from trioetcd.wire.errors import EtcdError, NoLeader
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.support.tasks import background_tasks


class Prober:
    """Has at most one probe under way."""

    def __init__(
        self,
        channel: Channel,
        health: Health,
        *,
        start_soon: Callable[[Callable[[], Awaitable[None]]], None],
        token: Callable[[], Headers | None],
        on_result: Callable[[Prober], Awaitable[None]],
    ) -> None:
        """`on_result` is called after each probe, and every second while a probe is overdue."""
        self.channel = channel
        self.wakes_at = inf  # when the task next checks whether a probe is due; inf without a task
        self._health = health
        self._start_soon = start_soon
        self._token = token
        self._on_result = on_result
        self._choice = ProbeChoice(has_certificate=channel.has_certificate)
        self._now = trio.lowlevel.current_clock().current_time
        self._sleep_scope = trio.CancelScope()  # its deadline is `wakes_at`
        self._probe_scope = trio.CancelScope()  # of the probe that is under way

    def reschedule(self) -> None:
        """Start the task or wake it earlier, if the next probe is due before `wakes_at`."""
        due = self._health.probe_due
        if due >= self.wakes_at:
            return
        if self.wakes_at == inf:
            with suppress(RuntimeError):  # the client is closed
                self._start_soon(self._run)
        self.wakes_at = self._sleep_scope.deadline = due

    def cancel_probe(self) -> None:
        self._probe_scope.cancel()

    @trio.lowlevel.enable_ki_protection  # Ctrl-C must reach the program's own code
    async def _run(self) -> None:
        try:
            while not self.channel.is_closed:
                with trio.CancelScope(deadline=self.wakes_at) as self._sleep_scope:
                    await trio.sleep_forever()
                if self._health.probe_due <= self._now():  # a response may have postponed it
                    await self._probe()
                self.wakes_at = self._health.probe_due
                if self.wakes_at == inf:
                    return
        finally:
            self.wakes_at = inf

    async def _probe(self) -> None:
        probe = self._choice.choose(self._token(), is_troubled=self._health.is_troubled)
        self._health.probe_sent(self._now())
        async with background_tasks() as tasks:
            self._probe_scope = tasks.cancel_scope
            tasks.start_soon(self._report_delay, tasks)
            error = await self._send(probe)
            self._choice.note(probe, error)
            self._health.probe_ended(self._now(), error)
        await self._on_result(self)

    @trio.lowlevel.enable_ki_protection
    async def _report_delay(self, tasks: trio.Nursery) -> None:
        """Report each second for which the probe is unanswered, and give it up in the end.

        This counts sleeps instead of reading the clock, so that a blocked event loop does not look
        like a stalled member.  Meanwhile it sends local reads, which need no majority.  They show
        whether the network delivers at all, and whether the member has lost its leader, which a
        waiting probe is not told.
        """
        local_responses = 0

        @trio.lowlevel.enable_ki_protection
        async def read_locally() -> None:
            nonlocal local_responses
            while not isinstance(error := await self._send(LOCAL), NoLeader):
                local_responses += 1
                await trio.sleep(MOVE_SECONDS)
            self._health.probe_ended(self._now(), error)
            self.cancel_probe()

        await trio.sleep(1)
        seconds = 1
        tasks.start_soon(read_locally)
        while True:
            self._health.probe_overdue(self._now(), seconds, is_silent=local_responses == 0)
            if seconds == GIVE_UP_SECONDS:
                break
            tasks.start_soon(self._on_result, self)
            await trio.sleep(1)
            # A large transfer may delay the probe, which is not the member's fault.  It takes two
            # local responses to rule that out: the first may have waited in the same queue.
            may_be_congested = local_responses < 2 and self.channel.is_transferring
            seconds = 1 if may_be_congested else seconds + 1
        self.cancel_probe()

    async def _send(self, probe: Probe) -> EtcdError | None:
        """Return the error, or None for a response."""
        try:
            await self.channel.unary(probe.path, probe.request, metadata=probe.metadata)
        except EtcdError as error:
            return error
        return None
