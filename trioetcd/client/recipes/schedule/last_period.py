"""The value of a schedule's key `NAME/last`, which keeps a period from being run twice.

A *period* is one of the times at which the job is due.  Before a worker runs the job, it writes the
period to this key, and workers claim only later periods.  The value is JSON:

    {"due": 1700000000.0, "finished": false, "claim": "694d8b2a"}

Releases 0.4 and 0.5 have stored only `due` and `finished`.  The other fields are therefore
optional, and are left out when they have their defaults.
"""

import json
from typing import NamedTuple

from trioetcd.client.errors import shown
from trioetcd.client.recipes.clock import MILLISECONDS
from trioetcd.client.values import KeyValue


class LastPeriod(NamedTuple):
    """The latest period that needs no further run."""

    due_ms: int  # when it was due, in milliseconds since 1970; stored in seconds
    finished: bool  # whether the latest run has succeeded; also true before the first run
    has_run: bool = True  # False if the period lies before the schedule's start, or was skipped
    missed: int = 0  # the skipped periods up to this one, which the next run reports as missed
    # The id of the worker's lease in hex, by which the worker recognizes its own write.  It is
    # empty if the worker has written no `RunRecord` for the run.
    claim: str = ""

    def encode(self) -> str:
        fields: dict[str, object] = {"due": self.due_ms / MILLISECONDS, "finished": self.finished}
        if not self.has_run:
            fields["has_run"] = False
        if self.missed:
            fields["missed"] = self.missed
        if self.claim:
            fields["claim"] = self.claim
        return json.dumps(fields)

    @classmethod
    def decode(cls, kv: KeyValue) -> LastPeriod:
        """Raises ValueError for any other value, because a guess could repeat a run."""
        try:
            fields = json.loads(kv.value)
            finished = fields["finished"] is True
            # Release 0.5 records a schedule's start without `has_run`.  A run would have created
            # the key as unfinished, so a first version that is finished must be such a start.
            is_start = finished and kv.version <= 1
            return cls(
                due_ms=round(float(fields["due"]) * MILLISECONDS),
                finished=finished,
                has_run=fields.get("has_run", not is_start),
                missed=int(fields.get("missed", 0)),
                claim=fields.get("claim", ""),
            )
        except (ValueError, TypeError, KeyError, OverflowError, RecursionError) as error:
            raise ValueError(
                f"the key {shown(kv.key)!r} is not the record of a schedule: delete it, or give "
                "the schedule another name"
            ) from error
