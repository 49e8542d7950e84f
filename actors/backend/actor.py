"""Backend actor: commits applied changes to the database in the background, and scrubs it.

Inbox     16 calls (flush, defragment, install, read ahead, verify, quarantine); two notices (there
          are changes; damage is suspected).
Waits on  its executor.
Restarts  no: after a failed commit the disk cannot be trusted.  A commit that has met a full
          disk is repeated when there is space; the WAL has its changes.

Only wrong checksums and invalid pages count as damage.  A row that makes no sense may also be a
bug that all members share, so it is a suspicion, upon which the whole database is checked.  Nothing
is committed to a damaged database.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, islice
from typing import Any, Protocol, TypeVar

import trio

from trioetcd.actors.backend.backend import Backend, Layer, limit_bytes
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import Engine, MapFull, Row, Snapshot, size_fields
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backend.scrub import Scrub
from trioetcd.actors.kernel import Call, Continuation, Executor, Inbox, Notice
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.go import show_duration
from trioetcd.wire.support.invariant import invariant
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.timing import Histogram, doubling, long_steps

INBOX_CALLS = 16
SLICE_ROWS = 1000  # written in one step, in less than a millisecond
SLICE_BYTES = 4 << 20  # of values written in one step, plus one row: 2 ms
FREED_ROWS = 10_000  # freed in one step: 1 to 2 ms
# After a commit, a part of the pages that a slow snapshot reads is copied: several times as much as
# was written, but not so much that the next commit waits too long.
COPY_FACTOR = 4
MIN_COPY_BYTES, MAX_COPY_BYTES = 16 << 20, 64 << 20
QUOTA_COMMITS = 2  # if the quota has space for fewer full commits, snapshots are copied at once
READ_AHEAD_BYTES = 64 << 20  # between two commits
BATCH_BYTES = 8 << 20  # of pending changes, which LMDB copies in memory while it commits them
PAUSE_SECONDS = 0.1  # etcd's time between commits
PAUSES = 10  # in a batch interval, at most
FEW_BYTES = 1 << 20  # of changes, below which they wait for the whole batch interval
QUOTA_SHARE = 1024  # the quota counts committed changes, so it may be exceeded by this fraction
LARGE_COMMIT_BYTES = 2 << 20  # other fdatasyncs wait some milliseconds for so much
FULL_DISK_PAUSE = 0.2  # seconds between looks at a full disk
# A defragmentation's copy is verified outside of the scrub's budget; see `_verify_copy`.
EARLY_VERIFIED_BYTES = 64 << 20  # before it replaces the database: half a second
VERIFIED_BYTES = 256 << 10  # of those in one step: 1 to 3 ms

T = TypeVar("T")


# Messages


@dataclass(frozen=True, slots=True)
class Flush(Call[int]):
    """Commit everything that has been applied.  The answer is the durable log index."""


@dataclass(frozen=True, slots=True)
class Defragment(Call[None]):
    """Rewrite the database without its free pages."""


@dataclass(frozen=True, slots=True)
class ReadAhead(Call[bool]):
    """Read the next part of the database into memory.  The answer is whether more follow."""

    offset: int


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
class Verify(Call[None]):
    """Check the whole database.  Unlike after a suspicion, clients are served meanwhile."""


@dataclass(frozen=True, slots=True)
class Quarantine(Call[None]):
    """Replace the database by an empty one until the next `Install`, if it is still damaged."""


@dataclass(frozen=True, slots=True)
class Changed(Notice):
    """Changes have been applied."""


@dataclass(frozen=True, slots=True)
class Suspected(Notice):
    """Check the whole database."""


class CommitTimes(Protocol):
    """Receives how many seconds each commit took."""

    def note(self, seconds: float) -> None: ...


class LargeWrites(Protocol):
    """Returns a context in which the WAL expects a busy disk; `WalActor.during_large_writes`."""

    def __call__(self, calm_seconds: float = ...) -> AbstractContextManager[None]: ...


class Room(Protocol):
    """The space on the database's disk."""

    def is_full(self, size: int) -> bool:
        """Whether the disk cannot take `size` bytes."""
        ...

    def lack_of_room(self, what: str, size: int) -> str:
        """Why a second database of `size` bytes does not fit; empty if it does."""
        ...


class _UnlimitedRoom:
    def is_full(self, size: int) -> bool:
        return False

    def lack_of_room(self, what: str, size: int) -> str:
        return ""


UNLIMITED_ROOM: Room = _UnlimitedRoom()


# Handle


class BackendActor:
    """Handle of the backend actor, for other tasks."""

    def __init__(
        self,
        backend: Backend,
        batch_rows: int,
        large_writes: LargeWrites,
        on_health_change: Callable[[], None] = lambda: None,
    ) -> None:
        """A batch is full, and committed at once, with `batch_rows` changes or BATCH_BYTES.

        `on_health_change` is called in the step that changes `damage` or `is_suspect`.
        """
        self.damage = backend.engine.damage  # what is wrong with the database, with its name
        self.is_suspect = False  # the whole database is being checked
        self.scrubs = 0  # passes that found no damage
        self._on_health_change = on_health_change
        self.inbox = Inbox("backend", calls=INBOX_CALLS)
        self.backend = backend
        self.batch_rows = batch_rows
        self.large_writes = large_writes
        self.is_stalled = False  # a commit waits for disk space
        self._impatient: list[trio.CancelScope] = []  # see `unless_stalled`
        self.is_defragmenting = False
        self.defragmentations = Histogram(doubling(0.1, 13))
        self.snapshots = Histogram(doubling(0.01, 17))  # seconds from opening to closing
        self.changed_at = -math.inf  # Trio's time
        self._clock = trio.lowlevel.current_clock()
        self._is_notified = False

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

    def stall(self) -> None:
        self.is_stalled = True
        for scope in self._impatient:
            scope.cancel()

    @contextmanager
    def unless_stalled(self) -> Iterator[None]:
        """For clients' calls to the actor: raise Refused instead of waiting for disk space."""
        if not self.is_stalled:
            with trio.CancelScope() as scope:
                self._impatient.append(scope)
                try:
                    yield
                    return
                finally:
                    self._impatient.remove(scope)
        raise Refused(
            Status.RESOURCE_EXHAUSTED,
            "etcdserver: no space left on device for the database's latest changes; free disk "
            "space, or use another member",
        )

    async def flush(self) -> int:
        """Make everything that has been applied durable, and return its log index."""
        return await self.inbox.call(Flush())

    async def flush_unless_stalled(self) -> None:
        """Like `flush`, but return if a commit waits for disk space."""
        while not self.is_stalled:
            with suppress(Refused), self.unless_stalled():
                await self.flush()
                return

    async def open_snapshot(self, *, read_ahead: bool = True) -> Snapshot:
        """Open a snapshot of everything that has been applied.

        With `read_ahead`, the executor first reads the database into memory.  The snapshot's rows
        are read on the event loop, which would otherwise wait for the disk.

        Raises:
            Refused: the database is damaged.  The snapshot's rows raise it for a wrong checksum.
        """
        if read_ahead:
            await self.read_ahead()
        await self.flush()
        if self.damage:
            raise _refusal(self.damage)
        return _OpenSnapshot(self)

    async def read_ahead(self) -> None:
        """Have the executor fill the page cache, so that the event loop waits for no disk read."""
        offset = 0
        while await self.inbox.call(ReadAhead(offset)):
            offset += READ_AHEAD_BYTES

    def suspect(self) -> None:
        """Have the whole database checked before the next call is answered."""
        if not self.is_suspect and not self.damage:
            self.is_suspect = True
            self.inbox.notify(Suspected())
            self._on_health_change()

    async def is_intact(self) -> bool:
        """Check the whole database now; see `Verify`."""
        await self.inbox.call(Verify())
        return not self.damage

    def check_size(self) -> None:
        """Suspect damage if the pages in use could not be counted."""
        engine = self.backend.engine
        if engine.has_failed_to_count:
            engine.has_failed_to_count = False
            self.suspect()

    def set_damage(self, damage: str) -> None:
        """Record what is wrong with the database; empty if nothing is."""
        self.damage, self.is_suspect = damage, False
        self._on_health_change()

    async def quarantine(self) -> None:
        """Give up the damaged database, durably; see `Quarantine`."""
        await self.inbox.call(Quarantine())

    def close_unused_files(self) -> None:
        """Have the executor close files that a defragmentation or a snapshot has left, if any."""
        if self.backend.engine.has_unused_files() and not self.damage:
            self.changed()  # every commit begins by closing them

    async def defragment(self) -> None:
        """Return unused pages to the file system.

        Raises:
            Refused: the compact copy could not be written, or is damaged; nothing has changed.
        """
        await self.inbox.call(Defragment())

    async def install(
        self,
        index: int,
        prepare: Callable[[Backend], Iterator[None]],
        restore: Callable[[], None],
    ) -> None:
        """Replace the state by a received one; see `Install`."""
        await self.inbox.call(Install(index, prepare, restore))


def _refusal(damage: str) -> Refused:
    return Refused(Status.UNAVAILABLE, f"etcdserver: {damage}")


class _OpenSnapshot:
    """A Snapshot that reports damage, and has the executor close a replaced file after it."""

    def __init__(self, handle: BackendActor) -> None:
        self._handle = handle
        self._snapshot = handle.backend.engine.snapshot()

    def rows(self, bucket: str) -> Iterator[Row]:
        try:
            yield from self._snapshot.rows(bucket)
        except DatabaseDamaged as error:
            self._handle.suspect()  # the snapshot may be of a file that has been replaced since
            raise _refusal(str(error)) from error

    def close(self) -> None:
        self._snapshot.close()
        self._handle.close_unused_files()


async def run_backend(
    handle: BackendActor,
    executor: Executor,
    *,
    schedule: CommitSchedule,
    times: CommitTimes,
    directory: str,
    log: Log,
    scrub_interval: float = math.inf,
    cpu_seconds: Callable[[], float] = trio.current_time,
    room: Room = UNLIMITED_ROOM,
    task_status: trio.TaskStatus[BackendActor] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Commit changes when `schedule` says so, or when a batch is full.

    `executor` must have a single thread.  `directory` is the database's, for the log.  A cancelled
    actor makes a last commit before it stops.  `scrub_interval` is the pause before each pass of
    the scrub, in seconds.  `cpu_seconds` returns the CPU time of the event loop's thread.
    """
    scrub = Scrub(handle.backend.engine, scrub_interval, trio.current_time, cpu_seconds)
    actor = _Committer(handle, executor, schedule, times, directory, log, scrub, room)
    with handle.inbox:
        task_status.started(handle)
        try:
            await handle.inbox.serve(actor)
        except trio.Cancelled:
            await actor.commit()
            raise


# Steps


class _Committer:
    """The running actor."""

    def __init__(
        self,
        handle: BackendActor,
        executor: Executor,
        schedule: CommitSchedule,
        times: CommitTimes,
        directory: str,
        log: Log,
        scrub: Scrub,
        room: Room,
    ) -> None:
        self._scrub = scrub
        self._room = room
        self._handle = handle
        self._backend = handle.backend
        self._engine = handle.backend.engine
        self._executor = executor
        self._schedule = schedule
        self._times = times
        self._directory = directory
        self._log = log
        self._pending_since: float | None = None  # when the first uncommitted change was reported
        self._commit_at = math.inf

    @property
    def deadline(self) -> float:
        return min(self._commit_at, self._scrub.due_at)

    def step(self, messages: list[Changed | Suspected | Call[Any]]) -> Continuation | None:
        """Commit if a caller waits, the batch is full or the time has come; else wait for more."""
        handle, now = self._handle, trio.current_time()
        if now >= self._scrub.due_at:
            self._step_scrub()
        if self._pending_since is None:
            if not messages:
                return None
            self._pending_since = now
        calls = [message for message in messages if isinstance(message, Call)]
        size = self._backend.pending_bytes
        self._commit_at = self._schedule.due(self._pending_since, handle.changed_at, size)
        if not (calls or handle.is_suspect or handle.is_batch_full) and now < self._commit_at:
            return None
        self._pending_since, self._commit_at = None, math.inf
        handle.reset_notice()
        return partial(self._commit_and_respond, calls)

    def _step_scrub(self) -> None:
        if self._handle.damage:
            self._scrub.skip_pass()
            return
        steps, began = long_steps(), trio.current_time()
        try:
            if self._scrub.step():
                self._handle.scrubs += 1
        except DatabaseDamaged as error:
            self._handle.set_damage(str(error))
        steps.ended("scrub", began)

    async def _check(self) -> None:
        """Verify the whole database on the executor."""
        try:
            await self._executor.run(self._engine.check)
        except DatabaseDamaged as error:
            self._handle.set_damage(str(error))
        else:
            self._handle.set_damage("")

    async def _commit_and_respond(self, calls: list[Call[Any]]) -> None:
        is_asked = any(isinstance(call, Verify) for call in calls) and not self._handle.damage
        if self._handle.is_suspect or is_asked:
            await self._check()
        written = await self.commit()
        for call in calls:
            match call:
                case Flush():
                    call.reply.answer(self._backend.durable_index)
                case ReadAhead():
                    read = self._engine.read_ahead
                    call.reply.answer(await self._executor.run(read, call.offset, READ_AHEAD_BYTES))
                case Defragment():
                    await self._defragment(call)
                case Install():
                    await self._install(call)
                case Verify():
                    call.reply.answer(None)
                case Quarantine():
                    await self._quarantine(call)
        await self._copy_for_snapshot(written)
        self._handle.close_unused_files()

    async def commit(self) -> int:
        """Write the pending layer to the database, durably, with the log index it belongs to.

        Returns the number of bytes.  A cancellation waits until the commit is complete, because
        half of it would be useless.
        """
        if self._handle.damage or self._handle.is_stalled:
            return 0
        try:
            return await self._commit()
        except Exception:  # LMDB has many errors for a damaged page
            with trio.CancelScope(shield=True):
                await self._executor.run(self._engine.abort)
                await self._check()
            if not self._handle.damage:
                raise
            return 0

    async def _commit(self) -> int:
        backend, engine, run = self._backend, self._engine, self._executor.run
        with trio.CancelScope(shield=True) as shield:
            began = trio.current_time()
            await run(engine.begin)
            layer = backend.begin_commit()
            if layer is None:
                await run(engine.abort)
                return 0
            while True:
                try:
                    await self._store(layer)
                    break
                except MapFull:
                    await self._grow()
                except OSError as error:
                    if not self._room.is_full(layer.bytes):
                        raise
                    await self._wait_for_room(layer.bytes, error, shield)
                    began = trio.current_time()
            written = layer.bytes
            engine.renew()
            backend.finish_commit()
            self._times.note(trio.current_time() - began)
            while layer.shrink(FREED_ROWS):
                await trio.lowlevel.checkpoint()
        return written

    async def _store(self, layer: Layer) -> None:
        await _write(layer, self._backend)
        is_large = layer.stored_bytes >= LARGE_COMMIT_BYTES
        # A commit is synced, so it leaves nothing for the kernel to write back afterwards.
        with self._handle.large_writes(calm_seconds=0.0) if is_large else nullcontext():
            await self._executor.run(self._engine.commit)

    async def _wait_for_room(self, size: int, error: OSError, shield: trio.CancelScope) -> None:
        """Begin the transaction again when the disk has space.  The wait can be cancelled.

        Every page of the transaction is written anew, so nothing relies on the failed writes.

        A long entry may have begun meanwhile, without the usual commit before it.  The wait lasts
        until that entry is applied, or a `Flush` would return without the changes before the entry.
        """
        self._log.warning(
            "the disk is full; database changes are kept in memory until space is freed",
            error=str(error),
        )
        await self._executor.run(self._engine.abort)
        self._handle.stall()
        shield.shield = False
        await trio.sleep(FULL_DISK_PAUSE)
        while self._room.is_full(size) or self._is_applying():  # noqa: ASYNC110 - there is no event
            await trio.sleep(FULL_DISK_PAUSE)
        self._handle.is_stalled, shield.shield = False, True
        await self._executor.run(self._engine.begin)

    def _is_applying(self) -> bool:
        """Whether an entry is half applied.  One that has failed makes the database suspect."""
        return not (self._backend.is_whole or self._handle.is_suspect)

    async def _grow(self) -> None:
        """Enlarge the map and begin the transaction again; open snapshots are copied first."""
        engine, run = self._engine, self._executor.run
        await run(engine.abort)
        await self._release_snapshots()
        engine.grow()
        await run(engine.begin)

    async def _release_snapshots(self) -> None:
        """Copy all that open snapshots read; those without disk space for a copy are aborted."""
        while copy := self._engine.next_copy(must=True):
            await self._executor.run(copy.step, MAX_COPY_BYTES)
            copy.settle()

    async def _copy_for_snapshot(self, written: int) -> None:
        """Copy a part of what a slow snapshot reads, if a snapshot needs it."""
        quota = self._schedule.quota_bytes
        if written and 0 <= quota - self._engine.size() < QUOTA_COMMITS * max(written, BATCH_BYTES):
            await self._release_snapshots()  # the pages that they keep would raise NOSPACE
        elif copy := self._engine.next_copy(quota=quota):
            size = min(max(COPY_FACTOR * written, MIN_COPY_BYTES), MAX_COPY_BYTES)
            await self._executor.run(copy.step, max(size, written))
            copy.settle()

    async def _defragment(self, call: Defragment) -> None:
        handle, engine, began = self._handle, self._engine, trio.current_time()
        while self._scrub.is_hurried:  # another copy would restart the pass
            self._step_scrub()
            await trio.lowlevel.checkpoint()
        if handle.damage:
            call.reply.refuse(_refusal(handle.damage))
            return
        if lack := self._room.lack_of_room("a defragmentation", engine.size_in_use()):
            call.reply.refuse(Refused(Status.RESOURCE_EXHAUSTED, lack))
            return
        before = log_defragmenting(engine, self._directory, self._log)
        handle.is_defragmenting = True
        try:
            with handle.large_writes():
                await self._executor.run(engine.defragment)
            is_verified = await self._verify_copy()
            engine.swap()
        except (OSError, DatabaseDamaged) as error:  # the database has not changed
            self._log.warning("failed to defragment", error=str(error))
            await self._executor.run(engine.discard_copy)
            await self._check()  # damage of the original may be the cause
            refusal = Refused(Status.UNKNOWN, str(error))
            call.reply.refuse(_refusal(handle.damage) if handle.damage else refusal)
            return
        finally:
            handle.is_defragmenting = False
        if not is_verified:
            self._scrub.hurry()
        await self._executor.run(engine.sync_swap)
        await self.commit()  # closes the old file, so that the caller finds its space free
        seconds = trio.current_time() - began
        handle.defragmentations.note(seconds)
        log_defragmented(engine, self._directory, before, seconds, self._log)
        call.reply.answer(None)

    async def _verify_copy(self) -> bool:
        """Begin the scrub's pass over a defragmentation's copy, and return whether it is complete.

        Commits and the caller wait meanwhile, so the rest of a large copy is verified in a hurry
        after the swap.  On the executor, the work would compete with the event loop for the GIL.
        """
        pause_at = VERIFIED_BYTES
        with closing(self._engine.verify_copy()) as parts:
            for size in accumulate(parts):
                if size >= EARLY_VERIFIED_BYTES:
                    return False
                if size >= pause_at:
                    pause_at = size + VERIFIED_BYTES
                    await trio.lowlevel.checkpoint()
        self._handle.scrubs += 1
        return True

    async def _quarantine(self, call: Quarantine) -> None:
        if self._handle.damage:
            self._engine.quarantine()
            self._backend.reload()
            # This syncs the rename, and closes the file: deleting it must free its space.
            await self._executor.run(self._engine.begin)
            await self._executor.run(self._engine.abort)
        call.reply.answer(None)

    async def _install(self, call: Install) -> None:
        engine, run = self._engine, self._executor.run
        received = await self._open_with_room(engine.open_kept, call.index)
        if received is not None:
            try:
                for _ in call.prepare(Backend(received)):
                    await trio.lowlevel.checkpoint()
            finally:
                with trio.CancelScope(shield=True):
                    await run(received.close)
        is_prepared = await self._open_with_room(engine.prepare, call.index)
        invariant(is_prepared, "a received snapshot is still there")
        engine.adopt(call.index)
        self._backend.reload()
        call.restore()
        self._handle.set_damage("")
        call.reply.answer(None)

    async def _open_with_room(self, open_kept: Callable[[int], T], index: int) -> T:
        """Open a received database.  That takes a few pages, for which it waits on a full disk."""
        while True:
            try:
                return await self._executor.run(open_kept, index)
            except OSError:
                if not self._room.is_full(0):
                    raise
            await trio.sleep(FULL_DISK_PAUSE)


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
        self.quota_bytes = quota_bytes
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


# Log lines, with the messages of etcd server/storage/backend/backend.go


def log_defragmenting(engine: Engine, path: str, log: Log) -> tuple[int, int]:
    """Returns the size and the bytes in use, for `log_defragmented`."""
    log.info("defragmenting", path=path, **size_fields(engine))
    return engine.size(), engine.size_in_use()


def log_defragmented(
    engine: Engine, path: str, before: tuple[int, int], seconds: float, log: Log
) -> None:
    log.info(
        "finished defragmenting directory",
        path=path,
        current_db_size_bytes_diff=engine.size() - before[0],
        current_db_size_in_use_bytes_diff=engine.size_in_use() - before[1],
        **size_fields(engine),
        took=show_duration(round(seconds, 6)),
    )
