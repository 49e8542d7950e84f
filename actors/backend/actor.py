"""Backend actor: commits applied changes to the database in the background.

Inbox     16 calls (flush, defragment, install, read ahead); one notice (there are changes).
Waits on  nothing.
Restarts  no: after a failed commit the disk cannot be trusted.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from itertools import islice
from typing import Any, Protocol

import trio

from trioetcd.actors.backend.backend import Backend, Layer, limit_bytes
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import MapFull, Snapshot
from trioetcd.actors.kernel import Call, Inbox, Notice, Worker
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.support.invariant import invariant
from trioetcd.wire.support.timing import Histogram, doubling, long_steps

INBOX_CALLS = 16
SLICE_ROWS = 1000  # written in one step, in less than a millisecond
SLICE_BYTES = 4 << 20  # of values written in one step, plus one row: 2 ms
FREED_ROWS = 10_000  # freed in one step: 1 to 2 ms
# After a commit, a part of the pages that a slow snapshot reads is copied: several times as much as
# was written, but not so much that the next commit waits too long.
COPY_FACTOR = 4
MIN_COPY_BYTES, MAX_COPY_BYTES = 16 << 20, 64 << 20
READ_AHEAD_BYTES = 64 << 20  # between two commits
BATCH_BYTES = 8 << 20  # of pending changes, which LMDB copies in memory while it commits them
PAUSE_SECONDS = 0.1  # etcd's time between commits
PAUSES = 10  # in a batch interval, at most
FEW_BYTES = 1 << 20  # of changes, below which they wait for the whole batch interval
QUOTA_SHARE = 1024  # the quota counts committed changes, so it may be exceeded by this fraction
LARGE_COMMIT_BYTES = 2 << 20  # other fdatasyncs wait some milliseconds for so much


@dataclass(frozen=True, slots=True)
class Flush(Call[int]):
    """Commit everything that has been applied.  The answer is the durable log index."""


@dataclass(frozen=True, slots=True)
class Defragment(Call[None]):
    """Rewrite the database without its free pages."""


@dataclass(frozen=True, slots=True)
class ReadAhead(Call[bool]):
    """Read the next part of the database into memory.  The answer is whether more follow."""

    at: int


@dataclass(frozen=True, slots=True)
class Install(Call[None]):
    """Replace the state by the one that was received for a log index.

    `prepare` first reads the new state in slices, while the old one is still served.  `restore` is
    called in the step that replaces the state, so that readers never see a mixture.
    """

    index: int
    prepare: Callable[[Backend], Iterator[None]]
    restore: Callable[[], None]


@dataclass(frozen=True, slots=True)
class Changed(Notice):
    """Changes have been applied."""


class CommitTimes(Protocol):
    """Receives how many seconds each commit took."""

    def note(self, seconds: float) -> None: ...


class BackendActor:
    """Handle of the backend actor, for other tasks."""

    def __init__(self, backend: Backend, batch_rows: int) -> None:
        """Make the handle.

        The actor commits at the latest when `batch_rows` changes, or BATCH_BYTES, are pending.
        """
        self.inbox = Inbox("backend", calls=INBOX_CALLS)
        self.backend = backend
        self.batch_rows = batch_rows
        self.is_defragmenting = False
        self.defragmentations = Histogram(doubling(0.1, 13))
        self.snapshots = Histogram(doubling(0.01, 17))  # seconds from opening to closing
        self.defragmenting: Callable[[], None] = lambda: None  # called when one begins
        self.defragmented: Callable[[float], None] = lambda _: None  # called with its seconds
        # Entered while much is written to the disk.
        self.large_writes: Callable[[], AbstractContextManager[None]] = nullcontext
        # Entered while a large commit is written, all of which is on the disk at the end.
        self.large_commits: Callable[[], AbstractContextManager[None]] = nullcontext
        self.changed_at = -math.inf  # Trio's time
        self._clock = trio.lowlevel.current_clock()
        self._is_notified = False
        backend.engine.released = self.changed

    def changed(self) -> None:
        """Report applied changes.

        Wakes the actor at the first change, and when a batch is full.
        """
        self.changed_at = self._clock.current_time()
        if not self._is_notified or self.is_batch_full:
            self._is_notified = True
            self.inbox.notify(Changed())

    @property
    def is_batch_full(self) -> bool:
        backend = self.backend
        return backend.pending_rows >= self.batch_rows or backend.pending_bytes >= BATCH_BYTES

    def reset_notice(self) -> None:
        """Let the next change wake the actor again."""
        self._is_notified = False

    async def flush(self) -> int:
        """Make everything that has been applied durable, and return its log index."""
        return await self.inbox.call(Flush())

    async def open_snapshot(self) -> Snapshot:
        """Open a snapshot of everything that has been applied.

        The database is read into memory first, on the worker.  The snapshot's rows are read on the
        event loop, which would otherwise wait for the disk.
        """
        at = 0
        while await self.inbox.call(ReadAhead(at)):
            at += READ_AHEAD_BYTES
        await self.flush()
        return self.backend.engine.snapshot()

    async def defragment(self) -> None:
        """Return unused pages to the file system.

        Raises:
            Refused: the compact copy could not be written; the database has not changed.
        """
        began = trio.current_time()
        self.is_defragmenting = True
        self.defragmenting()
        try:
            with self.large_writes():
                await self.inbox.call(Defragment())
        finally:
            self.is_defragmenting = False
        took = trio.current_time() - began
        self.defragmentations.note(took)
        self.defragmented(took)

    async def install(
        self,
        index: int,
        prepare: Callable[[Backend], Iterator[None]],
        restore: Callable[[], None],
    ) -> None:
        """Replace the state by a received one; see `Install`."""
        await self.inbox.call(Install(index, prepare, restore))


async def run_backend(
    handle: BackendActor,
    worker: Worker,
    *,
    schedule: CommitSchedule,
    times: CommitTimes,
    task_status: trio.TaskStatus[BackendActor] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Commit changes when `schedule` says so, or when a batch is full.

    `worker` must be a single thread.  A cancelled actor makes a last commit before it ends.
    """
    backend = handle.backend
    with handle.inbox:
        task_status.started(handle)
        try:
            while True:
                calls = await _gather(handle, schedule)
                handle.reset_notice()
                written = await commit(backend, worker, times, handle.large_commits)
                for call in calls:
                    await _answer(call, backend, worker)
                await _copy_for_snapshot(backend, worker, written)
        except trio.Cancelled:
            await commit(backend, worker, times, handle.large_commits)
            raise


async def _gather(handle: BackendActor, schedule: CommitSchedule) -> list[Call[Any]]:
    """Wait for a change, and then for more of them, unless a caller waits for the commit."""
    inbox, backend = handle.inbox, handle.backend
    await inbox.wait()
    first = trio.current_time()
    while True:
        calls = [message for message in inbox.drain() if isinstance(message, Call)]
        due = schedule.due(first, handle.changed_at, backend.pending_bytes)
        if calls or handle.is_batch_full or trio.current_time() >= due:
            return calls
        with trio.move_on_at(due):
            await inbox.wait()


async def commit(
    backend: Backend,
    worker: Worker,
    times: CommitTimes,
    large_commits: Callable[[], AbstractContextManager[None]],
) -> int:
    """Write the pending layer to the database, durably, with the log index it belongs to.

    Returns the number of bytes.  A cancellation waits until the commit is complete, because half of
    it would be useless.
    """
    written = 0
    with trio.CancelScope(shield=True):
        began = trio.current_time()
        engine = backend.engine
        await worker.run(engine.begin)
        layer = backend.begin_commit()
        if layer is None:
            await worker.run(engine.abort)
            return written
        while True:
            try:
                await _write(layer, backend)
                break
            except MapFull:
                await worker.run(engine.abort)
                while copying := engine.next_copy(must=True):
                    await worker.run(copying.step, MAX_COPY_BYTES)
                    copying.settle()
                engine.grow()
                await worker.run(engine.begin)
        written = layer.bytes
        with large_commits() if layer.stored_bytes >= LARGE_COMMIT_BYTES else nullcontext():
            await worker.run(engine.commit)
        engine.renew()
        backend.finish_commit()
        times.note(trio.current_time() - began)
        while layer.shrink(FREED_ROWS):
            await trio.lowlevel.checkpoint()
    return written


async def _copy_for_snapshot(backend: Backend, worker: Worker, written: int) -> None:
    """Copy a part of what a slow snapshot reads, if a snapshot needs it."""
    copying = backend.engine.next_copy()
    if copying is not None:
        size = min(max(COPY_FACTOR * written, MIN_COPY_BYTES), MAX_COPY_BYTES)
        await worker.run(copying.step, max(size, written))
        copying.settle()


async def _write(layer: Layer, backend: Backend) -> None:
    """Write the changes in slices, with a turn of the event loop after each."""
    steps = long_steps()
    for bucket, changes in layer.buckets.items():
        rows = iter(changes.items())
        while some := list(islice(rows, SLICE_ROWS)):
            while piece := limit_bytes(some, SLICE_BYTES):
                some = some[len(piece) :]
                began = trio.current_time()
                if bucket == KEY:
                    _write_rows(piece, backend)
                else:
                    backend.engine.write(bucket, piece)
                steps.ended("commits", began)
                await trio.lowlevel.checkpoint()


def _write_rows(piece: list[tuple[bytes, bytes | None]], backend: Backend) -> None:
    """Write to bucket KEY.

    New revisions are appended, because they come in order and after all others.  The deletions of a
    compaction go first.
    """
    new = [(key, value) for key, value in piece if value is not None]
    if len(new) < len(piece):
        backend.engine.write(KEY, [row for row in piece if row[1] is None])
    if new:
        backend.engine.append(KEY, new)


async def _answer(call: Call[Any], backend: Backend, worker: Worker) -> None:
    if isinstance(call, Defragment):
        try:
            await worker.run(backend.engine.defragment)
            backend.engine.swap()
        except OSError as error:  # the database has not changed
            call.reply.refuse(Refused(Status.UNKNOWN, str(error)))
            return
        await worker.run(backend.engine.sync_swap)
        call.reply.answer(None)
    elif isinstance(call, Install):
        await _install(call, backend, worker)
    elif isinstance(call, ReadAhead):
        call.reply.answer(await worker.run(backend.engine.read_ahead, call.at, READ_AHEAD_BYTES))
    elif isinstance(call, Flush):
        call.reply.answer(backend.durable_index)


async def _install(call: Install, backend: Backend, worker: Worker) -> None:
    received = await worker.run(backend.engine.open_kept, call.index)
    if received is not None:
        try:
            for _ in call.prepare(Backend(received)):
                await trio.lowlevel.checkpoint()
        finally:
            with trio.CancelScope(shield=True):
                await worker.run(received.close)
    found = await worker.run(backend.engine.prepare, call.index)
    invariant(found, "a snapshot is not where it was kept")
    backend.engine.adopt(call.index)
    backend.reload()
    call.restore()
    call.reply.answer(None)


class CommitSchedule:
    """Decides when applied changes are committed to the database.

    The WAL has made them durable already, so no client waits for a commit.  But a commit costs two
    fdatasyncs, which delay those of the WAL, and as much CPU time as several writes.  So a steady
    trickle of changes, as from Kubernetes, is batched for longer than in etcd.  Two cases are not:
    many changes, because the WAL would wait for all their pages at once, and the last changes
    before a pause, because the reported database size counts only committed changes.
    """

    def __init__(self, interval: float, quota_bytes: int = -1) -> None:
        """No change waits longer than `interval` seconds.  A negative quota is none."""
        self._interval = interval
        self._pause = min(interval, max(PAUSE_SECONDS, interval / PAUSES))
        self._few_bytes = FEW_BYTES
        if quota_bytes >= 0:
            self._few_bytes = min(FEW_BYTES, quota_bytes // QUOTA_SHARE)

    def due(self, first: float, latest: float, size: int) -> float:
        """Return when to commit `size` bytes of changes, made from `first` to `latest`."""
        if size >= self._few_bytes:
            return first + self._pause
        return min(latest + self._pause, first + self._interval)
