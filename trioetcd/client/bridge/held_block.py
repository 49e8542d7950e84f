"""Trio's side of a block: the task that owns the manager, and with it the renewal of the lease."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from math import inf
from typing import Any

import trio

from trioetcd.client.bridge.block_state import BlockState, Release
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.blocks import ENTERED_TWICE, NotBegun, RequiredBlock
from trioetcd.wire.support.tasks import split


class HeldBlock:
    """Holds an async context manager open until its state releases it."""

    def __init__(self, manager: AbstractAsyncContextManager[Any]) -> None:
        self.failure: BaseException | None = None  # raised by the manager
        self._manager = manager
        self._state: BlockState | None = None
        self._released = trio.Event()
        self._scope = trio.CancelScope()

    def reserve(self, state: BlockState) -> None:
        """Note that the program enters the block.

        Raises:
            RuntimeError: it has done so before.  The second exit would end the first body's block.
        """
        if self._state is not None:
            raise RuntimeError(ENTERED_TWICE)
        self._state = state
        if isinstance(self._manager, RequiredBlock):
            self._manager._mark_used()

    def name(self, lease: Lease) -> str:
        """What the log calls this block, which depends on the lease."""
        if isinstance(self._manager, RequiredBlock):
            return self._manager.what
        return f"the lease {lease.id:x}"

    def update(self) -> None:
        """Act on the state's latest events.  Call it on Trio's thread, any number of times."""
        assert self._state is not None
        if (release := self._state.release) is not None:
            self._released.set()
        if release is Release.ABANDON:
            self._scope.cancel()

    async def hold(
        self, on_entry: Callable[[Any], object], on_loss: Callable[[], object], until: float = inf
    ) -> None:
        """Enter the manager, wait for the release, and exit.  Entering gives up at `until`."""
        state, self._scope.deadline = self._state, until
        assert state is not None
        try:
            with self._scope:
                async with self._manager as value:
                    self._scope.deadline = inf
                    on_entry(value)
                    await self._until_released(on_loss)
                    if (lease := lease_of(value)) is not None and lease.is_lost:
                        lease._lose_if_late()  # after a pause, its timer may not have run yet
                        lease._lose("the client was closed")
                    release = state.release
                    if release is Release.RAISE and state.error is not None:
                        raise state.error
                    if release is Release.ABANDON:
                        self._scope.cancel()
                        if state.withdraws and lease is not None:
                            raise NotBegun("the program was interrupted before the block began")
                    if release is not Release.RETURN:
                        await trio.lowlevel.checkpoint()  # raises Cancelled
        except BaseException as error:  # also `sys.exit` in the program's `password` function
            if split(error, (trio.Cancelled, GeneratorExit))[0] is not None:
                raise
            self.failure = error

    async def _until_released(self, on_loss: Callable[[], object]) -> None:
        try:
            await self._released.wait()
        except trio.Cancelled:  # its scope stays cancelled, so `hold` can raise it again
            on_loss()
            self.update()
            with trio.CancelScope(shield=True):
                await self._released.wait()


def lease_of(value: object) -> Lease | None:
    """The lease on which the value of a block, or the argument of a job, depends."""
    lease = getattr(value, "lease", value)
    return lease if isinstance(lease, Lease) else None
