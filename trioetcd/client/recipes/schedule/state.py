"""The keys of a schedule, and what they say at one revision.

    NAME/last               the last period that was claimed
    NAME/running            exists during a run, under the worker's lease
    NAME/~meta/times        when the job is due
    NAME/~meta/first-due    when the first run with these times is expected
    NAME/~meta/run-NUMBER   the record of one of the last runs
    NAME/~meta/success      when the last successful run ended
    NAME/~meta/paused       a flag: no period may begin
    NAME/~meta/requested    a flag: `run_now` waits for a worker

Releases up to 0.12 also store a pause as a marker in `NAME/running`, without a lease.  The marker
is no run, so a claim overwrites it, and `resume` deletes it.

A flag is cleared by a put, so that its revision does not repeat, and a delayed copy of a write
cannot set it a second time.  It is deleted only if a quota leaves no other way to run the job.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from math import inf

from trioetcd.client.errors import shown
from trioetcd.client.kv import KV
from trioetcd.client.recipes.causes import CRASHED
from trioetcd.client.recipes.clock import MILLISECONDS
from trioetcd.client.recipes.schedule.directory import DIRECTORY
from trioetcd.client.recipes.schedule.last_period import LastPeriod
from trioetcd.client.recipes.schedule.records import (
    FAILED,
    INTERRUPTED,
    RUNNING,
    SKIPPED,
    SUCCEEDED,
    RunRecord,
    decode,
)
from trioetcd.client.recipes.schedule.timetable import Cron, Interval
from trioetcd.client.txn import Condition, Operation, Txn, get, get_prefix, key
from trioetcd.client.values import KeyValue
from trioetcd.wire.errors import PermissionDenied

SET, CLEARED = b"true", b"false"  # the values of a flag
PAUSE_MARKER = b"paused"
NOT_RECORDED = "the run did not finish, and its worker has not recorded why"


class ScheduleKeys:
    """The keys of one schedule."""

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.last = name + b"/last"
        self.running = name + b"/running"
        self.meta = name + b"/~meta/"
        self.times = self.meta + b"times"
        self.first_due = self.meta + b"first-due"
        self.runs = self.meta + b"run-"
        self.success = self.meta + b"success"
        self.paused = self.meta + b"paused"
        self.requested = self.meta + b"requested"

    def run(self, number: int) -> bytes:
        return self.runs + b"%012d" % number


def is_schedule_key(kv: KeyValue) -> bool:
    """Whether a key without a lease belongs to some schedule, with any name and in any namespace.

    Other programs use the names `last` and `running` too, so their values decide.
    """
    if kv.key.endswith(b"/last"):
        with suppress(ValueError, RecursionError):
            LastPeriod.decode(kv)
            return True
    is_marker = kv.key.endswith(b"/running") and kv.value == PAUSE_MARKER
    return is_marker or b"/~meta/" in kv.key or DIRECTORY in kv.key


class ScheduleState:
    """A schedule's keys at one revision."""

    def __init__(self, keys: ScheduleKeys, read: Txn) -> None:
        self.keys = keys
        self.revision = read.revision
        self._found = {kv.key: kv for listing in read.listings for kv in listing}

    def get(self, name: bytes) -> KeyValue | None:
        return self._found.get(name)

    def value(self, name: bytes) -> bytes | None:
        return None if (kv := self.get(name)) is None else kv.value

    def is_set(self, flag: bytes) -> bool:
        return self.value(flag) == SET

    def is_unchanged(self, name: bytes) -> Condition:
        """The condition that a key is still as it was read."""
        return key(name).mod_revision == (0 if (kv := self.get(name)) is None else kv.mod_revision)

    @property
    def exists(self) -> bool:
        return self.keys.last in self._found or self.keys.times in self._found

    @property
    def is_occupied(self) -> bool:
        """Whether a worker has to wait until `NAME/running` is deleted."""
        return self.value(self.keys.running) not in (None, PAUSE_MARKER)

    def last_period(self) -> LastPeriod | None:
        """Raises ValueError if the key holds something else."""
        return None if (kv := self.get(self.keys.last)) is None else LastPeriod.decode(kv)

    def done_until(self, times: Interval | Cron) -> int | None:
        """The time up to which periods need no run, or None for a new schedule.

        After a change of times, the last run lies between two periods, and counts for the nearer
        one.  A job that moves from 03:00 to 04:00 thus runs once that day, and so does a job that
        moves from 04:00 to 03:00.  A run never counts for a period that begins after its own has
        ended, so a daily job that becomes monthly does not lose a month.  Raises ValueError.
        """
        if (last := self.last_period()) is None:
            return None
        # The period of the latest run.  `NAME/last` may instead name a period that was skipped.
        ran = last.due_ms if last.has_run else max(self._recorded_periods(), default=None)
        if ran is None:
            return last.due_ms
        before, after = times.latest(ran), times.following(ran)
        # A requested run of a new schedule stores the moment before the period that it leaves open.
        is_moment_before = after - ran <= 1
        is_nearer_to_next = after - ran < ran - before
        if is_moment_before or not is_nearer_to_next:
            return last.due_ms
        # The length of a period with the old times, as far as the records show it.
        old_period = min((ran - due for due in self._recorded_periods() if due < ran), default=inf)
        return max(last.due_ms, after) if after - ran < old_period else last.due_ms

    def _recorded_periods(self) -> list[int]:
        runs = [one for one in self.recorded_runs() if one.outcome != SKIPPED]
        return [round(one.due * MILLISECONDS) for one in runs if not one.is_requested]

    def run_numbers(self) -> list[int]:
        """The numbers of the recorded runs, in ascending order."""
        prefix = self.keys.runs
        endings = (name.removeprefix(prefix) for name in self._found if name.startswith(prefix))
        return [int(ending) for ending in endings if ending.isdigit()]

    def recorded_runs(self) -> list[RunRecord]:
        """The recorded runs, oldest first.  `NAME/running` has a copy of a live run's record."""
        runs = []
        for name in map(self.keys.run, self.run_numbers()):
            if (run := decode(RunRecord, self.get(name))) is not None:
                if run.outcome == RUNNING and self.value(name) != self.value(self.keys.running):
                    run = replace(run, outcome=INTERRUPTED, error=CRASHED)
                runs.append(run)
        return runs

    def unrecorded_run(self) -> RunRecord | None:
        """The latest run, if its worker has written only `NAME/last`.  Raises ValueError."""
        last = self.last_period()
        if last is None or last.claim or not last.has_run:
            return None
        due = last.due_ms / MILLISECONDS
        if last.finished:
            return RunRecord(due, SUCCEEDED)
        if self.is_occupied:
            return RunRecord(due, RUNNING)
        return RunRecord(due, FAILED, error=NOT_RECORDED)


async def read_state(client: KV, keys: ScheduleKeys) -> ScheduleState:
    return ScheduleState(keys, await client.txn(then=_reads(keys)))


async def read_states(client: KV, names: Sequence[bytes]) -> list[ScheduleState]:
    """Read several schedules in one request.  Those that the user may not read are left out."""
    schedules = [ScheduleKeys(name) for name in names]
    try:
        read = await client.txn(then=[one for keys in schedules for one in _reads(keys)])
    except PermissionDenied:
        if len(names) == 1:
            return []
        return [state for name in names for state in await read_states(client, [name])]
    return [ScheduleState(keys, read) for keys in schedules]


def _reads(keys: ScheduleKeys) -> list[Operation]:
    return [get(keys.last), get(keys.running), get_prefix(keys.meta)]


@contextmanager
def explaining_denial(client: KV, keys: ScheduleKeys) -> Iterator[None]:
    """Append the prefix that the role needs to the message of `PermissionDenied`."""
    try:
        yield
    except PermissionDenied as error:
        namespace = client._endpoints.prefix
        prefix, meta = shown(namespace + keys.name + b"/"), shown(namespace + keys.meta)
        need = f"The schedule needs to read and write the prefix {prefix!r}, including {meta!r}."
        error.text = f"{error.text}.  {need}"  # type: ignore[misc]
        raise
