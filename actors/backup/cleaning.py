"""The leader's task that lists the archive at intervals, and carries out the rules of retention.

The listing also shows whether the archive still has what was shipped.  If it does not, the task
drops the unshipped entries, so that shipping attaches again, or has a new snapshot uploaded.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from trioetcd.actors.backup import retention
from trioetcd.actors.backup.access import POLL_INTERVAL, ArchiveAccess
from trioetcd.actors.backup.archive import BadFile
from trioetcd.actors.backup.chain import Chain
from trioetcd.actors.backup.destination import BackupError, DestinationError, FileLocked
from trioetcd.actors.backup.layout import LOG, ORIGIN, File, History
from trioetcd.actors.backup.retention import Retention
from trioetcd.actors.backup.shipment import Shipment
from trioetcd.actors.backup.unshipped import UnshippedEntries

# A listing is followed by a pause so many times as long, up to a limit in seconds.
LISTING_PAUSES, MAX_LISTING_PAUSE = 30, 600.0
CLOCK_FILES = 3  # the latest ones, whose stamps are compared with this member's clock


class ArchiveCleaner:
    """Removes expired files and merges small ones during one leadership."""

    def __init__(
        self,
        access: ArchiveAccess,
        unshipped: UnshippedEntries,
        shipment: Shipment,
        retention_seconds: float,
        store_coverage: Callable[[], Awaitable[None]],
    ) -> None:
        """`store_coverage` records in the archive from which position on files are kept."""
        self._access = access
        self._archive = access.archive
        self._unshipped = unshipped
        self._shipment = shipment
        self._retention_seconds = retention_seconds
        self._store_coverage = store_coverage
        self._damaged: set[File] = set()  # found by a merge, or before retention relies on them
        self._checked: tuple[Retention, File] | None = None  # the last snapshot found intact
        self._listing_seconds = 0.0  # that the last one took

    async def run(self) -> None:
        access = self._access
        usual = max(min(access.check_interval, self._retention_seconds / 4), POLL_INTERVAL)
        while True:
            pause = min(self._listing_seconds * LISTING_PAUSES, MAX_LISTING_PAUSE)
            await trio.sleep(max(usual, pause))
            if self._shipment.retention is not None:
                try:
                    await self._tidy(self._shipment.retention)
                    access.succeeded("retention")
                except BackupError as error:
                    access.failed("retention", error)

    async def _tidy(self, kept: Retention) -> None:
        """Check that the archive has what was shipped; then remove and merge files.

        Files are also removed while nothing can be shipped: the destination may be full.
        """
        call, shipment, history = self._access.call, self._shipment, kept.history
        shipment.begin_listing()
        is_attached = self._unshipped.is_complete and shipment.tip != ORIGIN
        snapshot, uploading, began = shipment.snapshot, shipment.uploading, trio.current_time()
        try:
            chain = await self._access.read_chain(history)
        except DestinationError:
            if not is_attached:
                return  # shipping reports it
            self._unshipped.stop()  # so that an idle member reports the failure, too
            raise
        self._listing_seconds = trio.current_time() - began
        if is_attached and (chain.head not in shipment.recent_tips or history != shipment.history):
            self._unshipped.stop()  # files were lost, or a copy of this cluster writes here, too
            return
        if is_attached and chain.last_snapshot is None and snapshot == shipment.snapshot:
            shipment.snapshot = None  # a file was lost
        expired = await self._expired(chain, kept)
        if is_attached and (expired or began - shipment.recorded_at > self._access.check_interval):
            with suppress(DestinationError):  # shipping reports it, and removing files may help
                await self._store_coverage()  # first, or `verify` would miss the expired files
        await self._remove(history, [file.name for file in expired])
        await self._remove(history, [file.name for file in retention.outdated(chain)])
        await self._remove(history, await call(retention.abandoned, chain, shipment.term))
        if is_attached:
            self._compare_clocks(chain)
            borders = {one for one in (uploading, shipment.uploading, shipment.snapshot) if one}
            for files in await call(retention.merges, chain, borders, {*expired, *self._damaged}):
                await self._merge(history, files)

    async def _expired(self, chain: Chain, kept: Retention) -> list[File]:
        """The files before the latest snapshot that is old enough, and intact."""
        for base in kept.bases(chain, trio.current_time(), self._retention_seconds):
            expired = retention.expired(chain, base.end)
            if base not in self._damaged and (not expired or await self._is_intact(kept, base)):
                kept.advance(base.end)
                return expired
        return []

    async def _is_intact(self, kept: Retention, snapshot: File) -> bool:
        is_checked = self._checked == (kept, snapshot)
        pieces = self._archive.check_snapshot(kept.history, snapshot)
        try:
            while not is_checked and await self._access.call(next, pieces, False):
                pass
        except BadFile as error:
            self._access.log.warning(
                "a backup snapshot is damaged or missing; retention keeps an earlier snapshot",
                error=str(error),
            )
            self._damaged.add(snapshot)
            if self._shipment.snapshot == snapshot.end:
                self._shipment.snapshot = None
            return False
        self._checked = kept, snapshot
        return True

    async def _remove(self, history: History, names: list[str]) -> None:
        with suppress(FileLocked):  # the later files are locked for longer
            for name in names:
                await self._access.call(self._archive.destination.delete, f"{history.name}/{name}")

    def _compare_clocks(self, chain: Chain) -> None:
        """Measure for `doctor` what would make a restore refuse times."""
        term = self._shipment.term
        own = [(file.name, file.end.time) for file in chain.files if file.end.term == term]
        covered = [(one.name, one.time) for one in chain.coverage if one.end.term == term]
        latest = sorted((chain.stored[name].modified, time) for name, time in own + covered)
        apart = [abs(stored - time) for stored, time in latest[-CLOCK_FILES:]]
        self._access.status.clock_difference = min(apart, default=0.0)

    async def _merge(self, history: History, files: list[File]) -> None:
        call = self._access.call
        try:
            parts = [await call(self._archive.read_checked, history, file) for file in files]
        except BadFile as error:
            self._damaged.add(error.file)
            snapshot = self._shipment.snapshot
            if snapshot is not None and snapshot.index < error.file.end.index:
                self._shipment.snapshot = None  # a new one makes the present restorable again
            raise
        merged = File(LOG, files[0].start, files[-1].end)
        await call(self._archive.destination.put, history.path(merged), b"".join(parts))
        await self._remove(history, [file.name for file in files])
