"""A process that is paused: what it misses, what waits for it, what it finds."""

from collections.abc import Awaitable, Callable

import trio

from tests.sim.clock import SimulatedClock
from tests.sim.disk_thread import DiskThread
from tests.sim.process import PausableProcess, processes
from trioetcd.process.trio_internals import repeatable
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.testing.machine import Mount


def run(play: Callable[[PausableProcess, trio.Nursery], Awaitable[None]]) -> None:
    """`play` is not part of the process; what `inside` starts is."""

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            await play(PausableProcess(), nursery)
            nursery.cancel_scope.cancel()

    with repeatable(1), processes():
        trio.run(main, clock=SimulatedClock())


def inside(
    process: PausableProcess, nursery: trio.Nursery, work: Callable[[], Awaitable[None]]
) -> None:
    async def entered() -> None:
        process.enter()
        await work()

    nursery.start_soon(entered)


def test_others_run_during_a_pause_after_which_the_clock_is_ahead():
    beats: list[float] = []

    async def beat() -> None:
        while True:
            await trio.sleep(1)
            beats.append(trio.current_time())

    async def play(process: PausableProcess, nursery: trio.Nursery) -> None:
        inside(process, nursery, beat)
        await trio.sleep(2.5)
        process.pause(4)
        await trio.sleep(3)
        assert trio.current_time() == 5.5
        await trio.sleep(2.5)

    run(play)
    assert beats == [1, 2, 6.5, 7.5]


def test_what_arrives_meanwhile_is_found_before_a_deadline_that_has_passed():
    """So does a process that the system has kept bytes for."""
    found: list[int] = []

    async def play(process: PausableProcess, nursery: trio.Nursery) -> None:
        sender, receiver = trio.open_memory_channel[int](1)

        async def listen() -> None:
            with trio.move_on_after(1) as waiting:
                found.append(await receiver.receive())
            assert waiting.cancel_called
            found.append(int(trio.current_time()))

        inside(process, nursery, listen)
        await trio.sleep(0.5)
        process.pause(9.5)
        await trio.sleep(5)
        sender.send_nowait(7)
        await process.resumed()
        await trio.sleep(1)

    run(play)
    assert found == [7, 10]


def test_a_paused_process_can_be_killed():
    async def play(process: PausableProcess, nursery: trio.Nursery) -> None:
        scope, ended = trio.CancelScope(), trio.Event()

        async def work() -> None:
            with scope:
                await trio.sleep_forever()
            ended.set()

        inside(process, nursery, work)
        await trio.sleep(1)
        process.pause(100)
        process.end()
        scope.cancel()
        await ended.wait()
        assert trio.current_time() == 1

    run(play)


def mounted(process: PausableProcess, path: str = "file"):
    disk = SimulatedDisk(None)
    mount = Mount(disk, disk.crash, process)
    return mount, mount.create(path, 0)


def test_a_sync_on_the_event_loop_stops_the_process_for_as_long_as_the_disk_hangs():
    times: list[float] = []

    async def play(process: PausableProcess, nursery: trio.Nursery) -> None:
        mount, file = mounted(process)

        async def write() -> None:
            await trio.sleep(0.5)
            mount.hangs_until = 5.0
            file.datasync()
            times.append(trio.current_time())
            await trio.lowlevel.checkpoint()
            times.append(trio.current_time())

        async def other() -> None:
            await trio.sleep(1)
            times.append(trio.current_time())

        inside(process, nursery, write)
        inside(process, nursery, other)
        await trio.sleep(2)
        assert times == [5]
        await trio.sleep(4)

    run(play)
    assert times == [5, 5, 5]


class Chance:
    def expovariate(self, rate: float) -> float:
        return 0.0


def test_a_thread_runs_one_job_at_a_time_and_waits_for_each_of_its_syncs():
    times: list[float] = []

    async def play(process: PausableProcess, nursery: trio.Nursery) -> None:
        mount, file = mounted(process)
        mount.sync_seconds = 1.0
        executor = DiskThread(Chance(), mount, process)

        async def sync_twice() -> None:
            await executor.run(lambda: (file.datasync(), file.datasync()))
            times.append(trio.current_time())

        inside(process, nursery, sync_twice)
        inside(process, nursery, sync_twice)
        await trio.sleep(5)
        await executor.run(file.write, b"not synced")
        times.append(trio.current_time())

    run(play)
    assert times == [2, 4, 5]


def test_a_sync_on_a_thread_blocks_no_task_and_sees_its_duration():
    times: list[float] = []

    async def play(process: PausableProcess, nursery: trio.Nursery) -> None:
        mount, file = mounted(process)
        executor = DiskThread(Chance(), mount, process)

        def sync() -> float:
            began = trio.current_time()
            file.datasync()
            return trio.current_time() - began

        async def write() -> None:
            mount.hangs_until = 5.0
            assert await executor.run(sync) == 5
            times.append(trio.current_time())

        async def other() -> None:
            await trio.sleep(1)
            times.append(trio.current_time())

        inside(process, nursery, write)
        inside(process, nursery, other)
        await trio.sleep(6)

    run(play)
    assert times == [1, 5]
