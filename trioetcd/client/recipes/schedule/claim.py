"""The transactions of one run: its claim, and then its end or the withdrawal of the claim.

Two keys make a claim.  `NAME/last` has the latest period that was claimed, so that none runs twice.
`NAME/running` exists under the worker's lease, so that runs do not overlap.  `finish` deletes it,
and stores the outcome.  `withdraw` restores the earlier state if the run will not begin.

The claim also changes the *meta* keys below `NAME/~meta/`, which are for operators.  It adds a
record of the run, deletes the oldest records, and clears the flag of `run_now`.  If a quota refuses
that, the job still has to run.  The claim is then *unrecorded*, and deletes meta keys to make
space.  The next recorded claim makes up the missing record from `NAME/last`.
"""

from contextlib import suppress
from dataclasses import replace

from trioetcd.client.kv import KV
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.schedule.directory import DIRECTORY
from trioetcd.client.recipes.schedule.last_period import LastPeriod
from trioetcd.client.recipes.schedule.records import (
    SKIPPED,
    SUCCEEDED,
    RunRecord,
    Timestamp,
    encode,
)
from trioetcd.client.recipes.schedule.state import CLEARED, ScheduleState
from trioetcd.client.recipes.settle import settle
from trioetcd.client.txn import Operation, any_of, delete, get, key, put
from trioetcd.wire.errors import PermissionDenied, QuotaExceeded

KEPT_RUNS = 10  # records of each schedule
NO_SPACE_FOR_ERROR = "(the error exceeds the quota)"


class Claim:
    """A worker's claim on a run, which succeeds only if the schedule is still in `state`.

    The claim moves `NAME/last` from `before` to `last_period`, in milliseconds since 1970.  For a
    run that was only requested, the period stays the same.  `missed` counts the skipped periods.
    """

    def __init__(
        self,
        client: KV,
        state: ScheduleState,
        lease: Lease,
        record: RunRecord,
        *,
        before: LastPeriod,
        last_period: int,
        missed: int,
    ) -> None:
        self.lease = lease
        self.record = record
        self.before = before
        self.missed = missed
        self.why_unrecorded = ""  # the refusal of a quota
        self.token = 0  # until the claim has succeeded
        self.can_withdraw = True  # unless `NAME/last` has no space to say whose claim it is
        self._client = client
        self._state = state
        self._keys = state.keys
        self._last = LastPeriod(last_period, finished=False, claim=f"{lease.id:x}")
        self._record_key = b""  # empty if the run is not recorded
        self._records_success = True  # false if a quota has left no space for the time of a success
        self._meta_changes: dict[bytes, bytes | None] = {}  # None deletes a key
        self._prepare_meta_changes()

    def _prepare_meta_changes(self) -> None:
        keys, changes = self._keys, self._meta_changes
        records = [self.record]
        if (previous := self._state.unrecorded_run()) is not None:
            records.insert(0, previous)
            if previous.outcome == SUCCEEDED:
                changes[keys.success] = encode(Timestamp(previous.due))
        numbers = self._state.run_numbers()
        kept = KEPT_RUNS - len(records)  # of the old records
        for number in numbers[:-kept]:
            changes[keys.run(number)] = None
        for number, record in enumerate(records, start=max(numbers, default=0) + 1):
            self._record_key = keys.run(number)  # the last record is this run's
            changes[self._record_key] = encode(record)
        if self.record.is_requested:
            changes[keys.requested] = CLEARED

    async def acquire(self, also: list[Operation]) -> bool:
        """Write the claim together with `also`.  False if the schedule has changed meanwhile."""
        writes = [_write(name, value) for name, value in self._meta_changes.items()]
        try:
            return await self._write_claim(encode(self.record), [*writes, *also])
        except QuotaExceeded as refusal:
            return await self._acquire_unrecorded(refusal)

    async def _acquire_unrecorded(self, refusal: QuotaExceeded) -> bool:
        """Claim without a record, and delete as few other records as the quota requires."""
        keys = self._keys
        self._last = self._last._replace(claim="")
        self._record_key, self.can_withdraw = b"", False
        runs = [keys.run(number) for number in self._state.run_numbers()]
        meta = [*runs, keys.times, keys.first_due, keys.success, keys.requested]
        if not self._state.is_set(keys.paused):  # deleting the flag must not end a pause
            meta.append(keys.paused)
        for deleted in ([], runs, meta, [*meta, DIRECTORY + keys.name]):
            writes = [delete(name) for name in deleted]
            if self.record.is_requested and keys.requested not in deleted:
                writes.append(put(keys.requested, CLEARED))
            has_success = self._state.get(keys.success) is not None
            self._records_success = has_success and keys.success not in deleted
            with suppress(QuotaExceeded, PermissionDenied):  # a role may lack the directory
                is_won = await self._write_claim(b"", writes)
                self.why_unrecorded = str(refusal)
                return is_won
        raise refusal

    async def _write_claim(self, running_value: bytes, writes: list[Operation]) -> bool:
        """Whether `NAME/running` has our lease afterwards, from this copy or an earlier one."""
        keys = self._keys
        compared = [keys.last, keys.running, keys.paused, keys.requested]
        done, _ = await settle(
            self._client,
            when=[self._state.is_unchanged(name) for name in compared],
            then=[
                put(keys.last, self._last.encode()),
                put(keys.running, running_value, lease=self.lease),
                *writes,
                get(keys.running),
            ],
            otherwise=[get(keys.running)],
        )
        running = done.get(keys.running)
        if running is not None and running.lease_id == self.lease.id:
            self.token = running.create_revision
        return self.token != 0

    async def withdraw(self) -> None:
        """Give back a run that has not begun, whether or not `acquire` was applied.

        If the claim is still on its way, rewriting `NAME/last` makes it fail.
        """
        last = self._keys.last
        await settle(
            self._client,
            when=[any_of(key(last).value == self._last.encode(), self._state.is_unchanged(last))],
            then=[
                put(last, self.before.encode()),
                *(_write(name, self._state.value(name)) for name in self._meta_changes),
            ],
        )

    async def finish(self, outcome: str, error: str, duration: float) -> None:
        """Record the end of the run, and let the next run begin, unless the claim is lost."""
        record = replace(self.record, outcome=outcome, error=error, duration=round(duration, 3))
        is_held = [key(self._keys.running).create_revision == self.token]
        try:
            await settle(self._client, is_held, self._ending(record))
        except QuotaExceeded:  # without a long error, the transaction frees more than it adds
            shorter = replace(record, error=error and NO_SPACE_FOR_ERROR)
            await settle(self._client, is_held, self._ending(shorter))

    def _ending(self, record: RunRecord) -> list[Operation]:
        keys, last = self._keys, self._last._replace(finished=record.outcome == SUCCEEDED)
        if record.outcome == SKIPPED:
            finished, missed = self.before.finished, self.missed + 1
            last = last._replace(finished=finished, has_run=False, missed=missed)
        writes = [delete(keys.running), put(keys.last, last.encode())]
        if self._record_key:
            writes.append(put(self._record_key, encode(record)))
        if self._records_success and record.outcome == SUCCEEDED:
            assert record.started is not None
            assert record.duration is not None
            ended = round(record.started + record.duration, 3)
            writes.append(put(keys.success, encode(Timestamp(ended))))
        return writes


def _write(name: bytes, value: bytes | None) -> Operation:
    return delete(name) if value is None else put(name, value)
