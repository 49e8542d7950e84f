"""A member's thread for the log or for the database, in simulated time."""

import random
from collections.abc import Callable
from functools import partial

import outcome
import trio

from tests.sim.process import PausableProcess
from trioetcd.actors.kernel.executor import StillRunning
from trioetcd.testing.machine import Mount

SWITCH_SECONDS = 0.001  # on average, for a job to reach the thread, and for its result to return
LOOK_SECONDS = 0.25  # within which a hung job notices that the hang or the process has ended


class DiskThread:
    """An `Executor` that runs one job at a time.  Each sync takes as long as the disk needs.

    A job really runs in one instant.  If its function synced the last time, that instant is the end
    of its first sync, so that a power loss during a slow sync loses the data.
    """

    def __init__(self, rng: random.Random, mount: Mount, process: PausableProcess) -> None:
        self._rng = rng
        self._mount = mount
        self._process = process
        self._turn = trio.StrictFIFOLock()
        self._has_synced: dict[str, bool] = {}  # by the name of a function
        self.hangs_until = 0.0  # no job begins before this time, as on a hung disk of its own
        self.delayed_jobs = 0

    async def run[T](self, function: Callable[..., T], *args: object) -> T:
        async with self._turn:
            with trio.CancelScope(shield=True):
                result = await self._run(partial(function, *args))
        return result.unwrap()

    def run_within[T](self, seconds: float, function: Callable[[], T]) -> T:
        """Block the process for a job with one sync.  Raises StillRunning if that takes longer."""
        hangs = max(0.0, self._mount.hangs_until - trio.current_time())
        if self._turn.locked() or self._mount.sync_seconds + hangs > seconds:
            self._process.block(seconds)
            self._has_synced[_name_of(partial(function))] = True
            raise StillRunning(partial(self.run, function))
        return function()

    async def _run[T](self, job: partial[T]) -> outcome.Outcome[T]:
        mount, name = self._mount, _name_of(job)
        await trio.sleep(self._rng.expovariate(1 / SWITCH_SECONDS))
        while trio.current_time() < self.hangs_until and not mount.is_gone:
            self.delayed_jobs += 1
            await trio.sleep(LOOK_SECONDS)
        began = trio.current_time()
        if mount.hangs_until > began or (mount.sync_seconds and self._has_synced.get(name)):
            await mount.answer()
        syncs = mount.syncs
        result, ended = self._process.on_thread(
            trio.current_time() - began, lambda: (outcome.capture(job), trio.current_time())
        ).unwrap()
        self._has_synced[name] = mount.syncs > syncs
        ended = max(ended, trio.current_time())
        await trio.sleep_until(ended + self._rng.expovariate(1 / SWITCH_SECONDS))
        return result


def _name_of[T](job: partial[T]) -> str:
    return getattr(job.func, "__qualname__", "")
