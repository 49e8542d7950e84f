"""Decides whether a schedule is in trouble, for both the overview and the view of schedules."""

from trioetcd.client import ScheduleStatus
from trioetcd.client.recipes.clock import MILLISECONDS, wall_clock
from trioetcd.client.recipes.schedule.records import FAILED, INTERRUPTED, RUNNING, SKIPPED
from trioetcd.client.recipes.schedule.times import Times

START_SECONDS = 2.0  # that a worker may take to start a run that is due


def is_failing(status: ScheduleStatus) -> bool:
    """Whether the last run that has ended failed or was interrupted."""
    ended = (run.outcome for run in status.runs if run.outcome not in (RUNNING, SKIPPED))
    return next(ended, None) in (FAILED, INTERRUPTED)


def has_no_worker(status: ScheduleStatus) -> bool:
    return unattended_seconds(status) >= START_SECONDS


def unattended_seconds(status: ScheduleStatus) -> float:
    """For how many seconds a run has been due that no worker has started.

    Idle workers store nothing, so this is the only sign that there are none.  Unlike `overdue`, it
    also starts anew with a run that fails.
    """
    if status.next_run is None or not status.overdue:
        return 0.0
    if not status.runs:
        return status.overdue
    last = status.runs[0]
    if last.outcome == RUNNING:
        return 0.0
    ended = (last.started or last.due) + (last.duration or 0.0)
    try:
        table = Times(status.every, status.offset, status.cron, status.timezone).timetable()
        due = table.following(round(ended * MILLISECONDS)) / MILLISECONDS
    except ValueError, OverflowError:  # from a worker's clock that is far off
        return 0.0
    return min(max(0.0, wall_clock() - due), status.overdue)
