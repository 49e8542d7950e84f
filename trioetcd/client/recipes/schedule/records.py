"""The records from which any program can report the status of a scheduled job.

The workers of the schedule NAME store each record as a JSON object with the fields of its class:

    key                     class       content
    NAME/~meta/run-NUMBER   RunRecord   one of the last runs, which are numbered in order
    NAME/~meta/times        Times       the job's interval or cron expression
    NAME/~meta/first-due    Timestamp   the first due time since `Times` last changed
    NAME/~meta/success      Timestamp   when the last successful run ended

The records do not decide whether a job runs; `last_period.py` has the key that does.  A damaged
record must not stop the job, so it counts as missing.
"""

import json
from dataclasses import asdict, dataclass
from math import isfinite
from typing import Any, get_type_hints

from trioetcd.client.recipes.schedule.times import Times
from trioetcd.client.values import KeyValue

# The values of `RunRecord.outcome`.
RUNNING = "running"
SUCCEEDED = "succeeded"
FAILED = "failed"  # the job raised an exception
INTERRUPTED = "interrupted"  # the job was cancelled, or its worker died or lost its lease
SKIPPED = "skipped"  # the run would have started too late


@dataclass(frozen=True, slots=True)
class RunRecord:
    """What is known about one run of a schedule.  Times are in seconds since 1970 (UTC)."""

    due: float  # When the run was due.
    outcome: str  # "running", "succeeded", "failed", "interrupted" or "skipped".
    worker: str = ""  # The worker's host and process id.  It is empty if it is not known.
    started: float | None = None  # When the run began, if that is known.
    duration: float | None = None  # The run's length in seconds, if the worker reported its end.
    error: str = ""  # Why the run did not succeed, such as "ValueError: no such table".
    is_requested: bool = False  # Whether the run has served a call of `run_now`.


@dataclass(frozen=True, slots=True)
class Timestamp:
    """A record that consists of one time."""

    time: float  # seconds since 1970


# For each class, the types of its fields by name, such as {"time": float}.
_FIELD_TYPES = {kind: get_type_hints(kind) for kind in (RunRecord, Times, Timestamp)}


def encode[Record: (RunRecord, Times, Timestamp)](record: Record) -> bytes:
    return json.dumps(asdict(record)).encode()


def decode[Record: (RunRecord, Times, Timestamp)](
    kind: type[Record], kv: KeyValue | None
) -> Record | None:
    """Read a record of the class `kind` from a key.  Return None if it is missing or damaged.

    Every field must be present with its declared type.  Unknown fields are ignored, so that a later
    release can add some.  That release has to accept older records without them.
    """
    if kv is None:
        return None
    stored = _json_object(kv.value)
    fields = {}
    for name, field_type in _FIELD_TYPES[kind].items():
        if name not in stored or not isinstance(stored[name], field_type):
            return None
        if isinstance(stored[name], float) and not isfinite(stored[name]):  # such as NaN or 1e999
            return None
        fields[name] = stored[name]
    return kind(**fields)


def _json_object(data: bytes) -> dict[str, Any]:
    """Parse a JSON object.  The result is empty if the data are anything else."""
    try:
        # All numeric fields are floats, so 5 is read as 5.0.
        parsed = json.loads(data, parse_int=float)
    except ValueError, RecursionError:
        return {}
    return parsed if isinstance(parsed, dict) else {}
