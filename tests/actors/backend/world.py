"""A running backend actor, and a recorder for the durations that it reports."""

from contextlib import nullcontext

import trio

from trioetcd.actors.backend.actor import BackendActor, run_backend
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.commit_schedule import CommitSchedule
from trioetcd.actors.backend.committer import LargeWrites
from trioetcd.actors.kernel.executor import ThreadExecutor
from trioetcd.wire.support.log import NullLog


class Times:
    def __init__(self) -> None:
        self.at: list[float] = []

    def note(self, seconds: float) -> None:
        self.at.append(trio.current_time())


async def started(
    nursery: trio.Nursery, backend: Backend, large_writes: LargeWrites = lambda **_: nullcontext()
) -> BackendActor:
    async def run(*, task_status: trio.TaskStatus[BackendActor]) -> None:
        await run_backend(
            BackendActor(backend, 100, large_writes),
            ThreadExecutor(1),
            schedule=CommitSchedule(0.01),
            times=Times(),
            directory="snap",
            log=NullLog(),
            task_status=task_status,
        )

    handle: BackendActor = await nursery.start(run)
    return handle
