"""Lists the destination of the backup, for as long as a member without data cannot decide.

A timeline there shows that a cluster has existed, even if none of its machines is left.  A mount
point without its volume looks like an empty destination, so its listing would show nothing.
"""

from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import trio

from trioetcd.actors.kernel import Executor
from trioetcd.wire.support.portability import os_mounts

if TYPE_CHECKING:
    from trioetcd.actors.backup.archive import Archive

PAUSE_SECONDS = 2.0  # between two listings, for each of which a bucket charges


class ArchiveContents(NamedTuple):
    """The outcome of the latest listing."""

    url: str
    has_timeline: bool | None = None  # None if that is not known
    error: str = ""  # why the listing has failed; empty while the first listing is under way
    missing_mount: str = ""  # the mount point that prevents a listing, because nothing is mounted


class ArchiveSurveyor:
    """Keeps the latest `contents` while `run` runs.  An empty `mount_point` requires no mount."""

    def __init__(self, archive: Archive, executor: Executor, mount_point: str | Path) -> None:
        self._archive = archive
        self._executor = executor
        self._mount_point = mount_point
        self.contents = ArchiveContents(archive.destination.url)

    async def run(self) -> None:
        """A listing has no time limit, because another one would only hang in a further thread."""
        while True:
            self.contents = await self._list()
            await trio.sleep(PAUSE_SECONDS)

    async def _list(self) -> ArchiveContents:
        from trioetcd.actors.backup.destination import BackupError  # only for members with a backup

        url, point = self._archive.destination.url, self._mount_point
        try:
            # The mount is checked first, since it could arrive between a listing and a later check.
            if point and not await self._executor.run(os_mounts.is_mounted, point):
                return ArchiveContents(url, missing_mount=str(point))
            return ArchiveContents(url, await self._executor.run(self._archive.has_history))
        except (BackupError, OSError) as error:
            return ArchiveContents(url, error=str(error))
