"""Decides whether a schedule is in trouble, for both the overview and the view of schedules."""

from typing import NamedTuple

from trioetcd.cli.ctl.key_history import KeyHistory
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.tools.attribution import attributions
from trioetcd.client import Client, RunRecord, ScheduleStatus
from trioetcd.client.recipes.clock import MILLISECONDS, wall_clock
from trioetcd.client.recipes.schedule.records import FAILED, INTERRUPTED, RUNNING, SKIPPED
from trioetcd.client.recipes.schedule.state import ScheduleKeys
from trioetcd.client.recipes.schedule.times import Times

START_SECONDS = 2.0  # that a worker may take to start a run that is due


def is_failing(status: ScheduleStatus) -> bool:
    """Whether the last run that has ended failed or was interrupted."""
    ended = (run.outcome for run in status.runs if run.outcome not in (RUNNING, SKIPPED))
    return next(ended, None) in (FAILED, INTERRUPTED)


class Moment(NamedTuple):
    time: float  # seconds since 1970
    is_exact: bool = True  # otherwise the event was at this time or earlier


class Attendance:
    """Finds runs that are due, and that no worker starts.

    Idle workers store nothing, so this is the only sign that there are none.  A schedule records
    neither when a run was requested, nor when a worker died.  Members of trioetcd know when the
    keys changed, and otherwise the page knows only when it first saw the change.
    """

    def __init__(self, session: Session, client: Client) -> None:
        self._session = session
        self._client = client
        # For each key, what identifies its last change, and the time of that change.
        self._changes: dict[bytes, tuple[object, Moment]] = {}

    async def missing_since(self, name: bytes, status: ScheduleStatus) -> Moment | None:
        """Since when a worker could have started a run, or None.  `name` includes the namespace."""
        keys, last = ScheduleKeys(name), next(iter(status.runs), None)
        if last is not None and last.outcome == RUNNING:
            return None
        due = [] if (period := _waiting_period(status)) is None else [Moment(period)]
        if status.is_requested:
            due.append(await self._last_change(keys.requested, None))
        if not due:
            return None
        since = min(due)
        if last is not None and last.outcome == INTERRUPTED and last.duration is None:
            since = max(since, await self._last_change(keys.running, last))
        elif last is not None:
            since = max(since, Moment(_end_of(last)))
        return since if wall_clock() - since.time >= START_SECONDS else None

    async def _last_change(self, key: bytes, run: RunRecord | None) -> Moment:
        """When a key was last written, or was deleted at the end of this run."""
        with self._session.limit():
            kv = await self._client.get(key)
        change = kv.mod_revision if kv else run
        if key not in self._changes or self._changes[key][0] != change:
            moment = Moment(wall_clock(), is_exact=False)
            with self._session.for_hint():
                revisions = [one.revision for one in await KeyHistory(self._session, key).newest(1)]
                for one in (await attributions(self._session, key, revisions)).values():
                    if one.time is not None:
                        moment = Moment(min(one.time, moment.time))
            self._changes[key] = change, moment
        return self._changes[key][1]


def _end_of(run: RunRecord) -> float:
    """When a run ended, or its start if that is unknown."""
    return (run.started or run.due) + (run.duration or 0.0)


def _waiting_period(status: ScheduleStatus) -> float | None:
    """When the first period became due for which no run has begun, not even one that failed."""
    if status.next_run is None or not status.overdue:
        return None
    now = wall_clock()
    due = now - status.overdue
    if status.runs:
        try:
            table = Times(status.every, status.offset, status.cron, status.timezone).timetable()
            following = table.following(round(_end_of(status.runs[0]) * MILLISECONDS))
        except ValueError, OverflowError:  # from a worker's clock that is far off
            return None
        due = max(due, following / MILLISECONDS)
    return due if due <= now else None
