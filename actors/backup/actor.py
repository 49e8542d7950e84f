"""The backup actor: while its member leads, it ships applied entries and snapshots to an archive.

Inbox     none: it empties its backlog at intervals, so that a write costs it no step.
Waits on  reads, for a read index; backend, to open a snapshot; its own threads, for a limited time.
Restarts  yes: like a new leader, it finds out from the archive where to continue.

Nothing waits for it.  After any failure it drops its backlog and *attaches* again: it lists the
archive, finds the history whose last position is in its own log, and ships what follows from the
log on disk.  If the log has moved on, it continues a history that it has found there before, with a
gap and a snapshot.  If no history is its own, it begins one.  Followers check that they can reach
the destination, and note which history is theirs.
"""

from __future__ import annotations

import math
import random
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from typing import TypeVar

import trio

from trioetcd.actors.apply.applier import Applier
from trioetcd.actors.backend.actor import BackendActor
from trioetcd.actors.backend.engine import Snapshot
from trioetcd.actors.backup import retention
from trioetcd.actors.backup.archive import Archive, BadFile
from trioetcd.actors.backup.backlog import Backlog, LogMovedOn, OtherLog, Point, entries_after
from trioetcd.actors.backup.chain import Chain, histories_in, read_chain
from trioetcd.actors.backup.destination import BackupError, DestinationError, Upload
from trioetcd.actors.backup.layout import (
    GAP,
    LOG,
    ORIGIN,
    File,
    History,
    Position,
    request_digest,
    snapshot_at,
)
from trioetcd.actors.backup.own_histories import read_own_histories, write_own_histories
from trioetcd.actors.backup.records import Frame, Header, pack, record_frames, snapshot_frames
from trioetcd.actors.backup.state_hash import state_hash
from trioetcd.actors.kernel import ActorStopped, Worker
from trioetcd.actors.mvcc.revision_times import RevisionTimes
from trioetcd.actors.raft.types import Entry
from trioetcd.actors.snapshot.transfer import metadata_of
from trioetcd.actors.wal.disk import Disk
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.log import Log

T = TypeVar("T")

# Times in seconds.
SHIP_INTERVAL = 0.5  # between log files; with an upload of up to a second, 2 s are lost at most
MAX_RETRY_INTERVAL = 4.0
CHECK_INTERVAL = 30.0  # between listings, for retention and to notice changes at the destination
# A listing, and a snapshot that has failed, are followed by a pause so many times as long.
LISTING_PAUSES, SNAPSHOT_PAUSES, MAX_PAUSE = 30, 3, 600.0
CALL_TIMEOUT = 60.0  # for one call to the destination
ABORT_TIMEOUT = 0.5  # for removing an unfinished upload
FAREWELL = 2.0  # for the last entries of a leadership
SNAPSHOT_INTERVAL = 24 * 3600.0  # or half the retention, if that is shorter
# A snapshot is also due after so many entries, and so many for each of its rows.  A row costs the
# member about a sixth as much as a put, so snapshots take less than 2 % of its time.
SNAPSHOT_ENTRIES, ENTRIES_PER_ROW = 1_000_000, 10
PART_BYTES = 8 << 20  # compressed and written in one call
CLOCK_READINGS = 10  # retention trusts the earliest of so many, one for each listing


@dataclass(frozen=True)
class Source:
    """The member whose entries are shipped."""

    cluster_id: int
    applier: Applier
    backend: BackendActor
    times: RevisionTimes
    disk: Disk
    wal_directory: str
    current_term: Callable[[], int]
    wait_current: Callable[[], Awaitable[object]]  # until all committed entries are applied
    propose_no_change: Callable[[], Awaitable[object]]  # appends an entry without effect
    unix_seconds: Callable[[], float]
    secrets: random.Random


@dataclass
class BackupStatus:
    """What the metrics show.  Times are Trio's."""

    errors: dict[str, str] = field(default_factory=dict)  # by activity, until it succeeds
    failures: int = 0
    gaps: int = 0
    listed: list[History] = field(default_factory=list)  # of this cluster, at the destination
    listed_at: float | None = None
    # While this member leads:
    current_at: float | None = None  # everything that was applied by then can be restored
    history: History | None = None
    history_since: float = 0.0  # when it first wrote to that history
    archived: Position | None = None
    archived_at: float = 0.0  # when that entry was applied, or a little later


class Shipper:
    """Handle of the backup actor."""

    def __init__(
        self, source: Source, archive: Archive, worker: Worker, retention: float, log: Log
    ) -> None:
        """`retention` in seconds; 0 keeps everything.  `worker` abandons what is cancelled."""
        self.source = source
        self.archive = archive
        self.retention = retention or math.inf
        self.log = log.bind(destination=archive.destination.url)
        self.backlog = Backlog()
        self.status = BackupStatus()
        self.resigned = trio.Event()  # of the latest leadership
        self.resigned.set()
        self._changed = trio.Event()  # a leadership has begun, or the actor is to stop
        self.is_stopping = False
        self._worker = worker
        self._is_prepared = False
        self.own_histories = read_own_histories(source.disk, source.wal_directory)

    async def lead(self, term: int) -> None:
        """A leader's duty.  The actor does the work, which outlasts the leadership a little."""
        resigned = self.resigned = trio.Event()
        self._changed.set()
        try:
            await trio.sleep_forever()
        finally:
            resigned.set()

    def stop(self) -> None:
        """Ship what has been applied, for FAREWELL seconds at most, and stop."""
        self.is_stopping = True
        self.resigned.set()
        self._changed.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the actor until `stop`."""
        task_status.started()
        while not self.is_stopping:
            self._changed = trio.Event()
            if not self.resigned.is_set():
                await _Leader(self).run()
                continue
            async with trio.open_nursery() as following:
                following.start_soon(self._check_destination)
                await self._changed.wait()
                following.cancel_scope.cancel()

    async def _check_destination(self) -> None:
        """List the destination, often after an election: `doctor` compares what members see."""
        term, interval, due = 0, SHIP_INTERVAL, 0.0
        while True:
            await trio.sleep(SHIP_INTERVAL)
            if term != self.source.current_term():
                term, interval, due = self.source.current_term(), SHIP_INTERVAL, -math.inf
            if trio.current_time() >= due:
                try:
                    for history in await self.list_histories():
                        if history not in self.own_histories and await self._is_in_log(history):
                            await self.note_own(history)
                    self.succeeded("listing")
                except DestinationError as error:
                    self.failed("listing", error)
                interval = min(2 * interval, CHECK_INTERVAL)
                due = trio.current_time() + interval

    async def _is_in_log(self, history: History) -> bool:
        """Whether this member's log has the end of a history.  Raises DestinationError."""
        source, head = self.source, (await self.read_chain(history)).head
        if not self.backlog.may_follow(head):
            return False
        end = Point(head.index, head.term, head.revision, None)
        try:
            for _ in entries_after(source.disk, source.wal_directory, head, end):
                await trio.lowlevel.checkpoint()
        except (OtherLog, LogMovedOn):
            return False
        return True

    # For the actor's tasks

    async def call(self, function: Callable[..., T], *args: object) -> T:
        """Call the destination on a thread.  Raises DestinationError."""
        with trio.move_on_after(CALL_TIMEOUT):
            return await self._worker.run(function, *args)
        url = self.archive.destination.url
        raise DestinationError(f"{url}: no response for {CALL_TIMEOUT:.0f} s")

    async def list_histories(self) -> list[History]:
        """The histories with this cluster's id.  Raises DestinationError."""
        destination, began = self.archive.destination, trio.current_time()
        if not self._is_prepared:
            await self.call(destination.prepare)
            self._is_prepared = True
        found = histories_in(await self.call(destination.folders))
        self.status.listed = [one for one in found if one.cluster_id == self.source.cluster_id]
        self.status.listed_at = began
        return self.status.listed

    async def read_chain(self, history: History) -> Chain:
        return await self.call(read_chain, self.archive.destination, history)

    async def note_own(self, history: History) -> None:
        """Remember a history as this cluster's, also beyond a restart if the disk allows it."""
        if history in self.own_histories:
            return
        source = self.source
        own = self.own_histories = self.own_histories | {history}
        try:
            await self.call(write_own_histories, source.disk, source.wal_directory, own)
        except OSError as error:
            self.log.warning("failed to note the backup's history", error=str(error))

    def failed(self, activity: str, error: Exception) -> None:
        """Count a failure, and log it unless it repeats the previous one."""
        self.status.failures += 1
        if self.status.errors.get(activity) != str(error):
            self.status.errors[activity] = str(error)
            self.log.warning("backup failed; retrying", activity=activity, error=str(error))

    def succeeded(self, activity: str) -> None:
        if self.status.errors.pop(activity, None) is not None:
            self.log.info("backup works again", activity=activity)


class _Leader:
    """The actor during one leadership.  Its tasks ship logs, upload a snapshot, and tidy up."""

    _history: History  # known while `_tip` is
    _tasks: trio.Nursery

    def __init__(self, shipper: Shipper) -> None:
        self._shipper = shipper
        self._source = source = shipper.source
        self._archive = shipper.archive
        self._destination = shipper.archive.destination
        self._backlog = shipper.backlog
        self._status = shipper.status
        self._resigned = shipper.resigned
        self._tip = ORIGIN  # the end of the last file that is stored
        self._next = ORIGIN  # the end of the file that is being stored
        self._written: set[Position] = set()  # ends of files since the last listing began
        self._damaged: set[File] = set()  # found by a merge
        self._snapshot: Position | None = None  # from which the tip can be restored
        self._uploading: Position | None = None  # of the snapshot that is being uploaded
        self._snapshot_after = -math.inf  # Trio's time before which a failed one is not repeated
        self._clock_changes = source.times.clock_changes  # at the last file
        self._clock_offsets: deque[float] = deque(maxlen=CLOCK_READINGS)
        self._listing_seconds = 0.0  # that the last one took
        self._new_history = self._name_history()  # the same for all attempts to begin one

    def _name_history(self) -> History:
        source, key = self._source, self._archive.key
        nonce = f"{source.secrets.getrandbits(32):08x}"
        return History(source.cluster_id, nonce, key.id if key else "")

    async def run(self) -> None:
        status = self._status
        status.errors.clear()
        status.current_at = trio.current_time()
        try:
            async with trio.open_nursery() as self._tasks:
                self._tasks.start_soon(self._limit_farewell)
                self._tasks.start_soon(self._tidy_at_intervals)
                await self._ship_at_intervals()
                self._tasks.cancel_scope.cancel()
        finally:
            self._backlog.stop()
            status.errors.clear()
            status.current_at = status.history = status.archived = None

    async def _limit_farewell(self) -> None:
        await self._resigned.wait()
        self._tasks.cancel_scope.deadline = trio.current_time() + FAREWELL

    async def _ship_at_intervals(self) -> None:
        interval = SHIP_INTERVAL
        while True:
            began, is_last = trio.current_time(), self._resigned.is_set()
            try:
                await self._ship()
            except (EtcdError, ActorStopped):  # the leadership is ending, or the member
                pass
            except BackupError as error:
                self._backlog.stop()
                self._shipper.failed("shipping", error)
                interval = min(2 * interval, MAX_RETRY_INTERVAL)
            else:
                interval = SHIP_INTERVAL
                if self._backlog.is_complete:
                    self._shipper.succeeded("shipping")
                    if self._snapshot is not None:
                        self._status.current_at = began
            if is_last:
                return
            with trio.move_on_at(began + interval):
                await self._resigned.wait()

    async def _ship(self) -> None:
        if not self._backlog.is_complete:
            if self._shipper.is_stopping or not self._resigned.is_set():
                await self._attach()
                if self._backlog.is_complete:
                    await self._shipper.note_own(self._history)
        elif self._is_snapshot_due():
            await self._ship_snapshot()
        elif self._backlog.latest.index > self._tip.index:
            await self._ship_backlog(self._backlog.latest.index)
        else:
            self._source.times.read_clock()
            if self._source.times.clock_changes != self._clock_changes:
                await self._source.propose_no_change()  # its file corrects the archived times

    # -- Attaching

    async def _attach(self) -> None:
        """Continue this cluster's history, or begin one."""
        histories = await self._shipper.list_histories()
        chains = [await self._shipper.read_chain(history) for history in histories]
        # After the listing: whatever an earlier leader has stored is then applied here.
        await self._source.wait_current()
        if self._backlog.latest.request is None:  # a member that starts is about to publish itself
            await self._source.propose_no_change()
        moved_on = []
        for chain in self._candidates(chains):
            try:
                await self._catch_up(chain)
                return
            except OtherLog:
                pass
            except LogMovedOn:
                if chain.history in self._shipper.own_histories:
                    moved_on.append(chain)
        self._backlog.stop()
        if self._uploading is not None:
            return  # let it finish, or a slow destination would never get a whole snapshot
        if moved_on:
            await self._begin_after(moved_on[0].history, moved_on[0].head)
        else:
            await self._begin_history(chains)

    def _candidates(self, chains: list[Chain]) -> list[Chain]:
        """The histories that may be this cluster's and have its key, the likeliest first."""
        found = [chain for chain in chains if self._backlog.may_follow(chain.head)]
        own = self._status.history
        found.sort(key=lambda one: (one.history == own, one.head.revision), reverse=True)
        if found and found[0].history.key_id and self._archive.key is None:
            raise BackupError(
                f"{self._destination.url}: the archive is encrypted, and this member has no "
                "--backup-key-file; an unencrypted backup needs another destination"
            )
        return [chain for chain in found if chain.history.key_id == self._new_history.key_id]

    async def _catch_up(self, chain: Chain) -> None:
        """Ship what follows a chain from the log on disk.  Raises OtherLog, LogMovedOn."""
        source, head = self._source, chain.head
        end = self._backlog.start()
        header = self._header(head, end)
        batches = entries_after(source.disk, source.wal_directory, head, end)
        if end.index > head.index:
            await self._store_link(chain.history, LOG, header, batches)
        elif (end.term, header.end.request) != (head.term, head.request):
            raise OtherLog
        else:
            self._continue_at(chain.history, head)
        self._snapshot = chain.last_snapshot
        self._shipper.log.info("continuing backup", history=chain.history.id, index=head.index)

    async def _begin_history(self, others: list[Chain]) -> None:
        if any(chain.history == self._new_history and chain.files for chain in others):
            self._new_history = self._name_history()  # a copy of this cluster has taken it over
        await self._shipper.call(self._destination.make_folder, self._new_history.name)
        await self._begin_after(self._new_history, ORIGIN)

    async def _begin_after(self, history: History, head: Position) -> None:
        """Record a gap from `head` to a new snapshot, and start to upload the snapshot."""
        start = self._backlog.start()
        with ExitStack() as opened:
            snapshot, index = await self._open_snapshot(opened)
            end, _ = self._backlog.take(index) or (start, None)
            if end.index != index or index <= head.index:  # the backlog has overflowed meanwhile
                self._backlog.stop()
                return
            await self._store_link(history, GAP, self._header(head, end, is_gap=True), [])
            self._snapshot = None
            self._start_upload(snapshot, opened)
        log = self._shipper.log.bind(history=history.id, revision=end.revision)
        if head == ORIGIN:
            log.info("beginning a new backup history")
        else:
            self._status.gaps += 1
            log.warning("the backup has a gap: the log has moved on", after_revision=head.revision)

    # -- Log files

    async def _ship_backlog(self, index: int) -> None:
        taken = self._backlog.take(index)
        if taken is not None:
            end, entries = taken
            await self._store_link(self._history, LOG, self._header(self._tip, end), [entries])

    def _header(self, start: Position, end: Point, *, is_gap: bool = False) -> Header:
        source, applier = self._source, self._source.applier
        time = max(math.ceil(source.unix_seconds()), 0)
        position = Position(end.index, end.term, end.revision, time, request_digest(end.request))
        is_latest = end.index == self._backlog.latest.index and not source.backend.damage
        times = source.times.excerpt(end.index if is_gap else start.index, end.index)
        self._clock_changes = source.times.clock_changes
        hashed = state_hash(applier) if is_latest else None
        return Header(start, position, hashed, applier.leases.min_ttl, times)

    async def _store_link(
        self, history: History, kind: str, header: Header, batches: Iterable[list[Entry]]
    ) -> None:
        self._next, began = header.end, trio.current_time()
        self._written.add(header.end)
        path = history.path(File(kind, header.start, header.end))
        await self._store(path, record_frames(header, batches))
        self._continue_at(history, header.end)
        self._status.archived_at = began

    def _continue_at(self, history: History, tip: Position) -> None:
        status = self._status
        if history != status.history:
            status.history, status.history_since = history, trio.current_time()
        self._history = history
        self._tip = self._next = status.archived = tip
        self._written.add(tip)

    async def _store(self, path: str, frames: Iterator[Frame | None]) -> None:
        """Write a file: with one call if it is small, otherwise in parts."""
        call, destination, key = self._shipper.call, self._destination, self._archive.key
        upload: Upload | None = None
        part: list[Frame] = []
        size = 0
        try:
            for frame in frames:
                await trio.lowlevel.checkpoint()
                if frame is None:
                    continue
                part.append(frame)
                size += len(frame.data)
                if size >= PART_BYTES:
                    upload = upload or await call(destination.begin, path)
                    await call(upload.write, await call(pack, part, key))
                    part, size = [], 0
            if upload is None:
                await call(lambda: destination.put(path, pack(part, key)))
            else:
                await call(upload.write, await call(pack, part, key))
                await call(upload.finish)
        except BaseException:
            if upload is not None:
                with trio.move_on_after(ABORT_TIMEOUT, shield=True), suppress(DestinationError):
                    await call(upload.abort)
            raise

    # -- Snapshots

    def _is_snapshot_due(self) -> bool:
        last, tip, store = self._snapshot, self._tip, self._source.applier.store
        is_busy = self._uploading is not None or trio.current_time() < self._snapshot_after
        if is_busy or self._resigned.is_set():
            return False
        if last is None:
            return True
        rows = len(store.index) + store.revision - store.compact_revision  # an estimate
        is_long = tip.index - last.index >= max(SNAPSHOT_ENTRIES, ENTRIES_PER_ROW * rows)
        interval = min(SNAPSHOT_INTERVAL, self._shipper.retention / 2)
        is_old = abs(self._source.unix_seconds() - last.time) >= interval
        return is_long or (is_old and tip.index > last.index)

    async def _ship_snapshot(self) -> None:
        """End a log file where a new snapshot is, and start to upload the snapshot."""
        with ExitStack() as opened:
            snapshot, index = await self._open_snapshot(opened)
            await self._ship_backlog(index)
            if index == self._tip.index:  # otherwise the backlog has overflowed meanwhile
                self._start_upload(snapshot, opened)

    async def _open_snapshot(self, opened: ExitStack) -> tuple[Snapshot, int]:
        snapshot = await self._source.backend.open_snapshot(read_ahead=False)
        opened.callback(snapshot.close)
        return snapshot, metadata_of(snapshot).index

    def _start_upload(self, snapshot: Snapshot, opened: ExitStack) -> None:
        """Upload the snapshot of the tip in a task of its own, which closes it."""
        opened.pop_all()
        self._uploading = self._tip
        self._tasks.start_soon(self._upload, self._history, self._tip, snapshot)

    async def _upload(self, history: History, position: Position, snapshot: Snapshot) -> None:
        backend, began = self._source.backend, trio.current_time()
        try:
            with closing(snapshot):
                await backend.read_ahead()
                await self._store(history.path(snapshot_at(position)), snapshot_frames(snapshot))
        except (BackupError, EtcdError, ActorStopped) as error:
            self._shipper.failed("snapshot", error)
            pause = min(SNAPSHOT_PAUSES * (trio.current_time() - began), MAX_PAUSE)
            self._snapshot_after = trio.current_time() + max(pause, MAX_RETRY_INTERVAL)
        else:
            self._shipper.succeeded("snapshot")
            self._shipper.log.info("archived a snapshot", revision=position.revision)
            if history == self._history:
                self._snapshot = position
        finally:
            self._uploading = None

    # -- Retention

    async def _tidy_at_intervals(self) -> None:
        while True:
            self._clock_offsets.append(self._source.unix_seconds() - trio.current_time())
            usual = max(min(CHECK_INTERVAL, self._shipper.retention / 4), SHIP_INTERVAL)
            await trio.sleep(max(usual, min(self._listing_seconds * LISTING_PAUSES, MAX_PAUSE)))
            if self._backlog.is_complete and self._tip != ORIGIN:
                try:
                    await self._tidy()
                    self._shipper.succeeded("retention")
                except BackupError as error:
                    self._shipper.failed("retention", error)

    async def _tidy(self) -> None:
        """Check that the archive has what was shipped; then remove and merge files."""
        call, history = self._shipper.call, self._history
        self._written = {self._tip, self._next}
        snapshot, uploading, began = self._snapshot, self._uploading, trio.current_time()
        try:
            chain = await self._shipper.read_chain(history)
        except DestinationError:
            self._backlog.stop()  # so that an idle member reports the failure, too
            raise
        self._listing_seconds = trio.current_time() - began
        if chain.head not in self._written or history != self._history:
            self._backlog.stop()  # files were lost, or a copy of this cluster writes here, too
            return
        if chain.last_snapshot is None and snapshot == self._snapshot:
            self._snapshot = None  # a file was lost
        now = trio.current_time() + min(self._clock_offsets)
        now = min(now, self._source.unix_seconds())  # a clock that jumps ahead removes nothing
        expired = await call(retention.expired, chain, now, self._shipper.retention)
        abandoned = await call(retention.abandoned, chain, self._tip.term)
        for name in [file.name for file in expired] + abandoned:
            await call(self._destination.delete, f"{history.name}/{name}")
        kept = {one for one in (uploading, self._uploading, self._snapshot) if one}
        for files in await call(retention.merges, chain, kept, {*expired, *self._damaged}):
            await self._merge(history, files)

    async def _merge(self, history: History, files: list[File]) -> None:
        call = self._shipper.call
        try:
            parts = [await call(self._archive.read_checked, history, file) for file in files]
        except BadFile as error:
            self._damaged.add(error.file)
            if self._snapshot is not None and self._snapshot.index < error.file.end.index:
                self._snapshot = None  # a new one makes the present restorable again
            raise
        merged = File(LOG, files[0].start, files[-1].end)
        await call(self._destination.put, history.path(merged), b"".join(parts))
        for file in files:
            await call(self._destination.delete, history.path(file))
