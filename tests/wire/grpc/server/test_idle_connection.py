"""Many connections at once: what each costs, and how much is done for them in one pass."""

import gc
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

import pytest
import trio
import trio.testing

from tests.wire.hostile.peer import ECHO, STREAM, TASK, EchoServer, RawPeer, call, raw
from tests.wire.ports import EchoPort
from tests.wire.single_connection import new_lifecycle, serve_alone
from trioetcd.wire.errors import Status
from trioetcd.wire.grpc.server.connection import OPENING_SECONDS, Connection, serve_connection
from trioetcd.wire.grpc.server.idle_connection import PrefaceCache
from trioetcd.wire.http import HTTPRequest, HTTPResponse
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.http2.frames import PREFACE, Type
from trioetcd.wire.http2.limits import KeepAlive, Limits
from trioetcd.wire.net.network import Address, Peer, RealNetwork
from trioetcd.wire.port.lifecycle import TURNS, ConnectionLifecycle
from trioetcd.wire.port.listener import BATCH, Port, Protocols
from trioetcd.wire.support.log import NullLog

MANY = 8 * TURNS
HELLO = PREFACE + raw(Type.SETTINGS, 0, 0, b"")
REQUEST = b"GET /health HTTP/1.1\r\n\r\n"
PAGE_REQUEST = b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n"


class Passes(trio.abc.Instrument):
    """Counts the passes of the event loop, and the most that a number falls in one of them."""

    def __init__(self, port: Port) -> None:
        self.count = 0
        self.steepest = 0
        self._port = port
        self._before = 0

    def before_io_wait(self, timeout: float) -> None:
        self.count += 1
        self.steepest = max(self.steepest, self._before - self._port.connections)
        self._before = self._port.connections


@asynccontextmanager
async def served(
    protocols: Protocols, most: int = 10 * MANY
) -> AsyncIterator[tuple[Port, tuple[str, int]]]:
    """A port on a real socket, and its address."""
    (listener,) = await RealNetwork().listen(Address("127.0.0.1", 0))
    assert isinstance(listener, trio.SocketListener)
    port = Port([listener], protocols, NullLog(), max_connections=most)
    async with trio.open_nursery() as nursery:
        await nursery.start(port.run)
        yield port, listener.socket.getsockname()
        nursery.cancel_scope.cancel()


def http2_alone(server: EchoServer) -> Protocols:
    prefaces = PrefaceCache(Limits())

    async def http2(
        stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
    ) -> None:
        await serve_connection(
            stream,
            server.registry,
            log=NullLog(),
            initial=initial,
            lifecycle=lifecycle,
            prefaces=prefaces,
        )

    return Protocols(http2, http2)


class Answers(trio.abc.Instrument):
    """A page, and how often it is asked for in one pass of the event loop."""

    def __init__(self) -> None:
        self.total = self.most = self._now = 0

    async def handle(self, request: HTTPRequest) -> HTTPResponse:
        self.total += 1
        self._now += 1
        return HTTPResponse(200, b"ok")

    def before_io_wait(self, timeout: float) -> None:
        self.most = max(self.most, self._now)
        self._now = 0


async def until_answered(answers: Answers, count: int) -> None:
    with trio.fail_after(30):
        while answers.total != count:
            await trio.lowlevel.checkpoint()
    await trio.testing.wait_all_tasks_blocked()


def http1_alone(answers: Answers) -> Protocols:
    async def http1(
        stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
    ) -> None:
        await serve_http1(
            stream,
            answers.handle,
            log=NullLog(),
            initial=initial,
            turn=lifecycle.turn,
            wait_readable=lifecycle.io.wait_readable,
        )

    return Protocols(http1, http1)


@contextmanager
def clients(address: tuple[str, int], count: int, said: bytes) -> Iterator[list[socket.socket]]:
    """Connect while the event loop is blocked, so that no connection is accepted yet."""
    found = [socket.create_connection(address, timeout=10) for _ in range(count)]
    try:
        for client in found:
            client.sendall(said)
        yield found
    finally:
        for client in found:
            client.close()


async def until_connected(port: Port, count: int) -> None:
    with trio.fail_after(30):
        while port.connections != count:
            await trio.lowlevel.checkpoint()
    await trio.testing.wait_all_tasks_blocked()


def tasks() -> int:
    return trio.lowlevel.current_statistics().tasks_living


async def test_an_idle_client_costs_one_task_and_no_h2_connection(
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.setattr(Connection, "__init__", None)  # making one is an error
    async with served(http2_alone(EchoServer())) as (port, address):
        before = tasks()
        with clients(address, MANY, HELLO) as connected:
            await until_connected(port, MANY)
            for client in connected:
                assert client.recv(3 + 1)[3] == Type.SETTINGS
                client.sendall(raw(Type.SETTINGS, 1, 0, b""))
            await trio.testing.wait_all_tasks_blocked()
            assert tasks() - before == MANY
        await until_connected(port, 0)
        assert tasks() == before


@pytest.mark.quick(2)
@pytest.mark.parametrize("said", [b"", PREFACE[:9], HELLO, HELLO + call(1)])
async def test_connections_that_close_together_close_a_few_at_a_time(said: bytes):
    async with served(http2_alone(EchoServer())) as (port, address):
        with clients(address, MANY, said):
            await until_connected(port, MANY)
            passes = Passes(port)
            trio.lowlevel.add_instrument(passes)
        await until_connected(port, 0)
        trio.lowlevel.remove_instrument(passes)
        assert 0 < passes.steepest <= 2 * TURNS


class Beginnings(trio.abc.Instrument):
    """Counts the most `Connection`s that begin in one pass, and the steps of their own tasks."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.total = self.most = self.own_steps = self._now = 0
        start = Connection.start

        def counted(connection: Connection, unsent: bytes) -> None:
            self.total += 1
            self._now += 1
            self.most = max(self.most, self._now)
            start(connection, unsent)

        monkeypatch.setattr(Connection, "start", counted)
        trio.lowlevel.add_instrument(self)

    def before_io_wait(self, timeout: float) -> None:
        self._now = 0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.own_steps += task.name.endswith("Port._serve")


async def first_calls(count: int, said: bytes, monkeypatch: pytest.MonkeyPatch):
    """Let idle clients say this together; return the `Beginnings`, and what each has received."""
    async with served(http2_alone(EchoServer())) as (port, address):
        with clients(address, count, HELLO) as connected:
            await until_connected(port, count)
            beginnings = Beginnings(monkeypatch)
            for client in connected:
                assert client.recv(4096)
                client.sendall(said)
            with trio.fail_after(30):
                while beginnings.total != count:
                    await trio.lowlevel.checkpoint()
            await trio.testing.wait_all_tasks_blocked()
            trio.lowlevel.remove_instrument(beginnings)
            return beginnings, [client.recv(4096) for client in connected]


@pytest.mark.skipif(sys.platform != "linux", reason="needs epoll")
async def test_a_first_call_does_not_wake_the_task_of_its_connection(
    monkeypatch: pytest.MonkeyPatch,
):
    beginnings, [response] = await first_calls(1, call(1, b"first"), monkeypatch)
    assert b"first" in response
    assert beginnings.own_steps == 0


async def test_first_calls_that_come_together_begin_a_few_at_a_time(
    monkeypatch: pytest.MonkeyPatch,
):
    beginnings, responses = await first_calls(MANY, call(1, b"first"), monkeypatch)
    assert all(b"first" in response for response in responses)
    assert beginnings.most <= 2 * TURNS
    assert beginnings.own_steps


async def test_a_fault_in_the_first_input_gets_goaway_with_or_without_a_turn(
    monkeypatch: pytest.MonkeyPatch,
):
    _, responses = await first_calls(MANY, raw(Type.PING, 0, 1, bytes(8)), monkeypatch)
    assert {response[3] for response in responses} == {Type.GOAWAY}


@pytest.mark.slow
async def test_http_1_requests_that_come_together_are_answered_a_few_at_a_time():
    """Those that begin a connection, and those on connections that were kept."""
    passes = Answers()
    async with served(http1_alone(passes)) as (_, address):
        with clients(address, MANY, PAGE_REQUEST) as connected:
            trio.lowlevel.add_instrument(passes)
            for _ in range(2):
                await until_answered(passes, MANY)
                assert 0 < passes.most <= 2 * TURNS
                for client in connected:
                    assert client.recv(4096).endswith(b"ok")
                passes.total = passes.most = 0
                for client in connected:
                    client.sendall(PAGE_REQUEST)
            trio.lowlevel.remove_instrument(passes)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs epoll")
@pytest.mark.parametrize("said", [b"", PAGE_REQUEST[:-2], PAGE_REQUEST])
async def test_an_http_1_request_overtakes_connections_that_have_closed_before_it(said: bytes):
    class Steps(trio.abc.Instrument):
        count = 0

        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            self.count += 1

    answers, steps, closing = Answers(), Steps(), 4 * MANY
    async with served(http1_alone(answers)) as (port, address):
        with clients(address, 1, PAGE_REQUEST) as [live]:
            with clients(address, closing, said):
                await until_connected(port, 1 + closing)
            live.sendall(PAGE_REQUEST)
            before = answers.total
            trio.lowlevel.add_instrument(steps)
            while answers.total == before:
                await trio.lowlevel.checkpoint()
            trio.lowlevel.remove_instrument(steps)
            assert steps.count < closing / 4
        await until_connected(port, 0)


async def test_a_queue_of_clients_that_gave_up_is_emptied_quickly():
    echo = EchoPort()
    async with served(Protocols(echo.http2, echo.http1)) as (port, address):
        passes = Passes(port)
        with clients(address, MANY, b""):
            pass
        trio.lowlevel.add_instrument(passes)
        stream = await trio.open_tcp_stream(*address)
        await stream.send_all(REQUEST)
        assert await stream.receive_some(2) == b"1:"
        assert passes.count < MANY / BATCH + 20


async def test_a_port_that_never_served_leaves_its_address_free():
    """Another one may have failed to start, and the program goes on."""
    network, echo = RealNetwork(reuse_address=False), EchoPort()
    (listener,) = await network.listen(Address("127.0.0.1", 0))
    assert isinstance(listener, trio.SocketListener)
    number = listener.socket.getsockname()[1]
    port = Port([listener], Protocols(echo.http2, echo.http1), NullLog())
    await listener.aclose()
    (again,) = await network.listen(Address("127.0.0.1", number))
    await again.aclose()
    assert port.connections == 0


async def test_a_peer_with_unread_input_is_not_closed_as_silent(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("trioetcd.wire.port.listener.MAX_SILENT_WHEN_FULL", 2)
    echo = EchoPort()
    async with served(Protocols(echo.http2, echo.http1)) as (port, address):
        with clients(address, MANY, REQUEST) as connected:
            await until_connected(port, MANY)
            assert port.refused == 0
            assert {client.recv(2) for client in connected} == {b"1:"}


@pytest.mark.parametrize("path", [ECHO, TASK, STREAM])
async def test_a_connection_leaves_nothing_to_the_garbage_collector(path: str):
    """Many that end together would have it stop everybody."""
    async with served(http2_alone(EchoServer())) as (port, address):
        gc.collect()
        with clients(address, 10, HELLO + call(1, b"x", path)):
            await until_connected(port, 10)
        with garbage() as found:
            await until_connected(port, 0)
        assert [one for one in found if type(one).__module__.startswith(("wire.", "h2."))] == []


@contextmanager
def garbage() -> Iterator[list[object]]:
    """What only the collector could find in the end."""
    gc.disable()
    found: list[object] = []
    try:
        yield found
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        found += gc.garbage
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()


# -- The client's preface


@pytest.mark.parametrize(
    "pieces",
    [
        [PREFACE, raw(Type.SETTINGS, 0, 0, b""), raw(Type.SETTINGS, 1, 0, b"")],
        [HELLO + raw(Type.WINDOW_UPDATE, 0, 0, b"\0\1\0\0"), raw(Type.SETTINGS, 1, 0, b"")],
        [PREFACE[:5], PREFACE[5:] + raw(Type.SETTINGS, 0, 0, b"\0\4\0\0\x10\0")],
        [HELLO[:-3], HELLO[-3:]],
    ],
)
async def test_a_call_after_any_preface_is_answered(pieces: list[bytes], autojump_clock: object):
    """The response to the preface is sent exactly once."""
    ours, theirs = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery:
        server = EchoServer()
        nursery.start_soon(lambda: serve_alone(theirs, server.registry, log=NullLog()))
        peer = RawPeer(ours)
        for piece in pieces:
            await ours.send_all(piece)
            await trio.testing.wait_all_tasks_blocked()
        await ours.send_all(call(1))
        assert (await peer.response(1)).status == Status.OK
        settings = [frame for frame in peer.seen if type(frame).__name__ == "SettingsFrame"]
        assert sorted("ACK" in frame.flags for frame in settings) == [False, True]
        nursery.cancel_scope.cancel()


async def test_a_silent_client_is_pinged(
    autojump_clock: trio.testing.MockClock,
):
    ours, theirs = trio.testing.memory_stream_pair()
    policy = KeepAlive(interval=30.0, timeout=5.0)
    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(
            lambda: serve_alone(theirs, EchoServer().registry, log=NullLog(), keep_alive=policy)
        )
        await ours.send_all(HELLO)
        while await ours.receive_some():
            pass
        assert trio.current_time() - began == pytest.approx(35.0)


@pytest.mark.parametrize("said", [b"", PREFACE, HELLO[:-1]])
async def test_a_client_without_settings_is_closed(said: bytes, autojump_clock: object):
    ours, theirs = trio.testing.memory_stream_pair()
    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: serve_alone(theirs, EchoServer().registry, log=NullLog()))
        await ours.send_all(said)
        while await ours.receive_some():
            pass
        assert trio.current_time() - began == pytest.approx(OPENING_SECONDS)


@pytest.mark.parametrize("drains", [False, True])
async def test_a_client_that_does_not_read_our_settings_is_closed(
    drains: bool, autojump_clock: object
):
    _, theirs = trio.testing.lockstep_stream_pair()
    lifecycle, began = new_lifecycle(), trio.current_time()
    async with trio.open_nursery() as nursery:
        options = {"lifecycle": lifecycle, "log": NullLog(), "initial": HELLO}
        nursery.start_soon(lambda: serve_alone(theirs, EchoServer().registry, **options))
        await trio.sleep(1)
        if drains:
            lifecycle.drain()
    assert trio.current_time() - began == pytest.approx(1 if drains else OPENING_SECONDS)


# -- Turns


async def test_each_pass_of_the_event_loop_has_new_turns():
    lifecycle, had = new_lifecycle(), list[int]()

    async def take(number: int) -> None:
        await lifecycle.turn()
        had.append(number)

    async with lifecycle.running(), trio.open_nursery() as nursery:
        await trio.testing.wait_all_tasks_blocked()
        for number in range(MANY):
            nursery.start_soon(take, number)
        passes = 0
        while len(had) < MANY:
            await trio.lowlevel.checkpoint()
            passes += 1
        assert passes >= MANY / (2 * TURNS)
        lifecycle.drain()


async def test_no_connection_waits_for_a_turn_while_draining():
    lifecycle = new_lifecycle()
    async with lifecycle.running(), trio.open_nursery() as nursery:
        await trio.testing.wait_all_tasks_blocked()
        for _ in range(5 * TURNS):
            nursery.start_soon(lifecycle.turn)
        await trio.lowlevel.checkpoint()
        lifecycle.drain()
        await trio.testing.wait_all_tasks_blocked()
        assert not nursery.child_tasks
