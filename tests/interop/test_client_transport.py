"""The gRPC client against other HTTP/2 servers: grpcio, nginx, HAProxy and Go's etcd.

Each test runs with the fast path and without, and checks that the frames which it is about have
really arrived.
"""

import random
import signal
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path

import grpc
import pytest
import trio

from tests.free_port import free_port
from tests.interop.etcd_programs import VERSIONS
from tests.interop.processes import etcd_process
from tests.interop.reverse_proxies import HAPROXY, NGINX
from tests.prerequisites import require_program
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.client.channel import Channel, ChannelOptions, open_channel
from trioetcd.wire.http2.frames import Type
from trioetcd.wire.http2.h2_adapter import H2Client
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.pb import etcdserverpb as pb

pytestmark = pytest.mark.parametrize("fast_path", [True, False], ids=["fast path", "h2 alone"])
each_front = pytest.mark.parametrize("front", ["grpcio", "nginx", "haproxy"])

CALL, STREAM = "/test.Echo/Call", "/test.Echo/Stream"
PUT, RANGE = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"
SIZES = (0, 1, 16_379, 16_380, 70_000, 1_200_000)
SECONDS = 60


class Arrivals:
    """The frames that h2 was given, by type, and the initial windows that were in effect."""

    def __init__(self) -> None:
        self.frames: Counter[int] = Counter()
        self.windows: set[int] = set()


@pytest.fixture
def arrived(monkeypatch: pytest.MonkeyPatch) -> Arrivals:
    arrivals, receive = Arrivals(), H2Client.receive_frame

    def receive_frame(h2: H2Client, data: bytes, stream_id: int) -> list:
        events = receive(h2, data, stream_id)
        arrivals.frames[data[3]] += 1
        arrivals.windows.add(h2.remote_settings.initial_window_size)
        return events

    monkeypatch.setattr(H2Client, "receive_frame", receive_frame)
    return arrivals


@asynccontextmanager
async def channel_to(port: int, fast_path: bool) -> AsyncIterator[Channel]:
    address, options = Address("127.0.0.1", port), ChannelOptions(fast_path=fast_path)
    async with open_channel(RealNetwork(), address, random.Random(), options=options) as channel:
        with trio.fail_after(SECONDS):
            await channel.usable_connection(wait_for_ready=True)
            yield channel


async def call_during_shutdown(
    call: Callable[[bytes], Awaitable[object]], shut_down: Callable[[], Awaitable[object]]
) -> dict[bytes, set[int]]:
    """Call until the server is gone; return how often it may have executed each request."""
    allowed, numbers = {}, count()

    async def caller() -> None:
        for number in numbers:
            request = b"%d" % number
            if number == 100:
                nursery.start_soon(shut_down)
            try:
                await call(request)
                allowed[request] = {1}
            except EtcdError as error:
                allowed[request] = {0, 1} if getattr(error, "maybe_sent", True) else {0}
                if allowed[request] == {0}:
                    return

    async with trio.open_nursery() as nursery:
        for _ in range(12):
            nursery.start_soon(caller)
    assert list(allowed.values()).count({1}) > 80
    return allowed


# -- grpcio, alone and behind a proxy


class Echo:
    """A grpcio server that returns each message, and the proxy in front of it, if there is one."""

    def __init__(self, threads: ThreadPoolExecutor) -> None:
        self.requests: list[bytes] = []
        self.proxy: trio.Process | None = None
        methods = {
            "Call": grpc.unary_unary_rpc_method_handler(self._call),
            "Stream": grpc.stream_stream_rpc_method_handler(self._stream),
        }
        handler = grpc.method_handlers_generic_handler("test.Echo", methods)
        self.server = grpc.server(threads, [handler])
        self.port = self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()

    def _call(self, request: bytes, context: grpc.ServicerContext) -> bytes:
        self.requests.append(request)
        return request

    def _stream(self, requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        for request in requests:
            if request == b"cancel":
                context.cancel()
            yield request

    async def start_proxy(self, name: str, folder: Path) -> None:
        backend, self.port, path = self.port, free_port(), folder / "proxy.conf"
        path.write_text(
            (NGINX if name == "nginx" else HAPROXY).format(port=self.port, backend=backend)
        )
        flags = ["-p", folder, "-e", "stderr", "-c"] if name == "nginx" else ["-db", "-f"]
        self.proxy = await trio.lowlevel.open_process([require_program(name), *flags, path])

    async def shut_down(self) -> None:
        """Begin a graceful shutdown of what the client is connected to."""
        if self.proxy is None:
            self.server.stop(SECONDS)
        else:
            self.proxy.send_signal(signal.SIGUSR1 if "-db" in self.proxy.args else signal.SIGQUIT)


@pytest.fixture
async def echo(front: str, tmp_path: Path) -> AsyncIterator[Echo]:
    with ThreadPoolExecutor(16) as threads:
        made = Echo(threads)
        try:
            if front != "grpcio":
                await made.start_proxy(front, tmp_path)
            yield made
        finally:
            made.server.stop(0).wait()
            if made.proxy is not None:
                made.proxy.terminate()
                with trio.CancelScope(shield=True):
                    await made.proxy.wait()


@each_front
async def test_messages_of_all_sizes_pass_concurrently(echo: Echo, fast_path: bool):
    async def call(message: bytes) -> None:
        assert await channel.unary(CALL, message) == message

    messages = [random.randbytes(size) for size in SIZES]
    async with channel_to(echo.port, fast_path) as channel, trio.open_nursery() as nursery:
        for message in messages * 4:  # more than the proxies' limit of streams
            nursery.start_soon(call, message)
        async with channel.stream(STREAM) as stream:
            for message in messages:
                await stream.send(message)
                assert await stream.receive() == message
            stream.done_sending()
            assert await stream.receive() is None


@each_front
async def test_a_reset_by_either_side_ends_only_its_call(echo: Echo, fast_path: bool, arrived):
    async with channel_to(echo.port, fast_path) as channel:
        connection = channel.free_connection()
        for _ in range(5):
            async with channel.stream(STREAM) as stream:  # left while responses are under way
                for _ in range(5):
                    await stream.send(bytes(30_000))
                await stream.receive()
        arrived.frames.clear()
        async with channel.stream(STREAM) as stream:
            await stream.send(b"first")
            assert await stream.receive() == b"first"
            await stream.send(b"cancel")
            with pytest.raises(EtcdError) as failure:
                await stream.receive()
        assert getattr(failure.value, "maybe_sent", True)
        assert await channel.unary(CALL, b"next") == b"next"
        assert channel.free_connection() is connection
    assert arrived.frames[Type.RST_STREAM]


@each_front
async def test_after_goaway_each_call_knows_if_it_can_have_run(
    echo: Echo, fast_path: bool, arrived
):
    async with channel_to(echo.port, fast_path) as channel:
        allowed = await call_during_shutdown(lambda one: channel.unary(CALL, one), echo.shut_down)
    executed = Counter(echo.requests)
    assert [one for one in allowed if executed[one] not in allowed[one]] == []
    assert arrived.frames[Type.GOAWAY]


@pytest.mark.parametrize("front", ["nginx"])
async def test_no_call_fails_when_nginx_retires_a_connection(echo: Echo, fast_path: bool, arrived):
    requests = [b"%d" % number for number in range(1100)]  # nginx allows 1000 on a connection
    async with channel_to(echo.port, fast_path) as channel, trio.open_nursery() as nursery:
        for request in requests:
            nursery.start_soon(channel.unary, CALL, request)
    assert sorted(echo.requests) == sorted(requests)
    assert arrived.frames[Type.GOAWAY]


@pytest.mark.parametrize("front", ["grpcio"])
async def test_grpcio_changes_its_settings_during_calls(echo: Echo, fast_path: bool, arrived):
    message = random.randbytes(3_000_000)

    async def caller() -> None:
        while len(arrived.windows) < 2:  # it adapts its windows to the bandwidth
            assert await channel.unary(CALL, message) == message
        assert await channel.unary(CALL, message) == message

    async with channel_to(echo.port, fast_path) as channel, trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(caller)


# -- Go's etcd


@pytest.mark.parametrize("version", VERSIONS)
async def test_etcd_changes_settings_resets_a_call_and_goes_away(
    version: str, fast_path: bool, arrived, tmp_path: Path
):
    async def put(key: bytes, value: bytes = b"") -> None:
        await channel.unary(PUT, pb.PutRequest(key=key, value=value).SerializeToString())

    async def get(key: bytes, end: bytes = b"") -> list:
        request = pb.RangeRequest(key=key, range_end=end).SerializeToString()
        return list(pb.RangeResponse.FromString(await channel.unary(RANGE, request)).kvs)

    async with etcd_process(version, tmp_path / "data") as etcd:
        async with channel_to(etcd.client_port, fast_path) as channel:
            connection = channel.free_connection()
            while len(arrived.windows) < 2:  # it adapts its windows to the bandwidth
                for value in map(random.randbytes, SIZES):
                    await put(b"key", value)
                    assert [one.value for one in await get(b"key")] == [value]
            with pytest.raises(EtcdError) as failure:
                await put(b"key", bytes(40_000_000))
            assert failure.value.status is Status.RESOURCE_EXHAUSTED
            await put(b"key")
            assert arrived.frames[Type.RST_STREAM]
            assert channel.free_connection() is connection
            for _ in range(10):  # not every release sends GOAWAY when it shuts down
                connection._ping()
            while not connection.ended:  # noqa: ASYNC110
                await trio.sleep(0.01)
            assert "too_many_pings" in connection.goaway_text
            allowed = await call_during_shutdown(put, lambda: trio.to_thread.run_sync(etcd.stop))
        await trio.to_thread.run_sync(etcd.start)
        async with channel_to(etcd.client_port, fast_path) as channel:
            executed = {one.key: one.version for one in await get(b"0", b":")}
    assert [one for one in allowed if executed.get(one, 0) not in allowed[one]] == []
