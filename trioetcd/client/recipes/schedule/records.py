"""The JSON values of a schedule's keys."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from datetime import timedelta, tzinfo
from typing import NamedTuple, TypeVar, get_type_hints

from trioetcd.client.durations import duration_seconds
from trioetcd.client.errors import shown
from trioetcd.client.recipes.clock import MILLISECONDS
from trioetcd.client.recipes.schedule.timetable import Cron, Interval, timetable
from trioetcd.client.recipes.schedule.zones import zone_named, zone_of
from trioetcd.client.values import KeyValue

RUNNING, SUCCEEDED, FAILED = "running", "succeeded", "failed"
INTERRUPTED, SKIPPED = "interrupted", "skipped"


class LastPeriod(NamedTuple):
    """The value of `NAME/last`.  Releases 0.4 and 0.5 know only `due` and `finished`."""

    due: int  # milliseconds since 1970
    finished: bool  # the next run's `previous_finished`
    has_run: bool = True  # False if the period lies before the schedule's start, or was skipped
    missed: int = 0  # the periods up to `due` that the next run has to report as missed
    claim: str = ""  # the lease of the claim, if its worker has also written a `RunRecord`

    def encode(self) -> str:
        defaults = self._field_defaults.items()
        fields = dict(field for field in self._asdict().items() if field not in defaults)
        return json.dumps(fields | {"due": self.due / MILLISECONDS})

    @classmethod
    def decode(cls, kv: KeyValue) -> LastPeriod:
        """Raises ValueError."""
        try:
            fields = json.loads(kv.value)
            due, finished = round(float(fields["due"]) * MILLISECONDS), fields["finished"] is True
            # Release 0.5 does not mark a schedule's start, but only that is created as finished.
            has_run = fields.get("has_run", kv.version > 1 or not finished)
            missed, claim = int(fields.get("missed", 0)), fields.get("claim", "")
        except (ValueError, TypeError, KeyError, OverflowError) as error:
            raise ValueError(
                f"the key {shown(kv.key)!r} is not the record of a schedule: delete it, or give "
                "the schedule another name"
            ) from error
        return cls(due, finished, has_run, missed, claim)


@dataclass(frozen=True, slots=True)
class RunRecord:
    """What is known about one run of a schedule.  Times are in seconds since 1970 (UTC)."""

    due: float  # The run's `due`.
    outcome: str  # "running", "succeeded", "failed", "interrupted" or "skipped".
    worker: str = ""  # The worker's host and process id.  It is empty if it is not known.
    started: float | None = None  # When the run began, if that is known.
    duration: float | None = None  # The run's length in seconds, if the worker reported its end.
    error: str = ""  # Why the run did not succeed, such as "ValueError: no such table".
    is_requested: bool = False  # Whether the run has served a call of `run_now`.


@dataclass(frozen=True, slots=True)
class Times:
    """The arguments that say when a schedule is due."""

    every: float | None = None
    offset: float = 0.0
    cron: str | None = None
    timezone: str | None = None
    max_lateness: float | None = None

    @classmethod
    def of(
        cls,
        every: float | timedelta | None,
        offset: float | timedelta,
        cron: str | None,
        timezone: str | tzinfo | None,
        max_lateness: float | timedelta | None,
    ) -> Times:
        """Convert the arguments of `Client.schedule`.  Raises ValueError."""
        if every is not None:
            every = duration_seconds("every", every)
        if max_lateness is not None:
            max_lateness = duration_seconds("max_lateness", max_lateness, 1 / MILLISECONDS)
        zone = None if timezone is None else str(zone_of(timezone))
        return cls(every, duration_seconds("offset", offset or 0), cron, zone, max_lateness)

    def is_too_late(self, lateness: float) -> bool:
        return self.max_lateness is not None and lateness > self.max_lateness

    def timetable(self) -> Interval | Cron:
        """Raises ValueError, for example if this machine does not know the time zone."""
        zone = None if self.timezone is None else zone_named(self.timezone)
        return timetable(self.every, self.offset, self.cron, zone)


@dataclass(frozen=True, slots=True)
class Moment:
    """The value of a key that records when something happens."""

    time: float  # seconds since 1970


Record = TypeVar("Record", RunRecord, Times, Moment)
_FIELD_TYPES = {kind: get_type_hints(kind) for kind in (RunRecord, Times, Moment)}


def encode(record: Record) -> bytes:
    return json.dumps(asdict(record)).encode()


def decode(kind: type[Record], kv: KeyValue | None) -> Record | None:
    """None if the key is missing or damaged: these records must never keep a job from running."""
    if kv is None:
        return None
    types = _FIELD_TYPES[kind]
    try:
        stored = json.loads(kv.value, parse_int=float, parse_constant=str)
        fields = {name: stored[name] for name in types}
    except (ValueError, TypeError, KeyError):
        return None
    return kind(**fields) if all(isinstance(fields[name], types[name]) for name in types) else None
