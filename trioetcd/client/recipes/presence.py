"""A key that exists while a program runs: put under a lease, and put again whenever it is gone.

    async with client.presence("services/web/1", "10.0.0.7:8080") as presence:
        ...
        await presence.update("10.0.0.7:8081")

One task compares the key with its intended value, and writes it if they differ.  It reads the key
after each lost connection, since the server may have been restored from a backup.  Its revisions
then start earlier, and a watch alone would wait for the revisions that it knows.

The client gives a lease up when it cannot renew it, but a cluster that was down still has that
lease, and the key.  So the key first moves to a new lease, and only then is the old one revoked.
"""

import warnings
from collections.abc import AsyncIterator, Container
from contextlib import asynccontextmanager
from math import inf

import trio

from trioetcd.client.background.lasting import AFTER_REFUSAL, Stoppable, is_lasting
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import LeaseLost, log, shown
from trioetcd.client.lease import KEEP_ALIVES, Lease, lease_seconds
from trioetcd.client.recipes.first_contact import wait_for_cluster
from trioetcd.client.recipes.leased_keys import reporting_loss
from trioetcd.client.recipes.settle import call_deadline, settle
from trioetcd.client.transport.calls import retry_forever
from trioetcd.client.transport.tracing import is_background
from trioetcd.client.txn import get, key, put
from trioetcd.client.values import Data, KeyValue, Value, to_bytes, value_bytes
from trioetcd.client.watch import Batch, Watch, WatchRange
from trioetcd.wire.errors import EtcdError, LeaseNotFound
from trioetcd.wire.grpc.client.errors import ChannelClosed
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.support.tasks import background_tasks


class Presence(Stoppable):
    """A key that `Client.presence` keeps in the store, and writes again whenever it disappears."""

    def __init__(
        self, client: BaseClient, name: Data, value: Value, ttl: float, *, is_patient: bool = False
    ) -> None:
        """`is_patient`: wait through outages even before the first write."""
        self.key = to_bytes(name)  # The key that is kept in the store.
        self.value = value_bytes(value)  # The value that the key should have.
        self.ttl = ttl  # The seconds after which the key expires if the program crashes.
        self.error: Exception | None = None  # Why the key cannot be written, or None if it can.
        self._client = client
        self._seen: KeyValue | None = None  # the key as it was last read
        self._revision = 0  # the store's revision at that time
        self._own_leases: set[int] = set()  # all that a write has named, also lost ones
        self._lease: Lease | None = None  # the latest lease
        self._unreleased: list[Lease] = []  # those that have not been revoked, the newest first
        self._was_there = False  # the key has been written once
        self._is_patient = is_patient
        self._is_detached = False  # `start` has returned, so no error can reach the program
        self._refusals = 0  # since the key was last there
        self._is_closed = False
        self._wakeup = trio.CancelScope()  # cancelled to wake the task that keeps the key
        self._changed = trio.lowlevel.ParkingLot()  # tasks that wait for `is_there`

    @property
    def is_there(self) -> bool:
        """Whether the key is in the store with the right value, as far as the client knows."""
        if self._is_closed or self._client._endpoints.lifetime.has_ended:
            return False
        seen, lease = self._seen, self._lease
        if seen is None or lease is None or lease.is_lost:
            return False
        return (seen.lease_id, seen.value) == (lease.id, self.value)

    async def update(self, value: Value) -> None:
        """Change the value, and wait until it has been written.

        The call keeps waiting through outages, and while another program owns the key.  If you
        interrupt the call, for example with a timeout, the new value is still written later.

        Raises:
            trio.ClosedResourceError: the presence's block has ended.
        """
        self.value = value_bytes(value)
        self._wakeup.cancel()
        await self.wait_there()

    async def wait_there(self) -> None:
        """Wait until `is_there` is true.  The errors are the same as for `update`."""
        self._client._endpoints.lifetime.require_own_process()
        await trio.lowlevel.checkpoint()
        while not self.is_there:
            if self._is_closed:
                raise trio.ClosedResourceError(
                    "the presence is closed: its `with` block has exited, or it was stopped"
                )
            await self._changed.park()

    async def _wait_for_first_attempt(self, purpose: str) -> None:
        """Wait until the key is there, or an outage keeps it from being written."""
        while not self.is_there and self.error is None:
            await self._changed.park()
        if self.error is not None:
            log.warning("waiting for the cluster in the background, to %s: %s", purpose, self.error)

    def _close(self) -> None:
        """End all waits, since the key is not written any more."""
        self._is_closed = True
        self._changed.unpark_all()

    async def _run(self) -> None:
        """Keep the key until the presence's block ends.

        Raises:
            EtcdError: the key could not be put for the first time, or the client was closed.
        """
        try:
            await self._keep_through_errors()
        finally:
            await self._release_except(())

    async def _keep_through_errors(self) -> None:
        """Each pass has a lease of its own, and lasts until an error, such as the lease's loss."""
        endpoints, pause = self._client._endpoints, 0.0
        while True:
            try:
                # Wait for a server by a read: a lease may be granted after its request was dropped.
                if self.error is not None:
                    await retry_forever(endpoints, lambda: self._client.get(self.key))
                lease = await self._client._granted(lease_seconds(self.ttl))
                self._unreleased.insert(0, lease)
                with self._client._kept_alive(lease), reporting_loss(lease, self.key):
                    await self._keep(lease)
            except ChannelClosed:
                raise
            except Exception as error:  # which the `password` function may have raised
                if not self._tries_again_after(error):
                    raise
                pause = self._pause_after(error)
            # A lease that a write has named may still have the key, so it is revoked later.
            await self._release_except(self._own_leases)
            await trio.sleep(pause)

    async def _release_except(self, kept: Container[int]) -> None:
        released = [lease for lease in self._unreleased if lease.id not in kept]
        self._unreleased = [lease for lease in self._unreleased if lease.id in kept]
        await self._client._release(*released)

    def _tries_again_after(self, error: Exception) -> bool:
        """Whether to keep trying.  Otherwise the error ends the program's block.

        After `start` there is no such block.  Once the key has been there, no `EtcdError` ends the
        presence.  Before that, any error does, unless it is an outage and the program gave `wait`.
        """
        if self._is_detached or (self._was_there and isinstance(error, EtcdError)):
            return True
        return self._is_patient and self._is_outage(error)

    @staticmethod
    def _is_outage(error: Exception) -> bool:
        is_transient = isinstance(error, EtcdError) and classify(error).is_transient
        return is_transient or isinstance(error, LeaseLost)

    def _pause_after(self, error: Exception) -> float:
        """Seconds to wait after an error; warns of lasting ones, like a revoked permission."""
        last, self.error = self.error, error
        self._changed.unpark_all()
        endpoints = self._client._endpoints
        if self._is_outage(error) or endpoints.lifetime.is_closed:
            return endpoints.retry._pause(0, endpoints.rng)
        if type(error) is not type(last):
            text = (
                f"cannot register the presence key {shown(self.key)!r}, and will keep retrying: "
                f"{error}"
            )
            warnings.warn(text, RuntimeWarning, stacklevel=2)
        self._refusals += 1
        return min(AFTER_REFUSAL._pause(self._refusals - 1, endpoints.rng), self.ttl / KEEP_ALIVES)

    async def _keep(self, lease: Lease) -> None:
        """Keep the key at its intended value until the lease is lost."""
        lease.key = self.key
        self._lease = lease
        wanted = WatchRange(self.key, relist=True)
        async with _ListingWatch(self._client._endpoints, wanted, is_patient=True) as batches:
            self._apply(await anext(batches))
            while True:
                if self._client._endpoints.lifetime.is_closed:
                    raise ChannelClosed(maybe_sent=False)
                if self._may_write() and not self.is_there:
                    await self._write(lease)
                    continue
                if len(self._unreleased) > 1:  # the key has moved, or is another program's
                    await self._release_except({lease.id})
                    continue
                if self.is_there:
                    self._was_there, self.error, self._refusals = True, None, 0
                    self._changed.unpark_all()
                with trio.CancelScope() as self._wakeup:
                    self._apply(await anext(batches))

    def _may_write(self) -> bool:
        """Whether the key may be written: one that another program has written is left alone.

        Otherwise two programs with the same key would overwrite each other without end.
        """
        return not self._was_there or self._seen is None or self._seen.lease_id in self._own_leases

    async def _write(self, lease: Lease) -> None:
        """Write the key if it is still as last read, else read it.

        Only the first write is repeated here.  Later writes have a deadline in the past, so their
        failures set `error`, and `_keep` retries.
        If the write is refused, for example because the store is full, key and lease stay.
        """
        value, seen = self.value, self._seen
        self._own_leases.add(lease.id)
        try:
            done, _ = await settle(
                self._client,
                when=[key(self.key).mod_revision == (0 if seen is None else seen.mod_revision)],
                then=[put(self.key, value, lease=lease), get(self.key)],
                otherwise=[get(self.key)],
                deadline=-inf if self._was_there else call_deadline(self._client),
            )
        except EtcdError as error:
            if not self._was_there or isinstance(error, LeaseNotFound):
                raise
            with trio.CancelScope() as self._wakeup:
                await trio.sleep(self._pause_after(error))
        else:
            self._seen, self._revision = done.get(self.key), done.revision

    def _apply(self, batch: Batch) -> None:
        if batch.listing is not None:
            self._seen = next(iter(batch.listing), None)
        elif batch.events and batch.revision > self._revision:
            last = batch.events[-1]
            self._seen = None if last.is_delete else last.kv
        else:
            return
        self._revision = batch.revision


class _ListingWatch(Watch):
    """A watch that begins with a listing after each lost connection, not only the first time."""

    async def _connect(self) -> None:
        self.next_revision = 0
        await super()._connect()


@asynccontextmanager
async def open_presence(
    client: BaseClient, name: Data, value: Value, ttl: float, wait: float = 0
) -> AsyncIterator[Presence]:
    """See `Client.presence`."""
    presence = Presence(client, name, value, ttl, is_patient=wait > 0)
    purpose = f"register {shown(presence.key)!r}"
    may_register_later = is_lasting.get() and wait == inf
    if wait and not may_register_later:
        await wait_for_cluster(client._endpoints, lambda: client.get(name), wait, purpose)
    failure: Exception | None = None
    async with background_tasks() as nursery:

        async def run() -> None:
            nonlocal failure
            is_background.set(True)
            try:
                await presence._run()
            except Exception as error:
                failure = error
                nursery.cancel_scope.cancel()

        nursery.start_soon(run)
        try:
            if may_register_later:
                await presence._wait_for_first_attempt(purpose)
            else:
                await presence.wait_there()
            presence._is_detached = is_lasting.get()
            yield presence
        finally:
            presence._close()
    if failure is not None:
        raise failure
