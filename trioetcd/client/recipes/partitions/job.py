"""The background job of `Client.run_partitioned`: it joins the group, again after each loss."""

from collections.abc import Iterable
from datetime import timedelta

import trio

from trioetcd.client.background.caller import JobFunction
from trioetcd.client.background.claiming import RETRY_SECONDS
from trioetcd.client.background.work import BackgroundJob, Work
from trioetcd.client.base import BaseClient
from trioetcd.client.durations import duration_seconds
from trioetcd.client.errors import log, shown
from trioetcd.client.lease import lease_seconds
from trioetcd.client.recipes.partitions.group import partition_names
from trioetcd.client.recipes.partitions.member import Worker, take_part
from trioetcd.client.values import Data, to_bytes
from trioetcd.wire.support.tasks import background_tasks


def start_partitioned_job(
    client: BaseClient,
    name: Data,
    partitions: int | Iterable[str],
    function: JobFunction,
    *,
    ttl: float | timedelta,
    settle: float | timedelta,
    grace: float | timedelta,
) -> BackgroundJob:
    """See `Client.run_partitioned`."""
    prefix, names = to_bytes(name) + b"/", partition_names(partitions)
    ttl_seconds, settle_seconds = lease_seconds(ttl), duration_seconds("settle", settle, minimum=0)
    what = f"the partitioned job {shown(to_bytes(name))!r}"
    key = client._endpoints.prefix + prefix
    if client._jobs.is_repeated(key, function, what):
        log.warning(
            "this client runs %s twice, as two workers: to change the list, stop the first job",
            what,
        )

    async def main(work: Work) -> None:
        await _keep_taking_part(Worker(client, work, prefix, names, ttl_seconds, settle_seconds))

    work = client._jobs.start(what, function, main, grace=grace, key=key, needs_argument=True)
    work.has_thread_for_each_call = True
    return BackgroundJob(work)


async def _keep_taking_part(worker: Worker) -> None:
    """A function that outlasts a lost lease does not keep the worker from joining again."""
    work = worker.work

    async def announce_stop() -> None:
        await work.stopping.wait()
        worker.changed.unpark_all()

    async def announce_ends_of_pauses() -> None:
        """A pause matters only once something changes, so an idle worker does not look for it."""
        while True:
            await worker.changed.park()
            if work.is_paused:
                await work.wait_while_paused()
                worker.changed.unpark_all()

    async with (
        background_tasks(announce_stop, announce_ends_of_pauses),
        trio.open_nursery() as leases,
    ):
        while True:
            await work.wait_while_paused()
            if work.is_stopping:
                return
            if work.lifetime.is_closed:
                log.error(
                    "%s has ended, because its client's embedded member has stopped", work.name
                )
                return
            has_left = trio.Event()
            leases.start_soon(take_part, worker, has_left.set)
            await has_left.wait()
            with work.until_stopped():
                await trio.sleep(RETRY_SECONDS)
