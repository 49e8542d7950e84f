"""check perf and check datascale, by a clock that does not wait."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

from tests.cli.ctl.terminal import open_terminal
from trioetcd.cli.ctl.commands import check
from trioetcd.cli.ctl.commands.check import scattered_number
from trioetcd.cli.ctl.load_generator import MAX_CONNECTING_WRITERS, LoadGenerator, Open, Write
from trioetcd.wire.errors import EtcdError, NoSpace

PASSED = re.compile(
    r"PASS: Throughput is (\d+) writes/s\n"
    r"PASS: Slowest request took 0\.\d{6}s\n"
    r"PASS: Stddev is 0\.\d{6}s\n"
    r"PASS\n"
)


@pytest.fixture
def few_writes(monkeypatch):
    monkeypatch.setitem(check.PERFORMANCE, "s", check.Model(10, 5))


@pytest.mark.slow
async def test_a_cluster_that_keeps_up_passes_and_is_left_clean(few_writes, autojump_clock):
    async with open_terminal() as terminal:
        done = await terminal.run("check", "perf")
        assert done.status == 0, done
        found = PASSED.fullmatch(done.out)
        assert found, done.out
        assert int(found[1]) == 10
        assert (await terminal.run("get", "", "--prefix")).out == ""


@pytest.mark.slow
async def test_it_compacts_and_defragments_afterwards_if_told_to(few_writes, autojump_clock):
    async with open_terminal() as terminal:
        done = await terminal.run("check", "perf", "--auto-compact", "--auto-defrag")
        assert done.status == 0, done
        lines = done.out.splitlines()
        revision = lines[0].removeprefix("Compacting with revision ")
        assert lines[1:4] == [
            f"Compacted with revision {revision}",
            'Defragmenting "127.0.0.1:2379"',
            'Defragmented "127.0.0.1:2379"',
        ]
        old = await terminal.run("get", "a", f"--rev={int(revision) - 1}")
        assert old.err == ("Error: etcdserver: mvcc: required revision has been compacted\n"), (
            "not compacted"
        )


@pytest.mark.slow
async def test_datascale_reports_the_members_memory(monkeypatch):
    monkeypatch.setitem(check.SCALE, "s", check.Model(10, 5))
    async with open_terminal() as terminal:
        done = await terminal.run("check", "datascale")
        assert (done.status, done.err) == (0, "")
        assert re.search(r"\nPASS: Approximate system memory used : -?\d+\.\d\d MB\.\n$", done.out)


@pytest.mark.slow
async def test_a_terminal_is_shown_how_far_it_is(few_writes, autojump_clock):
    async with open_terminal(is_terminal=True) as terminal:
        done = await terminal.run("check", "perf")
        drawn = done.out.split("\n")[0].split("\r\x1b[K")
        assert len(drawn) > 50
        assert drawn[-1].startswith("60 / 60 ")
        assert drawn[-1].endswith("100.00%")


@pytest.mark.parametrize(
    ("words", "status", "err"),
    [
        (("perf", "--load=huge"), 4, "Error: unknown load option huge\n"),
        (("datascale", "--load=huge"), 4, "Error: unknown load option huge\n"),
        (
            ("perf", "--prefix=a/"),
            3,
            "Error: prefix \"a/\" has keys. Delete with 'etcdctl del --prefix a/' first\n",
        ),
        (
            ("datascale", "--prefix=a/"),
            3,
            'Error: prefix "a/" has keys. Delete with etcdctl del --prefix a/ first\n',
        ),
    ],
)
async def test_what_cannot_be_checked_is_reported(words, status: int, err: str, autojump_clock):
    async with open_terminal() as terminal:
        await terminal.run("put", "a/1", "mine")
        assert await terminal.run("check", *words) == (status, "", err)
        assert (await terminal.run("get", "a/1")).out == "a/1\nmine\n"


async def test_the_advised_deletion_takes_only_the_named_prefix(autojump_clock):
    async with open_terminal() as terminal, terminal.client() as client:
        for name in ("a", "a/1"):
            await client.put(name, "")
        refusal = (await terminal.run("check", "perf", "--prefix=a/")).err
        [command] = re.findall("Delete with 'etcdctl (.*)' first", refusal)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.put, "a0", "")
            nursery.start_soon(terminal.run, *command.split())
        assert [kv.key for kv in await client.get_prefix("a")] == [b"a", b"a0"]


@pytest.mark.slow
async def test_a_scale_check_reads_the_members_memory(monkeypatch, autojump_clock):
    monkeypatch.setitem(check.SCALE, "s", check.Model(500, 10))
    async with open_terminal() as terminal:
        done = await terminal.run("check", "datascale", "--auto-compact")
        assert done.status == 0, done
        lines = done.out.splitlines()
        assert lines[0] == (
            "Start data scale check for work load [500 key-value pairs, 1024 bytes per key-value, "
            "10 concurrent clients]."
        )
        assert lines[2] == "Compacted with revision 502"
        assert re.fullmatch(r"PASS: Approximate system memory used : -?\d+\.\d\d MB\.", lines[3])
        assert (await terminal.run("get", "", "--prefix")).out == ""


def opened(write: Write) -> Open:
    @asynccontextmanager
    async def open_writer() -> AsyncIterator[Write]:
        yield write

    return open_writer


@pytest.mark.slow
async def test_writers_that_are_too_slow_lower_the_rate_and_nothing_piles_up(autojump_clock):
    async def write(number: int) -> None:
        await trio.sleep(0.1)

    report = await LoadGenerator(opened(write), 5).run_for(10, rate=1000)
    assert 49 <= report.rate <= 51
    assert report.slowest == pytest.approx(0.1)
    assert report.deviation == pytest.approx(0.0)


class DistantWriters:
    """Each needs a second to connect."""

    def __init__(self) -> None:
        self.connecting = self.most_connecting = self.open = 0

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Write]:
        self.connecting += 1
        self.most_connecting = max(self.most_connecting, self.connecting)
        await trio.sleep(1)
        self.connecting -= 1
        self.open += 1
        try:
            yield self._write
        finally:
            self.open -= 1

    async def _write(self, number: int) -> None:
        await trio.sleep(0.1)


async def test_the_time_for_connecting_is_short_and_not_measured(autojump_clock):
    writers, seen = DistantWriters(), []

    @asynccontextmanager
    async def observer() -> AsyncIterator[None]:
        seen.append((trio.current_time(), writers.open))
        yield
        seen.append((round(trio.current_time()), writers.open))

    report = await LoadGenerator(writers.connect, 80, observer).run_for(3, rate=20)
    assert report.rate == pytest.approx(20, abs=1)
    assert seen == [(5, 80), (8, 80)]
    assert (writers.most_connecting, writers.open) == (MAX_CONNECTING_WRITERS, 0)


async def test_a_load_can_be_stopped_while_it_connects(autojump_clock):
    load = LoadGenerator(DistantWriters().connect, 80)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(load.run_for, 60, 10)
        await trio.sleep(1.5)
        load.stop()
    assert (trio.current_time(), load.report.seconds) == (1.5, [])


async def test_errors_are_counted_by_their_words(autojump_clock):
    async def write(number: int) -> None:
        if number % 3 == 0:
            raise NoSpace

    report = await LoadGenerator(opened(write), 2).run_all(9)
    assert dict(report.errors) == {str(NoSpace()): 3}
    assert len(report.seconds) == 6


async def test_a_stopped_load_reports_its_writes_so_far(autojump_clock):
    async def write(number: int) -> None:
        if number == 20:
            load.stop()

    load = LoadGenerator(opened(write), 1)
    report = await load.run_for(60, rate=10)
    assert report.total == pytest.approx(2.0, abs=0.2)
    assert len(report.seconds) == 21


@pytest.mark.slow
async def test_one_writer_that_cannot_connect_aborts_the_load():
    """Each has a task: were they opened one in the other, Trio would break at so many scopes."""
    opened = 0

    @asynccontextmanager
    async def open_writer() -> AsyncIterator[Write]:
        nonlocal opened
        opened += 1
        if opened == 1000:
            raise NoSpace
        async with trio.open_nursery():
            yield trio.sleep

    with pytest.raises(NoSpace):
        await LoadGenerator(open_writer, 1000).run_all(9)


@pytest.mark.slow
def test_scattered_numbers_are_all_different():
    found = [scattered_number(number) for number in range(100_000)]
    assert len(set(found)) == len(found)
    assert found != sorted(found)
    assert issubclass(NoSpace, EtcdError)
