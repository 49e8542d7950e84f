"""Simulated programs: a seed finds a fault of a small one, and repeats the run that shows it."""

import random
import threading
from collections.abc import Callable
from contextlib import suppress

import pytest
import trio

import trioetcd
from trioetcd.testing import CallHistory, NotLinearizable, SimulatedCluster, simulate

SEEDS = range(20)  # within which the fault must be found


class Setting:
    """A number in the store.  With `is_fast` any member answers reads, which is the fault."""

    def __init__(self, client: trioetcd.Client, *, is_fast: bool) -> None:
        self._client = client
        self._is_fast = is_fast

    async def write(self, value: int) -> None:
        await self._client.put("setting", value)

    async def read(self) -> int:
        return int(await self._client.text("setting", "0", serializable=self._is_fast))


def one_setting(state: int, request: int | None) -> tuple[int, int | None]:
    """A request is a number to be written, or None to read."""
    return (state, state) if request is None else (request, None)


async def use_setting(cluster: SimulatedCluster, is_fast: bool) -> None:
    """One client writes and others read, while members and network fail."""
    history = CallHistory()

    async def work(name: str) -> None:
        async with cluster.client(name) as client:
            setting = Setting(client, is_fast=is_fast)
            for value in range(1, 30):
                await trio.sleep(random.random() / 5)
                with suppress(trioetcd.EtcdError):  # the outcome is unknown then
                    if name == "writer":
                        await history.record(value, setting.write, value)
                    else:
                        await history.record(None, setting.read)

    async with trio.open_nursery() as faults:
        faults.start_soon(cluster.disturb, 0.5)
        async with trio.open_nursery() as clients:
            for name in ("writer", "reader1", "reader2"):
                clients.start_soon(work, name)
        faults.cancel_scope.cancel()
    history.check(one_setting, 0)


def run(seed: int, *, is_fast: bool) -> tuple[NotLinearizable | None, list[str]]:
    """What a seed finds, if anything, and the lines of its trace."""
    lines: list[str] = []
    try:
        simulate(use_setting, is_fast, seed=seed, trace=lines.append)
    except NotLinearizable as error:
        return error, lines
    return None, lines


@pytest.mark.slow
def test_a_seed_finds_a_stale_read_and_finds_it_again():
    seed, error, lines = next(
        (seed, error, lines)
        for seed in SEEDS
        for error, lines in [run(seed, is_fast=True)]
        if error is not None
    )
    assert error.__notes__ == [f"simulated with seed={seed}, members=3"]
    again, same_lines = run(seed, is_fast=True)
    assert (str(again), same_lines) == (str(error), lines)
    assert run(seed, is_fast=False)[0] is None


@pytest.mark.slow
def test_trio_on_another_thread_does_not_change_a_run():
    """The blocking client has such a thread."""

    def run_beside(other: Callable[[], object]) -> list[str]:
        lines: list[str] = []

        async def program(cluster: SimulatedCluster) -> None:
            thread = threading.Thread(target=other)
            thread.start()
            thread.join()
            await use_setting(cluster, is_fast=False)

        simulate(program, seed=0, trace=lines.append)
        return lines

    assert run_beside(lambda: trio.run(trio.sleep, 0)) == run_beside(lambda: None)


@pytest.mark.slow
def test_members_and_ways_fail_and_come_back():
    async def program(cluster: SimulatedCluster) -> None:
        async with cluster.client() as client:
            await client.put("a", 1)
            leader = await cluster.wait_leader()
            cluster.kill(leader)
            assert await cluster.wait_leader() != leader
            cluster.lose_power(*cluster.names)
            cluster.start()
            await cluster.wait_leader()
            assert await client.text("a") == "1"
            cluster.cut("client")
            with trio.move_on_after(1) as waiting:
                await client.get("a")
            assert waiting.cancelled_caught
            cluster.heal()
            cluster.slow("client", delay=0.5)
            began = trio.current_time()
            assert await client.text("a") == "1"
            assert trio.current_time() >= began + 1
            with pytest.raises(ValueError, match="no host 'member3'"):
                cluster.cut("member3")
            with pytest.raises(ValueError, match="no host 'client'"):
                cluster.kill("client")

    simulate(program, seed=1)


@pytest.mark.slow
def test_random_numbers_come_from_the_seed_and_only_inside():
    async def program(cluster: SimulatedCluster) -> tuple[float, float]:
        return random.random(), cluster.rng.random()

    state = random.getstate()
    numbers = [simulate(program, seed=seed, members=1) for seed in (1, 1, 2)]
    assert numbers[0] == numbers[1] != numbers[2]
    assert random.getstate() == state


def test_an_exception_of_the_program_propagates_unchanged():
    async def program(cluster: SimulatedCluster) -> None:
        raise KeyError("x")

    with pytest.raises(KeyError) as caught:
        simulate(program, seed=5, members=1)
    assert caught.value.__notes__ == ["simulated with seed=5, members=1"]
    with pytest.raises(ValueError, match="at least one member"):
        simulate(program, seed=5, members=0)


async def test_a_simulation_inside_a_run_is_refused():
    with pytest.raises(RuntimeError, match=r"replaces trio.run\(\)"):
        simulate(trio.sleep, seed=1)


def test_a_release_of_trio_that_schedules_otherwise_is_refused(monkeypatch):
    monkeypatch.delattr("trio._core._run.Deadlines")  # runs on other threads keep their instance
    with pytest.raises(RuntimeError, match="cannot repeat a simulation from its seed with Trio"):
        simulate(trio.sleep, seed=1)
