"""Lists schedules, reports their status, and pauses, resumes or starts them from any program."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass

from trioetcd.client.errors import shown
from trioetcd.client.kv import KV
from trioetcd.client.recipes.clock import MILLISECONDS, wall_clock
from trioetcd.client.recipes.schedule.directory import schedule_names
from trioetcd.client.recipes.schedule.records import (
    SUCCEEDED,
    RunRecord,
    Timestamp,
    decode,
)
from trioetcd.client.recipes.schedule.state import (
    CLEARED,
    PAUSE_MARKER,
    SET,
    ScheduleKeys,
    ScheduleState,
    explaining_denial,
    read_state,
    read_states,
)
from trioetcd.client.recipes.schedule.times import Times
from trioetcd.client.recipes.settle import call_deadline, settle
from trioetcd.client.txn import Operation, delete, key, put, txn
from trioetcd.client.values import Data, to_bytes

SCHEDULES_PER_READ = 20  # each needs three of the 128 operations that a transaction may have


@dataclass(frozen=True, slots=True)
class ScheduleStatus:
    """The state of a schedule.  Times are in seconds since 1970 (UTC).

    The fields from `every` to `max_lateness` are the arguments of the worker that has started or
    run the job most recently.  If no worker has recorded them, both `every` and `cron` are None.
    """

    name: str  # The schedule's name.
    every: float | None  # The interval in seconds.
    offset: float  # The offset of the interval in seconds.
    cron: str | None  # The cron expression.
    timezone: str | None  # The name of the cron expression's time zone, if one was given.
    max_lateness: float | None  # The seconds after which a period is skipped.
    is_paused: bool  # Whether the schedule is paused.
    is_requested: bool  # Whether a call of `run_now` is waiting for a worker.
    # When the next period is due, which is in the past while that period waits for a worker.  It
    # is None if the schedule is paused, or if its times are not known.
    next_run: float | None
    last_success: float | None  # When the last successful run ended, if there was one.
    # For how many seconds the job has been due without a successful run.  It is 0 from a success
    # until the next period, and None if the times are not known.
    overdue: float | None
    runs: tuple[RunRecord, ...]  # The last runs, the most recent one first.


class ScheduleControl:
    """Inspects and steers a schedule, as returned by `Client.schedule_control`.

    `pause`, `resume` and `run_now` raise `LookupError` if no worker has ever started the schedule.
    """

    def __init__(self, client: KV, name: Data) -> None:
        self._client = client
        self._keys = ScheduleKeys(to_bytes(name))

    async def status(self) -> ScheduleStatus | None:
        """Return the schedule's times and last runs, or None if there is no such schedule."""
        with explaining_denial(self._client, self._keys):
            state = await read_state(self._client, self._keys)
        return _status(state, wall_clock()) if state.exists else None

    async def pause(self) -> None:
        """Let no further period begin until `resume`.  A run in progress continues."""
        await self._change(self._keys.paused, SET)

    async def resume(self) -> None:
        """End a pause.  If periods were missed, the most recent one is due at once."""
        running = self._keys.running
        unmark = txn(when=[key(running).value == PAUSE_MARKER], then=[delete(running)])
        await self._change(self._keys.paused, CLEARED, [unmark])

    async def run_now(self) -> None:
        """Ask for a run as soon as possible, even if the schedule is paused.

        The call does not wait for the run.  The request is kept until a worker is available and any
        run in progress has ended.  One run serves all requests that are waiting when it begins.
        """
        await self._change(self._keys.requested, SET)

    async def _change(self, flag: bytes, value: bytes, also: Sequence[Operation] = ()) -> None:
        with explaining_denial(self._client, self._keys):
            state = await read_state(self._client, self._keys)
        if not state.exists:
            raise LookupError(f"there is no schedule named {shown(self._keys.name)!r}")
        then = [*also] if state.is_set(flag) == (value == SET) else [put(flag, value), *also]
        # If the condition fails, another program or an earlier copy has changed the flag.  As each
        # write toggles it, the flag has then had this value at some moment during the call.
        when = [state.is_unchanged(flag)]
        with explaining_denial(self._client, self._keys):
            await settle(self._client, when, then, deadline=call_deadline(self._client))


async def list_schedules(client: KV) -> list[ScheduleStatus]:
    """The schedules in the directory, except those that were deleted or may not be read."""
    names, found = await schedule_names(client), []
    for start in range(0, len(names), SCHEDULES_PER_READ):
        states = await read_states(client, names[start : start + SCHEDULES_PER_READ])
        found += [_status(state, wall_clock()) for state in states if state.exists]
    return found


def _status(state: ScheduleState, now: float) -> ScheduleStatus:
    keys, runs = state.keys, state.recorded_runs()
    times = decode(Times, state.get(keys.times)) or Times()
    success = decode(Timestamp, state.get(keys.success))
    next_run = overdue = None
    # One schedule with a damaged key or an unknown time zone must not hide the others in a list.
    with suppress(ValueError):
        if (latest := state.unrecorded_run()) is not None:
            runs.append(latest)
            success = Timestamp(latest.due) if latest.outcome == SUCCEEDED else success
    with suppress(ValueError, OverflowError):
        overdue = _overdue(state, times, success, now)
        next_run = None if state.is_set(keys.paused) else _next_run(state, times, now)
    return ScheduleStatus(
        shown(keys.name),
        **asdict(times),
        is_paused=state.is_set(keys.paused),
        is_requested=state.is_set(keys.requested),
        next_run=next_run,
        last_success=None if success is None else success.time,
        overdue=overdue,
        runs=tuple(reversed(runs)),
    )


def _next_run(state: ScheduleState, times: Times, now: float) -> float:
    table = times.timetable()
    due, done = table.latest(int(now * MILLISECONDS)), state.done_until(table)
    if done is not None and done >= due:
        due = table.following(done)
    elif times.is_too_late(now - due / MILLISECONDS):
        due = table.following(due)
    return due / MILLISECONDS


def _overdue(state: ScheduleState, times: Times, success: Timestamp | None, now: float) -> float:
    """The seconds since the first due time that no success has followed."""
    table, first_due = times.timetable(), decode(Timestamp, state.get(state.keys.first_due))
    expected = [] if first_due is None else [first_due.time]
    if success is not None:
        expected.append(table.following(round(success.time * MILLISECONDS)) / MILLISECONDS)
    with suppress(ValueError):  # the key is damaged
        last, done = state.last_period(), state.done_until(table)
        if last and last.finished and done and done > last.due_ms:  # the times have changed
            expected.append(table.following(done) / MILLISECONDS)
    return max(0.0, now - max(expected, default=now))
