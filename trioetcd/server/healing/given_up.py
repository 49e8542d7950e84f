"""Saves a database as an ordinary snapshot file, before a leader's snapshot discards its writes."""

from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import trio

from trioetcd.wire.errors import Refused, Status

if TYPE_CHECKING:
    from trioetcd.actors.backend.actor import BackendActor
    from trioetcd.actors.kernel import Executor
    from trioetcd.actors.wal.disk import Disk
    from trioetcd.wire.support.log import Log

_PREFIX = "given-up-"


@dataclass(eq=False)
class GivenUpData:
    backend: BackendActor
    disk: Disk
    directory: str
    executor: Executor
    lack_of_room: Callable[[str, int], str]  # see `DiskSpace`
    log: Log
    _saving: trio.Lock = field(default_factory=trio.Lock)  # all saves use one temporary file

    def count(self) -> int:
        """How many such files the operator has not deleted yet; 0 if the disk does not tell."""
        with suppress(OSError):
            return sum(name.startswith(_PREFIX) for name in self.disk.list(self.directory))
        return 0

    async def save(self) -> None:
        """Return once the file is durable.  Raises EtcdError or OSError."""
        async with self._saving:
            await self._save()

    async def _save(self) -> None:
        rows, disk = self.backend.backend, self.disk
        if self.backend.damage or not rows.applied_index:
            return  # a repair keeps a damaged database
        await self.backend.flush()
        # The checksum tells two copies apart that have reached the same index.
        checksum = sum(rows.engine.checksums().values()) % (1 << 32)
        name = f"{_PREFIX}{rows.applied_index}-{checksum:08x}.db"
        if name not in await self.executor.run(disk.list, self.directory):
            if lack := self.lack_of_room("a copy of the database", rows.engine.size_in_use()):
                raise Refused(Status.RESOURCE_EXHAUSTED, lack)
            await self._write(path := f"{self.directory}/{name}")
            self.log.warning("saved the data that this member gives up as a snapshot", path=path)
        await self.executor.run(disk.sync_directory, self.directory)

    async def _write(self, path: str) -> None:
        from trioetcd.actors.bolt.snapshot_file import file_pieces  # not needed at startup

        run, temporary = self.executor.run, f"{self.directory}/given-up.tmp"
        try:
            with (
                closing(await self.backend.open_snapshot()) as snapshot,
                closing(await run(self.disk.create, temporary, 0)) as file,
            ):
                for piece in file_pieces(snapshot):
                    await run(file.write, piece)
                await run(file.datasync)
            await run(self.disk.rename, temporary, path)
        except BaseException:
            with suppress(OSError):  # the first error is the one to report
                self.disk.unlink(temporary)
            raise
