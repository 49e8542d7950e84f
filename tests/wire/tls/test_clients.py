"""Clients of other libraries on real sockets: they are served, or told why not, every time."""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import grpc
import pytest
import trio

from tests.wire.ca_files import Authority, Pair
from tests.wire.hostile.peer import ECHO, EchoServer
from tests.wire.ports import LinesLog
from trioetcd.wire.grpc.server.connection import serve_connection
from trioetcd.wire.http import not_found
from trioetcd.wire.http1.server import serve_http1
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.port.listener import Port, Protocols
from trioetcd.wire.tls.factory import ServerTLS, TLSSettings

REFUSALS = 25
REQUEST = b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n" * 100


@asynccontextmanager
async def secure_port(authority: Authority, log: LinesLog) -> AsyncIterator[int]:
    """The number of a port that asks for certificates; it echoes calls."""
    pair, echo = authority.issue("server"), EchoServer()
    settings = TLSSettings(
        cert_file=pair.cert_file, key_file=pair.key_file, trusted_ca_file=authority.ca_file
    )
    [listener] = await RealNetwork().listen(Address("127.0.0.1", 0))
    assert isinstance(listener, trio.SocketListener)
    protocols = Protocols(
        lambda stream, peer, initial, lifecycle: serve_connection(
            stream, echo.registry, log=log, peer=peer, initial=initial, lifecycle=lifecycle
        ),
        lambda stream, peer, initial, lifecycle: serve_http1(
            stream, not_found, log=log, peer=peer, initial=initial, draining=lifecycle.draining
        ),
    )
    port = Port([listener], protocols, log, ServerTLS(settings, log))
    async with trio.open_nursery() as nursery:
        await nursery.start(port.run)
        yield listener.socket.getsockname()[1]
        nursery.cancel_scope.cancel()


async def ask(stream: trio.abc.Stream) -> bytes | bytearray:
    await stream.send_all(REQUEST)
    return await stream.receive_some()


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["h2", "http/1.1"])
async def test_a_client_without_a_certificate_receives_the_alert_after_it_has_sent_requests(
    tmp_path: Path, protocol: str
):
    """With TLS 1.3 its requests are on their way before its certificate is verified."""
    authority, log = Authority(tmp_path), LinesLog()
    context = ssl.create_default_context(cafile=authority.ca_file)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # it requires key ids in certificates
    context.set_alpn_protocols([protocol])
    heard = []
    async with secure_port(authority, log) as port:
        for _ in range(REFUSALS):
            stream = await trio.open_ssl_over_tcp_stream(
                "127.0.0.1", port, ssl_context=context, https_compatible=True
            )
            with pytest.raises(trio.BrokenResourceError) as refusal:
                await ask(stream)
            cause = refusal.value.__cause__
            heard.append(cause.reason if isinstance(cause, ssl.SSLError) else repr(cause))
            await trio.aclose_forcefully(stream)
    assert heard == ["TLSV13_ALERT_CERTIFICATE_REQUIRED"] * REFUSALS
    said = log.errors_of("rejected connection on client endpoint")
    assert said == ["tls: client didn't provide a certificate"] * REFUSALS
    assert all(str(fields["remote_addr"]).startswith("127.0.0.1:") for *_, fields in log.lines)


def credentials(authority: Authority, pair: Pair) -> grpc.ChannelCredentials:
    files = authority.ca_file, pair.key_file, pair.cert_file
    return grpc.ssl_channel_credentials(*(Path(name).read_bytes() for name in files))


async def test_grpcio_is_served_small_calls_and_large_ones(tmp_path: Path):
    authority = Authority(tmp_path)
    secrets = credentials(authority, authority.issue("client"))
    sizes = (0, 1, 100, 16_384, 100_000, 1_000_000)

    def talk(port: int) -> list[int]:
        with grpc.secure_channel(f"localhost:{port}", secrets) as channel:
            echo = channel.unary_unary(ECHO)
            calls = [echo.future(bytes(size), timeout=20) for size in sizes * 5]
            return [len(call.result()) for call in calls]

    async with secure_port(authority, LinesLog()) as port:
        answers = await trio.to_thread.run_sync(partial(talk, port))
    assert answers == list(sizes * 5)
