"""Does the I/O that a `Consumer` asks for.  It decides nothing about the queue."""

from contextlib import suppress
from functools import partial
from math import inf

import trio

from trioetcd.client.background.work import Work
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import log
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.causes import describe_failure
from trioetcd.client.recipes.clock import wall_clock
from trioetcd.client.recipes.queue import watching
from trioetcd.client.recipes.queue.protocol import actions
from trioetcd.client.recipes.queue.protocol.actions import Action, Now, Reply, Result, Silence
from trioetcd.client.recipes.queue.protocol.claims import Claim
from trioetcd.client.recipes.queue.protocol.consumer import CLEANUP_SECONDS, Consumer, Ending
from trioetcd.client.recipes.queue.protocol.line import LINE_TTL
from trioetcd.client.recipes.queue.protocol.policy import request_of
from trioetcd.client.recipes.queue.protocol.refusals import explained, explanation
from trioetcd.client.recipes.queue.search import QueueSearch
from trioetcd.client.watch import WatchRange
from trioetcd.wire.errors import EtcdError


class Driver:
    """Runs one consumer.  One task at a time may call `run`, and any task may report events."""

    def __init__(self, client: BaseClient, consumer: Consumer, work: Work | None = None) -> None:
        self.consumer = consumer
        self.reply: Reply = None  # for the next step
        self._client = client
        self._work = work  # of a worker
        self._lease: Lease | None = None
        self._action: Action | None = None
        self._scope = trio.CancelScope()  # of that action
        self._stepped = trio.lowlevel.ParkingLot()
        self._is_finishing = False

    async def run(self) -> Result:
        """Step until the caller has to act.  It can be called again after any exception."""
        while True:
            action = self._action = self._step()
            if isinstance(action, actions.Fail):
                with explained(self.consumer.keys, self._client._endpoints.prefix):
                    raise action.error
            if isinstance(action, Result):
                return action
            if not isinstance(action, actions.Wait):
                self.reply = Silence.INTERRUPTED  # unless the request ends
            with trio.CancelScope(deadline=getattr(action, "until", inf)) as self._scope:
                try:
                    self.reply = await self._perform(action)
                except EtcdError as error:
                    self.reply = error

    def _step(self) -> Action:
        self._poll()
        reply, self.reply = self.reply, None
        action = self.consumer.step(reply, _now())
        while self.consumer.notices:
            text, cause = self.consumer.notices.pop(0)
            log.warning("%s", text if cause is None else f"{text}: {self.explain(cause)}")
        self._stepped.unpark_all()
        return action

    def _poll(self) -> None:
        """Report what the clock or another thread has changed before any task has noticed it."""
        if self._lease is not None and self._lease.is_lost:
            self.consumer.lose_lease()
        if self._work is not None:
            self.consumer.is_paused = self._work.is_paused
            if self._work.is_stopping:
                self.consumer.stop()

    async def _perform(self, action: Action) -> Reply:
        client, keys, memory = self._client, self.consumer.keys, self.consumer.memory
        match action:
            case actions.Send(when, then):
                return await client.txn(when, then, ())
            case actions.Search(view, needed, can_wait):
                return await QueueSearch(client, keys, memory).heads(
                    view, needed, can_wait=can_wait
                )
            case actions.Sleep() if self._work is not None and self.consumer.is_paused:
                await self._work.wait_while_paused()
            case actions.Sleep():
                await trio.sleep_forever()
            case actions.WatchQueue():
                await watching.watch_queue(client, keys, memory, action)
            case actions.WatchTicket(key, revision):
                await watching.until_changed(client, WatchRange(key), revision)
            case actions.GrantLine():
                return (await client.grant_lease(LINE_TTL)).id
            case actions.RenewLine(lease_id):
                await watching.renew_line(client, memory.line, lease_id)
            case actions.RevokeLine(lease_id):
                await client.revoke_lease(lease_id)
            case actions.BackOff(rounds):
                await trio.sleep(client._endpoints.retry._pause(rounds, client._endpoints.rng))
        return None

    def explain(self, error: EtcdError) -> str:
        return explanation(error, self.consumer.keys, self._client._endpoints.prefix)

    # -- Events

    def use_lease(self, lease: Lease) -> None:
        """Reply to `NeedLease`.  The lease's revoke will wait for the outcomes of its claims."""
        self._lease, self.reply = lease, lease.id
        lease._before_revoke = partial(self.until_written, lease.id)

    def end_job(
        self, claim: Claim, ending: Ending, error: BaseException | None = None, seconds: float = inf
    ) -> None:
        self._poll()
        text = "" if error is None else describe_failure(error)
        request = request_of(error)
        ending = ending if request.counts else Ending.DEFERRED
        self.consumer.end_job(claim, ending, _now(), seconds, text, request.delay)
        self.wake()

    def wake(self) -> None:
        """End a wait."""
        if isinstance(self._action, actions.Wait):
            self._scope.cancel()

    def interrupt(self) -> None:
        """End a wait, or give up on a request."""
        self._scope.cancel()

    async def until_written(self, lease_id: int) -> None:
        while self.consumer.owes(lease_id):
            await self._stepped.park()

    # -- Ending

    async def finish(self) -> None:
        """Stop the consumer, and wait briefly for its last writes, even if cancelled.

        During an outage, the writes continue in the background for as long as the client is open.
        """
        if self._is_finishing:
            return None
        self._is_finishing = True
        self.consumer.stop()
        with trio.move_on_after(CLEANUP_SECONDS, shield=True):
            return await self._run_to_end()
        try:
            self._client._nursery.start_soon(self._run_to_end)
        except RuntimeError:  # the client is closed, and the leases will expire
            self.close()

    async def _run_to_end(self) -> None:
        with suppress(Exception):  # the caller has a result or an error of its own
            while not isinstance(await self.run(), actions.Finish):
                pass
        self.close()

    def close(self) -> None:
        """Give up on whatever has not been written."""
        self.consumer.abandon()
        self._stepped.unpark_all()


def _now() -> Now:
    return Now(trio.current_time(), wall_clock())
