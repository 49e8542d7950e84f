"""schedule: lists schedules with their last runs, and pauses, resumes or starts them."""

from dataclasses import asdict
from functools import partial
from textwrap import indent

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.formatting import Table, one_line
from trioetcd.cli.moments import format_time
from trioetcd.cli.tools.jobs.inventory import NAMESPACE, ScheduleAction, inventory_of
from trioetcd.client import RunRecord, ScheduleControl, ScheduleStatus
from trioetcd.wire.go import go_quote, show_duration

LISTED_RUNS = 3  # of each schedule; `show` and JSON have all recorded runs
NEEDS_NAME = "the command needs 1 argument, the schedule's name"


async def list_schedules(invocation: Invocation) -> None:
    inventory = await inventory_of(invocation)
    named = [await inventory.schedule_status(encoded(name)) for name in invocation.arguments]
    schedules = named or list((await inventory.schedules()).values())
    text = "\n".join(_description(one, one.runs[:LISTED_RUNS]) for one in schedules)
    table = _summary(schedules)
    invocation.session.show(own_answer(text, lambda: list(map(asdict, schedules)), table))
    if not schedules:
        invocation.session.console.complain(
            "No schedule is listed here. If you expect one, give its name or its --namespace."
        )


async def show(invocation: Invocation) -> None:
    name = encoded(invocation.only_argument(NEEDS_NAME))
    status = await (await inventory_of(invocation)).schedule_status(name)
    text = _description(status, status.runs)
    invocation.session.show(own_answer(text, lambda: asdict(status), _runs_table(status.runs)))


async def steer(action: ScheduleAction, result: str, invocation: Invocation) -> None:
    name = encoded(invocation.only_argument(NEEDS_NAME))
    inventory = await inventory_of(invocation)
    await inventory.steer(name, action)
    status = await inventory.schedule_status(name)
    text = f"Schedule {go_quote(name)} {result}\n"
    invocation.session.show(own_answer(text, lambda: asdict(status), _summary([status])))


def times_text(status: ScheduleStatus) -> str:
    """When the schedule is due, such as `0 3 * * * (Europe/Berlin)` or `every 1h0m0s`."""
    if status.cron is not None:
        text = status.cron + (f" ({status.timezone})" if status.timezone else "")
    elif status.every is not None:
        text = f"every {show_duration(status.every)}"
        text += f", offset {show_duration(status.offset)}" if status.offset else ""
    else:
        return "not recorded"
    if status.max_lateness is not None:
        text += f", at most {show_duration(status.max_lateness)} late"
    return one_line(text)


def _description(status: ScheduleStatus, runs: tuple[RunRecord, ...]) -> str:
    details = (
        f"times:        {times_text(status)}\n"
        f"next run:     {_next_run(status)}\n"
        f"last success: {_last_success(status)}\n"
    )
    details += _runs_table(runs).plain() if runs else "It has not run yet.\n"
    return f"{one_line(status.name)}\n{indent(details, '  ')}"


def _summary(schedules: list[ScheduleStatus]) -> Table:
    rows = [
        (
            *(one_line(one.name), times_text(one), _next_run(one), _last_success(one)),
            one_line(", ".join(run.outcome for run in one.runs[:LISTED_RUNS])),
        )
        for one in schedules
    ]
    return Table(("schedule", "times", "next run", "last success", "last runs"), rows)


def _next_run(status: ScheduleStatus) -> str:
    text = "paused" if status.is_paused else _time(status.next_run, "unknown")
    return text + (" (a requested run is waiting)" if status.is_requested else "")


def _last_success(status: ScheduleStatus) -> str:
    overdue = 0 if status.is_paused else round(status.overdue or 0)
    text = _time(status.last_success, "none")
    return text + (f" (overdue for {show_duration(overdue)})" if overdue else "")


def _runs_table(runs: tuple[RunRecord, ...]) -> Table:
    rows = [
        (
            "on request" if run.is_requested else _time(run.due),
            _time(run.started),
            "-" if run.duration is None else show_duration(run.duration),
            *map(one_line, (run.outcome, run.worker or "-", run.error)),
        )
        for run in runs
    ]
    return Table(("due", "started", "duration", "outcome", "worker", "error"), rows)


def _time(seconds: float | None, otherwise: str = "-") -> str:
    try:
        return otherwise if seconds is None else format_time(seconds)
    except ValueError, OverflowError, OSError:  # from a worker's `clock` that is far off
        return f"{seconds:g} s after 1970"


COMMANDS = [
    Command(("schedule",), "Shows and steers the scheduled jobs of the Python library"),
    Command(
        ("schedule", "list"),
        "Lists schedules with their times, their next run and their last runs",
        list_schedules,
        "[name ...]",
        flags=NAMESPACE,
    ),
    Command(
        ("schedule", "pause"),
        "Pauses a schedule; a run in progress continues",
        partial(steer, ScheduleControl.pause, "paused"),
        "<name>",
        flags=NAMESPACE,
    ),
    Command(
        ("schedule", "resume"),
        "Resumes a schedule; the most recent missed period is due at once",
        partial(steer, ScheduleControl.resume, "resumed"),
        "<name>",
        flags=NAMESPACE,
    ),
    Command(
        ("schedule", "run"),
        "Asks the workers to run a job now, even if its schedule is paused",
        partial(steer, ScheduleControl.run_now, "will run as soon as a worker is available"),
        "<name>",
        flags=NAMESPACE,
    ),
    Command(
        ("schedule", "show"),
        "Shows a schedule with all its recorded runs",
        show,
        "<name>",
        flags=NAMESPACE,
    ),
]
