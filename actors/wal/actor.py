"""The wal actor: owns the log on disk and writes it in groups.

Inbox     16 calls (snapshot records, releases); one notice (what raft wants written, which
          merges into one longer list).
Waits on  no one.
Restarts  no: after a failed write or fsync the disk is not trusted again.

Everything that waits when the disk is free becomes one write and one fdatasync; the next group
gathers meanwhile. The fdatasync of a fast disk runs on the event loop, that of a slow one on the
worker: see `fsync_policy`. If a fast disk stalls, the event loop goes on after some milliseconds.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar

import trio

from trioetcd.actors.kernel import Call, Inbox, Notice, Worker
from trioetcd.actors.raft.core.ready import Write
from trioetcd.actors.raft.types import Snapshot, data_bytes
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.actors.wal.sync_policy import FsyncPolicy, Stalls
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.wire.support.histogram import Histogram
from trioetcd.wire.support.invariant import InvariantBroken
from trioetcd.wire.support.long_steps import LONG_SECONDS, long_steps

INBOX_CALLS = 16
SLOW_SYNC = 1.0  # an fdatasync of more seconds counts as slow; etcd's value
AFTER_LARGE_WRITES_SECONDS = 5.0
PATIENCE_SECONDS = 0.003  # that the event loop waits for a sync that the kernel does
SEEN_SECONDS = 0.00005  # a step that waits longer than this for a sync sees when it ends

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class WriteLog(Notice):
    """Write these for raft, in order."""

    writes: list[Write]

    def merge(self, older: WriteLog) -> WriteLog:
        older.writes.extend(self.writes)
        return older


@dataclass(frozen=True, slots=True)
class SaveSnapshotRecord(Call[None]):
    """Record a saved snapshot; answered when the record is durable."""

    record: SnapshotRecord


@dataclass(frozen=True, slots=True)
class ReleaseSegments(Call[list[str]]):
    """Remove segments that hold nothing after `index`; answered with their names."""

    index: int
    keep: int


class SyncTimes(Protocol):
    """Receives the duration of each fdatasync; a `Histogram` is one."""

    def note(self, seconds: float) -> None: ...


class WalActor:
    """Handle of the wal actor; raft's `StableStorage`."""

    def __init__(self) -> None:
        self.inbox = Inbox("wal", calls=INBOX_CALLS)
        self.writes = Histogram()  # durations of writes, without the fdatasync
        # Called with the seconds of a slow fdatasync.
        self.on_slow_sync: Callable[[float], None] = lambda _: None
        self.has_failed = False  # what was begun may be applied, but will not be on the disk
        # Called as soon as a write has failed, before any other task can go on.
        self.on_failure: Callable[[], None] = lambda: None
        # Called with the path of each new segment.
        self.on_segment: Callable[[str], None] = lambda _: None
        # Start and end (Trio time) of the latest write that `write` itself has made durable.
        self.latest = 0.0, 0.0
        self.stalls = Stalls()
        self._state: _State | None = None

    @contextmanager
    def beside_large_writes(
        self, calm_seconds: float = AFTER_LARGE_WRITES_SECONDS
    ) -> Iterator[None]:
        """Keep fdatasyncs off the event loop while the disk is given a lot, and a while after.

        `calm_seconds` is 0 if what was written is on the disk at the end.
        """
        self.stalls.begin_large_writes()
        try:
            yield
        finally:
            self.stalls.end_large_writes(trio.current_time(), calm_seconds)

    def write(self, write: Write) -> bool:
        """Store a write; returns True if it is durable already, else `persisted` is called later.

        If the actor is idle and the disk fast, the write happens within this call, which spares two
        changes of tasks. It takes as long as the fdatasync that would run on the event loop
        anyway.
        """
        return self.begin_write(write, meanwhile=False) and self.end_write(write.receipt)

    def begin_write(self, write: Write, *, meanwhile: bool = True) -> bool:
        """Do what `write` does, but return while the disk still syncs, if the system can do that.

        After True, `end_write` must follow in the same step, before anything shows that depends on
        this write. `meanwhile`: there is something to do until then, or it would take longer.
        """
        state = self._state
        if state is not None and self.inbox.is_idle and state.may_write_at_once(write, meanwhile):
            if meanwhile and len(write.entries) == 1 and self.stalls.are_remembered(state.now()):
                return self.write(write)  # so little is gained that reads come first
            if not state.begin_write(write, self.inbox, meanwhile=meanwhile):
                return False
            self.latest = state.wrote_at, state.written_at
            return True
        self.inbox.notify(WriteLog([write]))
        return False

    def end_write(self, receipt: int = 0) -> bool:
        """Wait until what was begun is durable; returns False if it never will be.

        The actor has failed then, and ends the member. With the receipt of the write that was
        begun, a long wait is left to the actor: False then, and `persisted` is called later.
        """
        state = self._state
        if state is not None and state.is_syncing:
            if not state.end_write(self.inbox, receipt):
                return False
            self.latest = state.wrote_at, state.durable_at
        return not self.has_failed

    def until_durable(self, index: int) -> bool:
        """`end_write` if the entry at `index` belongs to what was begun."""
        state = self._state
        if state is not None and state.is_syncing and index >= state.syncing_from:
            return self.end_write()
        return not self.has_failed

    async def save_snapshot_record(self, record: SnapshotRecord) -> None:
        """Record a snapshot whose file is saved and whose index is committed."""
        await self.inbox.call(SaveSnapshotRecord(record))

    async def release(self, index: int, keep: int) -> list[str]:
        """Remove old segments; see `LogWriter.release`."""
        return await self.inbox.call(ReleaseSegments(index, keep))


async def run_wal(
    wal: WalActor,
    writer: LogWriter,
    worker: Worker,
    persisted: Callable[[int], None],
    times: SyncTimes,
    *,
    save_snapshot: Callable[[Snapshot], None] | None = None,
    task_status: trio.TaskStatus[WalActor] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Write the log until cancelled. The caller closes `writer` afterwards.

    `persisted(receipt)` must not block. `save_snapshot` saves the file of a leader's snapshot, on
    the worker; a member without others is never sent one.
    """
    state = _State(writer, worker, times, wal, save_snapshot)
    with wal.inbox:
        wal._state = state
        task_status.started(wal)
        try:
            while True:
                await wal.inbox.wait()
                if state.failure is not None:
                    raise state.failure
                await state.finish_sync(persisted)
                await state.cut_if_full()
                await _commit_group(wal.inbox.drain(), state, persisted)
        except trio.Cancelled:
            if state.failure is not None:
                raise state.failure from None
            raise
        finally:
            wal._state = None


async def _commit_group(
    messages: list[Any], state: _State, persisted: Callable[[int], None]
) -> None:
    """Write everything that waits, with at most one fdatasync."""
    receipt = None
    entries = size = 0
    calls: list[Call[Any]] = []
    for message in messages:
        match message:
            case WriteLog(writes=writes):
                for write in writes:
                    await state.append(write)
                    entries += len(write.entries)
                    size += data_bytes(write.entries)
                    receipt = write.receipt
            case SaveSnapshotRecord(record=record):
                # Raft may not have written yet that so much is committed.
                state.writer.append((), state.writer.committed(record.index), record)
                calls.append(message)
            case ReleaseSegments():
                calls.append(message)
    if not messages:
        return
    await state.write_and_sync(entries, size)
    if receipt is not None:
        persisted(receipt)
    await state.cut_if_full()
    for call in calls:
        if isinstance(call, ReleaseSegments):
            # A file system may need long to remove a large file.
            call.reply.answer(await state.on_worker(state.writer.release, call.index, call.keep))
        else:
            call.reply.answer(None)


class _State:
    """The writer, and the choice of where its work runs."""

    def __init__(
        self,
        writer: LogWriter,
        worker: Worker,
        times: SyncTimes,
        wal: WalActor,
        save_snapshot: Callable[[Snapshot], None] | None,
    ) -> None:
        self.writer = writer
        self._wal = wal
        self._worker = worker
        self._times = times
        self._save_snapshot = save_snapshot
        self.now = trio.lowlevel.current_clock().current_time  # may be read on the worker, too
        self._steps = long_steps()
        self._policy = FsyncPolicy()
        self._stalls = wal.stalls
        self._stalls.is_disk_busy = writer.is_disk_busy
        self.failure: BaseException | None = None  # of a write in another task
        self.wrote_at = self.durable_at = 0.0  # start and end of the latest write, Trio time
        self.written_at = 0.0  # when its sync began
        self.syncing_from = 0  # its first entry
        self._seen_seconds = math.inf  # of the latest sync whose end was waited for
        self.is_syncing = False  # after `begin_write`, before `end_write`
        self._left_receipt = 0  # of a write whose sync was left to the actor

    def may_write_at_once(self, write: Write, meanwhile: bool) -> bool:
        entries = write.entries
        return (
            write.snapshot is None
            and self._policy.is_inline(len(entries), data_bytes(entries), meanwhile=meanwhile)
            and not self._stalls.are_likely(self.now())
        )

    async def finish_sync(self, persisted: Callable[[int], None]) -> None:
        """Wait on the worker for a sync that `end_write` has left, and report it."""
        if self._left_receipt:
            await self.on_worker(self.writer.sync)
            self.durable_at = self.now()
            seconds = self.durable_at - self.written_at
            self._policy.note(seconds, inline=True)  # the event loop has seen that it took long
            self._count_sync(seconds, seconds)
            receipt, self._left_receipt = self._left_receipt, 0
            persisted(receipt)

    def begin_write(self, write: Write, inbox: Inbox, *, meanwhile: bool) -> bool:
        """Write in the calling task, and begin to sync; returns False if that failed."""
        try:
            self.writer.append(write.entries, write.hard_state)
            self.written_at = self._timed_write()
            # Only a sync that the kernel does can be left, but it takes 40 µs more: as long as
            # the work for one entry.
            if meanwhile and len(write.entries) == 1:
                self.writer.begin_writeback()
            elif meanwhile or self._stalls.are_remembered(self.written_at):
                self.writer.begin_sync()
        except BaseException as error:
            self._fail(error, inbox)  # nothing may follow a half written record
            return False
        first = write.entries[0].index if write.entries else 0
        self.syncing_from = min(first, self.syncing_from) if self.is_syncing else first
        self.is_syncing = True
        return True

    def end_write(self, inbox: Inbox, receipt: int) -> bool:
        """Wait in the calling task until the write is durable; returns False if that failed.

        With a receipt, a long wait is left to `finish_sync`, which also returns False.
        """
        waited_from = self.now()
        if receipt and not self.writer.is_synced_within(PATIENCE_SECONDS):
            self.is_syncing = False
            self._left_receipt = receipt
            inbox.wake()
            return False
        try:
            self.writer.sync()
        except BaseException as error:
            self._fail(error, inbox)
            return False
        self.is_syncing = False
        self.durable_at = self.now()
        waited, seconds = self.durable_at - waited_from, self.durable_at - self.written_at
        if waited > SEEN_SECONDS:
            self._seen_seconds = seconds
        else:  # it may have been done long before
            seconds = min(seconds, self._seen_seconds)
        self._policy.note(waited, inline=True)
        self._steps.ended("log", waited_from)
        self._count_sync(seconds, waited)
        if self.writer.is_full:
            inbox.wake()
        return True

    def _fail(self, error: BaseException, inbox: Inbox) -> None:
        """Let the actor end with an error that came in another task."""
        self.is_syncing = False
        self.failure = error
        self._wal.has_failed = True
        self._wal.on_failure()
        inbox.wake()
        if not isinstance(error, Exception):
            raise error  # KeyboardInterrupt and the like

    async def append(self, write: Write) -> None:
        """Add a write to the group. The file of a leader's snapshot is saved first."""
        snapshot, record = write.snapshot, None
        if snapshot is not None:
            # The log's record promises that the file exists, so the file is saved first.
            if self._save_snapshot is None:
                raise InvariantBroken("a snapshot and nowhere to save it", {"snapshot": snapshot})
            await self.on_worker(self._save_snapshot, snapshot)
            record = SnapshotRecord(*snapshot.metadata)
        self.writer.append(write.entries, write.hard_state, record)

    async def write_and_sync(self, entries: int, size: int) -> None:
        """Write the group, which has `size` bytes of data."""
        began = self.now()
        inline = self._policy.next_is_inline(entries, size) and not self._stalls.are_likely(began)
        # The write blocks, too, if the system has too much that is not on the disk yet.
        work = self._timed_write_and_sync
        seconds = work() if inline else await self.on_worker(work)
        if inline:
            self._steps.ended("log", began)
        self.durable_at = self.now()
        self._policy.note(seconds, inline=inline)
        self._count_sync(seconds, seconds)

    def _count_sync(self, seconds: float, waited: float) -> None:
        """Count a sync that took `seconds`, of which `waited` were spent on nothing else."""
        self._times.note(seconds)
        self._stalls.synced(self.durable_at)
        if waited > LONG_SECONDS:
            self._stalls.note(self.durable_at, waited)
        if seconds > SLOW_SYNC:
            self._wal.on_slow_sync(seconds)

    def _timed_write(self) -> float:
        """Write the group and return the time at which that was done."""
        self.wrote_at = self.now()
        self.writer.write()
        now = self.now()
        self._wal.writes.note(now - self.wrote_at)
        return now

    def _timed_write_and_sync(self) -> float:
        """Return how long the sync took, without the way to the worker and back."""
        began = self._timed_write()
        self.writer.sync()
        return self.now() - began

    async def on_worker(self, function: Callable[..., T], *args: object) -> T:
        """Run a function on the worker to its end, even if the actor is cancelled."""
        with trio.CancelScope(shield=True):
            result = await self._worker.run(function, *args)
        return result

    async def cut_if_full(self) -> None:
        if self.writer.is_full:
            await self.on_worker(self.writer.cut)
            self._wal.on_segment(self.writer.path)
