"""job-metrics: prints or serves the state of queues and schedules for Prometheus.

The figures come from the store, and not from the workers, which may all be down.
"""

import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

import trio

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.formatting import one_line
from trioetcd.cli.pflag import Flag
from trioetcd.cli.tools.jobs.inventory import Inventory, ListingDenied
from trioetcd.cli.tools.monitor.http_server import serving_http
from trioetcd.client import QueueStatus, ScheduleStatus
from trioetcd.server.metrics.families import CONTENT_TYPE, gauge, render
from trioetcd.wire.errors import BadURL, EtcdError
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.net.network import NetworkError, RealNetwork, parse_url

MEANINGS = {
    "queue_waiting_items": "Items that wait for a worker.",
    "queue_running_items": "Items that workers have claimed.",
    "queue_delayed_items": "Items that wait for a retry, or for the delay of their put.",
    "queue_dead_letters": "Items whose attempts have all failed.",
    "queue_oldest_age_seconds": "Time for which the oldest waiting item has been available.",
    "queue_oldest_revision": "Revision of the oldest waiting item, or 0 if no item waits.",
    "schedule_paused": "1 if the schedule is paused.",
    "schedule_running": "1 if a run is in progress.",
    "schedule_overdue_seconds": "Time for which the job has been due without a successful run.",
    "schedule_next_run_timestamp_seconds": "When the next period is due.",
    "schedule_last_success_timestamp_seconds": "When the last successful run ended.",
    "schedule_last_run_failed": "1 if the last run that ended has failed or was interrupted.",
    "schedule_last_run_duration_seconds": "Duration of the last run that ended.",
}
_TEXT = (b"content-type", CONTENT_TYPE)


class Selection(NamedTuple):
    """What is exported: all that the inventories list, and what has one of these names."""

    inventories: Sequence[Inventory]
    queues: Sequence[str]
    schedules: Sequence[str]


async def job_metrics(invocation: Invocation) -> None:
    invocation.no_arguments("job-metrics takes no arguments: use --queue and --schedule")
    parsed, session = invocation.parsed, invocation.session
    namespaces = dict.fromkeys(parsed.words("namespace") or [""])
    queues, schedules = parsed.words("queue"), parsed.words("schedule")
    if len(namespaces) > 1 and (queues or schedules):
        raise Misused("--queue and --schedule cannot be combined with several namespaces")
    client = await session.open()
    inventories = [Inventory(session, client, encoded(prefix)) for prefix in namespaces]
    read = partial(_read_metrics, Selection(inventories, queues, schedules))
    if parsed.text("listen"):
        await _serve(invocation, read)
    else:
        session.console.print(await read())


async def _serve(invocation: Invocation, read: Callable[[], Awaitable[bytes]]) -> None:
    """Serve /metrics until a signal.  A failed read fails the scrape, so Prometheus notices it."""
    session, address = invocation.session, invocation.parsed.text("listen")
    one_at_a_time = trio.Lock()  # bounds the load that scrapers can put on the cluster

    async def handle(request: HTTPRequest) -> HTTPResponse:
        if request.path != "/metrics":
            return HTTPResponse(HTTPStatus.NOT_FOUND, b"see /metrics\n", [_TEXT])
        try:
            async with one_at_a_time:
                return HTTPResponse(HTTPStatus.OK, await read(), [_TEXT])
        except (CommandFailed, EtcdError) as error:
            text = f"the queues and schedules cannot be read: {one_line(str(error))}"
            session.console.complain(text)
            return HTTPResponse(HTTPStatus.SERVICE_UNAVAILABLE, f"{text}\n".encode(), [_TEXT])

    try:
        listeners = await (session.network or RealNetwork()).listen(parse_url(f"http://{address}"))
    except BadURL as error:
        raise Misused("--listen needs a host and a port, such as 127.0.0.1:2386") from error
    except NetworkError as error:
        raise CommandFailed(str(error)) from error
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async with serving_http(listeners, handle, body_bytes=0):
            session.console.print(f"http://{address}/metrics\n")
            await anext(signals)


async def _read_metrics(selection: Selection) -> bytes:
    families = {name: gauge(f"trioetcd_{name}", meaning) for name, meaning in MEANINGS.items()}
    for inventory in selection.inventories:
        prefix = one_line(inventory.namespace)
        for (kind, name), figures in (await _read_figures(inventory, selection)).items():
            for figure, value in figures.items():
                if value is not None:
                    families[f"{kind}_{figure}"].add(value, prefix=prefix, **{kind: name})
    return render(families.values())


async def _read_figures(
    inventory: Inventory, selection: Selection
) -> dict[tuple[str, str], dict[str, float | None]]:
    """The figures of each queue and schedule, by its kind and its name."""
    queues = [await inventory.queue_status(encoded(name)) for name in selection.queues]
    schedules = [await inventory.schedule_status(encoded(name)) for name in selection.schedules]
    tolerated = [ListingDenied] if queues or schedules else []
    with suppress(*tolerated):
        queues += (await inventory.queues()).values()
    with suppress(*tolerated):
        schedules += (await inventory.schedules()).values()
    return {
        **{("queue", one_line(one.name)): _queue_figures(one) for one in queues},
        **{("schedule", one_line(one.name)): _schedule_figures(one) for one in schedules},
    }


def _queue_figures(queue: QueueStatus) -> dict[str, float | None]:
    return {
        "waiting_items": queue.waiting,
        "running_items": queue.running,
        "delayed_items": queue.delayed,
        "dead_letters": queue.dead,
        "oldest_age_seconds": queue.oldest_age if queue.waiting else 0,
        "oldest_revision": queue.oldest_revision,
    }


def _schedule_figures(schedule: ScheduleStatus) -> dict[str, float | None]:
    last = next((run for run in schedule.runs if run.outcome not in ("running", "skipped")), None)
    return {
        "paused": schedule.is_paused,
        "running": any(run.outcome == "running" for run in schedule.runs),
        "overdue_seconds": schedule.overdue,
        "next_run_timestamp_seconds": schedule.next_run,
        "last_success_timestamp_seconds": schedule.last_success,
        "last_run_failed": None if last is None else last.outcome != "succeeded",
        "last_run_duration_seconds": None if last is None else last.duration,
    }


COMMANDS = [
    Command(
        ("job-metrics",),
        "Prints or serves Prometheus metrics of queues and schedules",
        job_metrics,
        flags={
            "listen": Flag(
                "", "serve /metrics at this HOST:PORT, instead of printing once", may_be_empty=False
            ),
            "namespace": Flag((), "prefixes that applications pass to `client.namespace`"),
            "queue": Flag((), "names of queues to export even if `queue list` omits them"),
            "schedule": Flag((), "names of schedules to export even if `schedule list` omits them"),
        },
    )
]
