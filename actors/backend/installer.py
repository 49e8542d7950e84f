"""Puts another database in the place of the member's own.

That is either a database that the member has received or rebuilt, or an empty one that stands in
for a damaged database until then.  In both cases the uncommitted changes are dropped.
"""

from collections.abc import Callable, Iterator

import trio

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.room import FULL_DISK_PAUSE, Room
from trioetcd.actors.backend.state import BackendState, DatabaseHealth
from trioetcd.actors.kernel import Executor
from trioetcd.wire.support.invariant import invariant


class Installer:
    """Carries out the backend actor's calls `Quarantine` and `Install`."""

    def __init__(
        self, backend: Backend, state: BackendState, executor: Executor, room: Room
    ) -> None:
        self._backend = backend
        self._engine = backend.engine
        self._state = state
        self._executor = executor
        self._room = room

    async def quarantine(self) -> None:
        if self._state.health is DatabaseHealth.DAMAGED:
            with trio.CancelScope(shield=True):
                await self._executor.run(self._engine.rename_damaged)
            self._engine.quarantine()
            self._backend.reload()
            # This syncs the rename, and closes the file: deleting it must free its space.
            await self._executor.run(self._engine.begin)
            await self._executor.run(self._engine.abort)

    async def install(
        self, index: int, prepare: Callable[[Backend], Iterator[None]], restore: Callable[[], None]
    ) -> None:
        engine, run = self._engine, self._executor.run
        received = await self._open_with_room(engine.open_kept, index)
        if received is not None:
            try:
                for _ in prepare(Backend(received)):
                    await trio.lowlevel.checkpoint()
            finally:
                with trio.CancelScope(shield=True):
                    await run(received.close)
        is_prepared = await self._open_with_room(engine.prepare, index)
        invariant(is_prepared, "a received snapshot is still there")
        with trio.CancelScope(shield=True):  # the last commit must not go to the replaced file
            await run(engine.rename_kept, index)
        engine.adopt(index)
        self._backend.reload()
        restore()
        self._state.set_intact()

    async def _open_with_room[T](self, open_kept: Callable[[int], T], index: int) -> T:
        """Open a received database.  That takes a few pages, for which it waits on a full disk."""
        while True:
            try:
                return await self._executor.run(open_kept, index)
            except OSError:
                if not self._room.is_full(0):
                    raise
            await trio.sleep(FULL_DISK_PAUSE)
