"""The I/O loop of a port, with each poller: batches, pauses, errors and output."""

import socket
import sys
import weakref
from collections import Counter
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from itertools import groupby, pairwise

import pytest
import trio
import trio.testing

from trioetcd.wire.port import io_loop
from trioetcd.wire.port.io_loop import BATCH_CONNECTIONS, BATCH_SECONDS, IOLoop, OneStageReceiver

POLLERS = ["StreamPoller", "EpollPoller"] if sys.platform == "linux" else ["StreamPoller"]
STAGES = ["receive", "serve", "respond", "end_batch"]


@pytest.fixture(params=POLLERS)
async def loop(request) -> IOLoop:
    return IOLoop(getattr(io_loop, request.param)())


class Recorder(OneStageReceiver):
    """One connection: records what the loop does with it; some chunks are commands."""

    def __init__(self, loop: IOLoop, events: list, ours: socket.socket, theirs: socket.socket):
        self.loop, self.events, self.theirs = loop, events, theirs
        self.source = loop.attach(trio.SocketStream(trio.socket.from_stdlib_socket(ours)))
        self.scope = trio.CancelScope()
        self.received = b""
        self.pauses = 0
        self.result = None
        self._last = b""

    def receive(self, data: bytes) -> bool:
        self.events.append("receive")
        self.received += data
        self._last = data
        if data == b"fail":
            raise ValueError("receive")
        if data == b"cancel":
            self.scope.cancel()
        if data == b"output":
            self.loop.flush_soon(lambda: self.events.append("flush"))
        return data != b"pause"

    def end_batch(self) -> None:
        self.events.append("end")
        if self._last == b"fail late":
            raise ValueError("end_batch")

    async def run(self) -> None:
        with self.scope:
            try:
                while await self.loop.feed(self.source, self):
                    self.pauses += 1
                self.result = "closed"
            except ValueError as error:
                self.result = str(error)


@asynccontextmanager
async def connected(loop: IOLoop, count: int):
    events: list[str] = []
    with ExitStack() as stack:
        pairs = [map(stack.enter_context, socket.socketpair()) for _ in range(count)]
        async with trio.open_nursery() as nursery:
            await nursery.start(loop.run)
            recorders = [Recorder(loop, events, *pair) for pair in pairs]
            for recorder in recorders:
                nursery.start_soon(recorder.run)
            await trio.testing.wait_all_tasks_blocked()
            yield recorders, events
            nursery.cancel_scope.cancel()


async def send(recorders: list[Recorder], *chunks: bytes) -> None:
    for recorder, chunk in zip(recorders, chunks, strict=False):
        recorder.theirs.send(chunk)
    await trio.testing.wait_all_tasks_blocked()


async def test_an_error_leaves_no_receiver_to_the_garbage_collector(loop, autojump_clock):
    async with connected(loop, 2) as (recorders, _):
        await send(recorders, b"fail")
        failed = weakref.ref(recorders.pop(0))
        await send(recorders, b"the next batch")
        assert failed() is None


async def test_a_batch_writes_its_output_for_another_port_without_a_task_switch(
    loop, autojump_clock
):
    other, tasks = IOLoop(io_loop.StreamPoller()), []

    def note_task() -> None:
        tasks.append(trio.lowlevel.current_task())

    def receive(data: bytes) -> bool:
        note_task()
        other.flush_soon(note_task)
        return True

    async with connected(other, 0), connected(loop, 1) as ([recorder], _):
        recorder.receive = receive
        await send([recorder], b"input")
        other.flush_soon(note_task)  # between batches, the port's own task writes
        await trio.testing.wait_all_tasks_blocked()
    assert tasks[0] is tasks[1] is not tasks[2]


async def test_input_of_several_connections_is_one_batch_and_its_output_follows(
    loop, autojump_clock
):
    async with connected(loop, 3) as (recorders, events):
        await send(recorders, b"output", b"b", b"c")
        assert events == [*["receive"] * 3, *["end"] * 3, "flush"]
        assert [one.received for one in recorders] == [b"output", b"b", b"c"]


def record_stages(recorders: list[Recorder], serving=lambda recorder: None) -> list:
    """Return a list that gets each stage, with its connection's number."""
    stages = []

    def run(stage: str, number: int, *data: bytes) -> bool:
        stages.append((stage, number))
        if stage == "serve":
            serving(recorders[number])
        return True

    for number, recorder in enumerate(recorders):
        for stage in STAGES:
            setattr(recorder, stage, partial(run, stage, number))
    return stages


async def test_each_stage_is_done_for_all_connections_before_the_next(loop, autojump_clock):
    async with connected(loop, 3) as (recorders, _):
        stages = record_stages(recorders)
        await send(recorders, b"a", b"b", b"c")
        assert [stage for stage, _ in stages] == [stage for stage in STAGES for _ in range(3)]


async def test_a_long_chunk_has_its_responses_before_the_next_one_is_read(loop, autojump_clock):
    async with connected(loop, 2) as (recorders, _):
        stages = record_stages(recorders)
        await send(recorders, *[bytes(io_loop.SHORT_READ_BYTES)] * 2)
        assert [stage for stage, _ in stages[:6]] == STAGES[:3] * 2


async def test_other_tasks_run_between_connections_that_are_slow_to_serve(loop, autojump_clock):
    async with connected(loop, 20) as (recorders, _):
        stages = record_stages(recorders, lambda _: autojump_clock.jump(0.6 * BATCH_SECONDS))
        for recorder in recorders:
            recorder.theirs.send(b"x")
        served = [0]
        while served[-1] < len(recorders):
            await trio.lowlevel.checkpoint()
            served.append(sum(stage == "serve" for stage, _ in stages))
        # A step serves two.  A pass runs its tasks in any order, so this task may miss one step.
        assert max(after - before for before, after in pairwise(served)) in (2, 4)
        for number in range(len(recorders)):
            own = [stage for stage, connection in stages if connection == number]
            assert own.count("receive") == own.count("serve") == 1
            assert own[-3:] == STAGES[1:]


@pytest.mark.parametrize("ending", ["cancelled", "closed"])
async def test_input_that_waits_for_its_turn_is_served_before_feed_returns(
    loop, ending, autojump_clock
):
    def serving(recorder: Recorder) -> None:
        assert recorder.result is None
        assert not recorder.scope.cancelled_caught
        autojump_clock.jump(2 * BATCH_SECONDS)
        if ending == "cancelled":
            for one in recorders:
                one.scope.cancel()

    async with connected(loop, 6) as (recorders, _):
        stages = record_stages(recorders, serving)
        for recorder in recorders:
            recorder.theirs.send(b"x")
            if ending == "closed":
                recorder.theirs.shutdown(socket.SHUT_WR)
        await trio.testing.wait_all_tasks_blocked()
        for number, recorder in enumerate(recorders):
            assert recorder.scope.cancelled_caught or recorder.result == "closed"
            own = [stage for stage, connection in stages if connection == number]
            assert [stage for stage, _ in groupby(own)][-3:] == STAGES[1:]


@pytest.mark.parametrize("stage", ["serve", "respond"])
async def test_an_error_in_a_later_stage_concerns_only_its_connection(loop, stage, autojump_clock):
    def fail() -> None:
        raise ValueError(stage)

    async with connected(loop, 3) as (recorders, events):
        setattr(recorders[1], stage, fail)
        await send(recorders, b"a", b"b", b"c")
        assert [one.result for one in recorders] == [None, stage, None]
        assert events.count("end") == 3


async def test_a_batch_has_a_limited_number_of_connections(loop, autojump_clock):
    async with connected(loop, 2 * BATCH_CONNECTIONS + 1) as (recorders, events):
        await send(recorders, *[b"x"] * len(recorders))
        full = ["receive"] * BATCH_CONNECTIONS + ["end"] * BATCH_CONNECTIONS
        assert events == [*full, *full, "receive", "end"]


@pytest.mark.skipif(sys.platform != "linux", reason="needs epoll")
async def test_a_request_overtakes_connections_that_have_closed_before_it(autojump_clock):
    async with connected(IOLoop(io_loop.EpollPoller()), 300) as ([live, *others], events):
        for one in others:
            one.theirs.send(b"last")
            one.theirs.shutdown(socket.SHUT_WR)
        await send([live], b"output")
        assert events[: events.index("flush")].count("receive") <= 1 + io_loop.BATCH_CLOSED
        assert {(one.received, one.result) for one in others} == {(b"last", "closed")}


async def test_a_slow_batch_is_cut_short_and_the_rest_follows(loop, monkeypatch, autojump_clock):
    monkeypatch.setattr(io_loop, "BATCH_SECONDS", -1)
    async with connected(loop, 3) as (recorders, events):
        await send(recorders, b"output", b"b", b"c")
        assert [event for event in events if event != "flush"] == ["receive", "end"] * 3
        assert events.count("flush") == 1


@pytest.mark.skipif(sys.platform != "linux", reason="needs epoll")
async def test_a_chunk_shrinks_to_the_time_of_a_batch_and_grows_again(autojump_clock):
    sizes: list[int] = []
    slow_bytes = 10_000  # that take as long as a batch

    def receive(data: bytes) -> bool:
        sizes.append(len(data))
        if data.startswith(b"s"):
            autojump_clock.jump(io_loop.BATCH_SECONDS * len(data) / slow_bytes)
        return True

    async with connected(IOLoop(io_loop.EpollPoller()), 1) as ([recorder], _):
        recorder.receive = receive
        await send([recorder], b"s" * 100_000)
        assert sum(sizes) == 100_000
        assert slow_bytes / 2 < max(sizes[1:]) <= slow_bytes
        sizes.clear()
        for _ in range(3):
            await send([recorder], b"f" * 100_000)
        assert sizes[-1] == 100_000


async def test_a_receiver_pauses_only_its_own_connection(loop, autojump_clock):
    async with connected(loop, 3) as (recorders, _):
        await send(recorders, b"pause", b"pause", b"c")
        await send(recorders, b"a", b"b", b"c")
        assert [one.pauses for one in recorders] == [1, 1, 0]
        assert [one.received for one in recorders] == [b"pausea", b"pauseb", b"cc"]


async def test_errors_and_closes_concern_only_their_own_connection(loop, autojump_clock):
    async with connected(loop, 5) as (recorders, events):
        recorders[4].theirs.close()
        await send(recorders, b"fail", b"fail late", b"cancel", b"d")
        await send(recorders, b"a", b"b", b"c", b"d")
        assert [one.result for one in recorders] == ["receive", "end_batch", None, None, "closed"]
        assert recorders[2].scope.cancelled_caught
        assert [one.received for one in recorders[2:4]] == [b"cancel", b"dd"]
        assert events.count("end") == events.count("receive")


@pytest.mark.parametrize("passes", range(4))
async def test_a_cancellation_loses_no_input(loop, passes, autojump_clock):
    async with connected(loop, 1) as ([recorder], _):
        recorder.theirs.send(b"a")
        for _ in range(passes):
            await trio.lowlevel.checkpoint()
        recorder.scope.cancel()
        await trio.testing.wait_all_tasks_blocked()
        recorder.theirs.close()
        assert not await loop.feed(recorder.source, recorder)
        assert recorder.received == b"a"


@pytest.mark.parametrize("passes", range(4))
@pytest.mark.parametrize("closes", [False, True])
async def test_a_socket_can_be_awaited_again_after_a_cancellation(loop, passes, closes):
    async with connected(loop, 0):
        ours, theirs = socket.socketpair()
        with ours, theirs:
            async with trio.open_nursery() as first:
                first.start_soon(loop.wait_readable, ours.fileno())
                await trio.testing.wait_all_tasks_blocked()
                theirs.send(b"a")
                if closes:
                    theirs.close()
                for _ in range(passes):
                    await trio.lowlevel.checkpoint()
                first.cancel_scope.cancel()
            with trio.fail_after(5):
                await loop.wait_readable(ours.fileno())
            assert ours.recv(2) == b"a"


async def test_output_between_batches_is_flushed_a_round_at_a_time(loop, autojump_clock):
    flushes = Counter()

    def flush() -> None:
        flushes[trio.lowlevel.current_task().name] += 1
        if flushes.total() < 3:
            loop.flush_soon(flush)

    async with connected(loop, 0):
        loop.flush_soon(flush)
        assert not flushes
        await trio.testing.wait_all_tasks_blocked()
        assert list(flushes.values()) == [3]


@pytest.mark.skipif(sys.platform != "linux", reason="there is no epoll")
async def test_a_chunk_takes_one_step_of_one_task():
    class Steps(trio.abc.Instrument):
        def before_task_step(self, task):
            steps.append(task.name)

    steps: list[str] = []
    async with connected(IOLoop(io_loop.EpollPoller()), 2) as (recorders, events):
        trio.lowlevel.add_instrument(Steps())
        await send(recorders, b"output", b"output")
        assert events.count("flush") == 2
        assert len([name for name in steps if "IOLoop" in name or "Recorder" in name]) == 1
