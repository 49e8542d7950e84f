"""Lists the destination of the backup, for as long as a member without data cannot decide.

A timeline there shows that a cluster has existed, even if none of its machines is left.
"""

from typing import TYPE_CHECKING, NamedTuple

import trio

from trioetcd.actors.kernel import Executor

if TYPE_CHECKING:
    from trioetcd.actors.backup.archive import Archive

PAUSE_SECONDS = 2.0  # between two listings, for each of which a bucket charges


class ArchiveContents(NamedTuple):
    """The outcome of the latest listing."""

    url: str
    has_timeline: bool | None = None  # None if that is not known
    error: str = ""  # why it is not known; empty while the first listing is under way


class ArchiveSurveyor:
    """Keeps the latest `contents` while `run` runs."""

    def __init__(self, archive: Archive, executor: Executor) -> None:
        self._archive = archive
        self._executor = executor
        self.contents = ArchiveContents(archive.destination.url)

    async def run(self) -> None:
        """A listing has no time limit, because another one would only hang in a further thread."""
        from trioetcd.actors.backup.destination import BackupError  # only for members with a backup

        url = self.contents.url
        while True:
            try:
                has_timeline = await self._executor.run(self._archive.has_history)
                self.contents = ArchiveContents(url, has_timeline)
            except BackupError as error:
                self.contents = ArchiveContents(url, error=str(error))
            await trio.sleep(PAUSE_SECONDS)
