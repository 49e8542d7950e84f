"""Connections over TLS that break at any point, in any way, leak nothing."""

import gc
import random
from collections import Counter
from pathlib import Path

import pytest
import trio
import trio.testing

from tests.wire.ca_files import Authority
from tests.wire.hostile.peer import ECHO, PREFACE, EchoServer, call, settings
from tests.wire.ports import ADDRESS, LinesLog
from trioetcd.wire.grpc.server.connection import serve_connection
from trioetcd.wire.http import not_found
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.net.memory_network import MemoryNetwork, MemoryStream
from trioetcd.wire.net.network import Peer
from trioetcd.wire.port.lifecycle import ConnectionLifecycle
from trioetcd.wire.port.listener import Port, Protocols
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings
from trioetcd.wire.tls.stream import TLSStream

CONNECTIONS = 300
CUTS = ("close", "reset", "half close", "alert", "silence")
HTTP1 = b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n"
PATIENCE = 3 * 3600.0  # seconds of the test's clock: an idle client is asked after two hours


class CutStream(trio.abc.Stream):
    """Forwards a number of bytes to the server, and then breaks the connection."""

    def __init__(self, inner: MemoryStream, most: int) -> None:
        self.inner = inner
        self._left = most

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        piece = bytes(data)[: self._left]
        self._left -= len(piece)
        await self.inner.send_all(piece)
        if not self._left:
            raise trio.BrokenResourceError("cut here")

    async def wait_send_all_might_not_block(self) -> None:
        await self.inner.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        return await self.inner.receive_some(max_bytes)

    async def aclose(self) -> None:
        await self.inner.aclose()


class Server:
    """A port that speaks TLS, gRPC and HTTP/1.1."""

    def __init__(self, directory: Path) -> None:
        self.authority = Authority(directory)
        pair = self.authority.issue("server")
        self.tls = ServerTLS(
            TLSSettings(cert_file=pair.cert_file, key_file=pair.key_file), NullLog()
        )
        self.client = ClientTLS(TLSSettings(trusted_ca_file=self.authority.ca_file), NullLog())
        self.network = MemoryNetwork()
        self.echo = EchoServer()
        self.log = LinesLog()
        self.port: Port

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        protocols = Protocols(self._http2, self._http1)
        listeners = await self.network.listen(ADDRESS)
        self.port = Port(listeners, protocols, self.log, self.tls)
        await self.port.run(task_status=task_status)

    async def _http2(
        self, stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
    ) -> None:
        await serve_connection(
            stream,
            self.echo.registry,
            log=self.log,
            peer=peer,
            initial=initial,
            lifecycle=lifecycle,
        )

    async def _http1(
        self, stream: trio.abc.Stream, peer: Peer, initial: bytes, lifecycle: ConnectionLifecycle
    ) -> None:
        await serve_http1(
            stream, not_found, log=self.log, initial=initial, draining=lifecycle.draining
        )


async def one_client(server: Server, rng: random.Random) -> str:
    """Send up to a random byte, then disconnect in a random way, which is returned."""
    raw = await server.network.connect(ADDRESS)
    assert isinstance(raw, MemoryStream)
    stream = TLSStream(CutStream(raw, rng.randint(1, 4000)), server.client.engine("localhost"))
    how = rng.choice(CUTS)
    asked = rng.choice((PREFACE + settings() + call(1, rng.randbytes(900)), HTTP1 * 9))
    try:
        await stream.do_handshake()
        for _ in range(rng.randint(0, 4)):
            await stream.send_all(asked)
            with trio.move_on_after(rng.random()):
                await stream.receive_some(rng.choice((1, 5000)))
            asked = asked[-50:] if asked.startswith(HTTP1) else call(3, bytes(100), ECHO)
    except trio.BrokenResourceError:
        pass
    if how == "close":
        await raw.aclose()
    elif how == "reset":
        raw.reset()
    elif how == "half close":
        await raw.send_eof()
    elif how == "alert":
        await trio.aclose_forcefully(stream)
    return how


@pytest.mark.slow
async def test_connections_that_break_anywhere_leak_nothing(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
):
    server, ends = Server(tmp_path), Counter[str]()
    rngs = [random.Random(seed) for seed in range(CONNECTIONS)]
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run)
        await trio.testing.wait_all_tasks_blocked()
        tasks = trio.lowlevel.current_statistics().tasks_living

        async def connect(rng: random.Random) -> None:
            await trio.sleep(rng.random())
            ends[await one_client(server, rng)] += 1

        async with trio.open_nursery() as clients:
            for rng in rngs:
                clients.start_soon(connect, rng)
        await trio.sleep(PATIENCE)
        assert server.port.connections == 0
        assert trio.lowlevel.current_statistics().tasks_living == tasks
        nursery.cancel_scope.cancel()
    gc.collect()
    assert not [one for one in gc.get_objects() if type(one) is TLSStream]
    assert set(ends) == set(CUTS)
    assert [line for line in server.log.lines if line[0] == "error"] == []
