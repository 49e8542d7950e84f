"""Takes part in a group of workers, for as long as one lease lasts.

A worker follows the group's keys (`group.py`) with one watch, computes who should own what
(`assignment.py`), and runs the function for each partition that it owns (`tenure.py`).  It only
ever writes its own keys, and nothing while the owners agree with the assignment.

Safety rests on three rules:

1. A *claim* creates a partition's key in a transaction which requires that the partition is free.
   So a partition has one owner, and the key's create revision is a token above all earlier ones.
2. A *release* deletes the key after the function has ended, and requires the key's token.  So a
   delayed copy of it cannot end a later tenure.  The lease is revoked after all functions' ends.
3. Only the watch starts a function, and never the response to a claim.  So a lost response needs no
   treatment, and a claim that is applied late is like any other.  A token starts one tenure at
   most.  A key that is seen with a used token, as after a restore, is released.

The watch lists the keys again after each broken stream and compaction, and a worker acts on states,
not on events.  So it misses nothing that matters.

Three tasks share the work, so that a write which waits for a server never delays the functions:
`_follow` updates the copy, `_steer` starts and ends tenures, and `_write` changes the store.
"""

from collections.abc import Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

import trio

from trioetcd.client.background.lasting import AFTER_REFUSAL
from trioetcd.client.background.work import Work
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import LeaseLost, log, shown
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.cache_watch import CacheWatch
from trioetcd.client.recipes.leased_keys import reporting_loss
from trioetcd.client.recipes.partitions.group import NO_WORKER, Group, encode_list
from trioetcd.client.recipes.partitions.tenure import Partition, Tenure
from trioetcd.client.txn import AnyCondition, Key, Operation, delete, put
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import LeaseNotFound, NoAnswer, PermissionDenied, TooManyOperations
from trioetcd.wire.support.tasks import background_tasks

BATCH = 100  # claims or releases in one transaction; etcd allows 128 operations by default
ECHO_SECONDS = 1.0  # for the watch to show the outcome of a write, before the write is repeated


@dataclass
class Worker:
    """The options of one call of `run_partitioned`, and the state that outlasts its leases."""

    client: BaseClient
    work: Work
    prefix: bytes  # `NAME/`
    partitions: frozenset[str]
    ttl: int
    settle: float
    tenures: dict[str, Tenure] = field(default_factory=dict)  # also those of lost leases
    changed: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)
    reported: set[object] = field(default_factory=set)  # the subjects of `warn_once`

    def warn_once(self, subject: object, text: str, *arguments: object) -> None:
        """Log a warning, unless this subject has had one since the last successful write."""
        if subject is PermissionDenied:
            text += ".  Its role needs to read and write the prefix %r"
            arguments += (shown(self.client._endpoints.prefix + self.prefix),)
        if subject not in self.reported:
            self.reported.add(subject)
            log.warning("%s " + text, self.work.name, *arguments)


class _Write(NamedTuple):
    when: list[AnyCondition]
    then: list[Operation]


async def take_part(worker: Worker, on_leaving: Callable[[], object]) -> None:
    """Join the group with a new lease, and return once all functions under it have ended.

    `on_leaving` is called when the worker has left or has lost the lease, which can be long before.
    """
    client, lease = worker.client, None
    watch = CacheWatch(client._endpoints, *prefix_range(worker.prefix), inherited_staleness=None)
    try:
        async with trio.open_nursery() as functions, aclosing(watch):
            try:
                with worker.work.until_stopped():
                    await watch.start(wait=0)  # first, so that a refused worker takes no lease
                    lease = await client._granted(worker.ttl)
                if lease is not None:
                    with client._kept_alive(lease), reporting_loss(lease, b""):
                        await _Member(worker, lease, watch, functions).run()
            except LeaseLost as error:
                log.warning("%s has lost its partitions: %s", worker.work.name, error)
            except Exception as error:  # which the `password` function may have raised
                if not worker.work.lifetime.is_closed:
                    worker.warn_once(type(error), "cannot run yet, and keeps trying: %s", error)
            finally:
                on_leaving()
    finally:
        if lease is not None:
            await client._release(lease)


class _Member:
    """A worker under one lease.  Every change of state wakes all tasks in `Worker.changed`."""

    def __init__(
        self, worker: Worker, lease: Lease, watch: CacheWatch, functions: trio.Nursery
    ) -> None:
        self._worker = worker
        self._work = worker.work
        self._lease = lease
        self._watch = watch
        self._functions = functions
        self._group = Group(worker.prefix)
        self._settled_at = inf  # `settle` seconds after the last change of a worker's key
        self._used_tokens: dict[str, int] = {}  # of each partition's latest tenure
        self._batch = BATCH
        self._failure: Exception | None = None  # of `_follow` or `_write`

    async def run(self) -> None:
        """Return once the work is stopping, and the functions of this lease have ended."""
        async with background_tasks() as nursery:

            async def run_until_failure(task: Callable[[], Awaitable[None]]) -> None:
                try:
                    await task()
                except Exception as error:
                    self._failure = error
                    nursery.cancel_scope.cancel()

            nursery.start_soon(run_until_failure, self._follow)
            nursery.start_soon(run_until_failure, self._write)
            try:
                await self._steer()
            finally:
                for tenure in self._own_tenures().values():
                    tenure.lose()
        if self._failure is not None:
            raise self._failure

    # -- The copy

    async def _follow(self) -> None:
        group = self._group
        async for batch in self._watch:
            if batch.listing is not None and batch.revision < group.revision:
                # Revisions will be used again, so `_used_tokens` would refuse new claims.
                raise LeaseLost(self._lease.id, "the store has gone back, as after a restore")
            workers = dict(group.worker_keys)
            if group.apply(batch):
                if group.worker_keys != workers:
                    self._settled_at = trio.current_time() + self._worker.settle
                self._worker.changed.unpark_all()

    def _own_tenures(self) -> dict[str, Tenure]:
        tenures = self._worker.tenures.items()
        return {name: one for name, one in tenures if one.partition.lease is self._lease}

    def _offer(self) -> frozenset[str]:
        """The list that this worker's key should have.  If it is empty, there should be no key.

        It omits a lost partition whose function still runs, so that another worker takes it.
        """
        if self._work.is_stopping or self._work.is_paused:
            return frozenset()
        lost = [name for name, tenure in self._worker.tenures.items() if tenure.is_lost]
        return self._worker.partitions.difference(lost) if lost else self._worker.partitions

    # -- The functions

    async def _steer(self) -> None:
        work = self._work
        while not work.is_stopping or self._own_tenures():
            self._match_tenures_to_keys()
            is_settled = trio.current_time() >= self._settled_at
            if work.is_stopping:
                self._hand_over_all_but([])
            elif is_settled and self._is_counted() and not self._watch.staleness():
                self._hand_over_all_but(self._group.share_of(self._lease.id))
            with trio.move_on_at(inf if is_settled else self._settled_at):
                await self._worker.changed.park()

    def _is_counted(self) -> bool:
        """Whether the assignment knows this worker, which would otherwise have no share."""
        return self._lease.id in self._group.lists

    def _match_tenures_to_keys(self) -> None:
        tokens = self._group.tokens_of(self._lease.id)
        for name, tenure in self._own_tenures().items():
            if tokens.get(name) != tenure.partition.token and not tenure.is_lost:
                log.warning("%s has lost the partition %r: its key is gone", self._work.name, name)
                tenure.lose()
                self._worker.changed.unpark_all()
        offer = self._offer()
        for name, token in tokens.items():
            if token > self._used_tokens.get(name, 0):
                self._used_tokens[name] = token
                if name in offer:
                    self._begin_tenure(name, token)
                else:
                    self._worker.changed.unpark_all()  # to release it

    def _begin_tenure(self, name: str, token: int) -> None:
        worker, key = self._worker, self._group.partition_key(name, self._lease.id)
        tenure = Tenure(Partition(name, token, key, self._lease, worker.client, self._work))
        worker.tenures[name] = tenure

        async def run() -> None:
            try:
                await tenure.run()
            finally:
                del worker.tenures[name]
                worker.changed.unpark_all()

        self._functions.start_soon(run)

    def _hand_over_all_but(self, kept: list[str]) -> None:
        tenures, keeps = self._own_tenures(), set(kept)
        for name, tenure in tenures.items():
            if name not in keeps:
                tenure.hand_over()

    # -- The writes

    async def _write(self) -> None:
        """Make one write after the other, each chosen from the latest copy."""
        endpoints, failures = self._worker.client._endpoints, 0
        while True:
            write = self._releases() or self._registration() or self._claims()
            if write is None:
                await self._worker.changed.park()
                continue
            try:
                await self._send(write)
                failures = 0
            except LeaseNotFound:
                raise
            except Exception as error:  # which the `password` function may have raised
                if isinstance(error, TooManyOperations) and len(write.then) > 1:
                    self._batch = len(write.then) // 2
                    continue
                is_refusal = not isinstance(error, NoAnswer)
                if is_refusal:
                    self._worker.warn_once(type(error), "cannot write, and keeps trying: %s", error)
                retry = AFTER_REFUSAL if is_refusal else endpoints.retry
                await trio.sleep(retry._pause(failures, endpoints.rng))
                failures += 1

    async def _send(self, write: _Write) -> None:
        """Send a write, and wait until the copy shows it, or a change that may have failed it."""
        chosen_at = self._group.revision
        done = await self._worker.client.txn(write.when, write.then)
        self._worker.reported.clear()
        with trio.move_on_after(ECHO_SECONDS):
            while self._group.revision < (done.revision if done.succeeded else chosen_at + 1):
                await self._worker.changed.park()

    def _releases(self) -> _Write | None:
        running = {name: one.partition.token for name, one in self._own_tenures().items()}
        ended = [
            (self._group.partition_key(name, self._lease.id), token)
            for name, token in self._group.tokens_of(self._lease.id).items()
            if token <= self._used_tokens.get(name, 0) and token != running.get(name)
        ][: self._batch]
        if not ended:
            return None
        return _Write(
            [Key(key).create_revision == token for key, token in ended],
            [delete(key) for key, _ in ended],
        )

    def _registration(self) -> _Write | None:
        """Bring this worker's key in line with `_offer`, once the first listing has come."""
        group, offer = self._group, self._offer()
        if not group.revision or offer == group.lists.get(self._lease.id, frozenset()):
            return None
        key = group.worker_key(self._lease.id)
        is_unchanged = Key(key).mod_revision < group.revision + 1
        change = put(key, encode_list(offer), lease=self._lease) if offer else delete(key)
        return _Write([is_unchanged], [change])

    def _claims(self) -> _Write | None:
        group, free = self._group, []
        for name in group.share_of(self._lease.id):
            if name not in group.owners:
                free.append(name)
            elif group.owners[name] == NO_WORKER:
                self._warn_of_occupant(name)
        if not (names := free[: self._batch]):
            return None
        return _Write(
            [Key(*prefix_range(group.partition_prefix(name))).lease_id == 0 for name in names],
            [put(group.partition_key(n, self._lease.id), b"", lease=self._lease) for n in names],
        )

    def _warn_of_occupant(self, partition: str) -> None:
        key = min(self._group.occupants[partition])
        text = (
            "cannot take the partition %r, because the key %r has a lease, and so counts as its "
            "owner.  Store such keys under another prefix"
        )
        self._worker.warn_once(key, text, partition, shown(key))
